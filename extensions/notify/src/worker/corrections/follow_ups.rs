//! Tells a chat what became of the requests that it was told about.

use std::collections::HashSet;

use approval_core::{
    approval::{ApprovalKey, OperationResult, State, stage::Stage},
    error::Error,
};
use approval_service::extension::deliveries::{EndpointLease, Outdated, Shown};

use super::{Activity, Next, Signals};
use crate::{
    delivery::Backoff,
    endpoint::Channel,
    message::{FollowUps, Message},
    worker::{EndpointWorker, blocking, sections::ApprovalEvent},
};

/// How many requests the follow-ups in one message name. The others are counted.
const MAX_NAMED_REQUESTS: usize = 10;

/// The follow-ups for one message.
#[derive(Default)]
pub(in crate::worker) struct Due {
    pub(in crate::worker) follow_ups: FollowUps,
    /// What to record once the chat has accepted them. It includes the rows that need no message.
    pub(in crate::worker) settled: Vec<Shown>,
}

impl EndpointWorker {
    /// Sends the due follow-ups in a message of their own, at most once in each message interval.
    /// More would use up the chat's rate limit, and requests need it.
    pub(super) async fn send_follow_ups(
        &self,
        lease: &EndpointLease,
        channel: &Channel,
        signals: &Signals,
        backoff: &mut Backoff,
    ) -> Result<Next, Error> {
        let overtaken = signals.announcing.notified();
        let Due { follow_ups, settled } =
            self.due_follow_ups(lease, channel, &HashSet::new()).await?;
        if signals.activity() != Activity::Idle {
            return Ok(Next::NOW);
        }
        if follow_ups.is_empty() {
            self.store.record_shown(lease, &settled).await?;
            return Ok(if settled.is_empty() { Next::WhenRowsChange } else { Next::NOW });
        }

        let message = blocking::run(|| Message::of_follow_ups(follow_ups));
        let sent = tokio::select! {
            biased;
            () = overtaken => return Ok(Next::NOW),
            sent = self.send_message(backoff, channel, &message) => sent,
        };
        if let Err(delay) = sent {
            return Ok(Next::After(delay));
        }

        self.store.record_shown(lease, &settled).await?;
        Ok(Next::After(self.delays.message_interval))
    }

    /// The due follow-ups, except those for the requests that are `announced` in the same message.
    pub(in crate::worker) async fn due_follow_ups(
        &self,
        lease: &EndpointLease,
        channel: &Channel,
        announced: &HashSet<&ApprovalKey>,
    ) -> Result<Due, Error> {
        // The app updates the messages that it has posted. A webhook that took its name cannot.
        let has_message = if matches!(channel, Channel::SlackApp(_)) { Some(false) } else { None };
        let mut rows = self.store.outdated_announcements(lease, has_message).await?;
        rows.retain(|row| !announced.contains(&row.latest.key));
        let settled = rows.iter().map(Outdated::settled).collect();

        rows.retain(Outdated::needs_follow_up);
        self.expect_unknown_results(lease, &rows).await?;
        rows.sort_by_key(|row| !is_bad_news(row));
        let unnamed = rows.split_off(rows.len().min(MAX_NAMED_REQUESTS));
        let mut others: Vec<Stage> = unnamed.iter().map(|row| row.latest.stage).collect();

        let latest = self.latest_events(&rows).await?;
        let mut events = Vec::new();
        for (row, logged) in rows.iter().zip(&latest) {
            match logged.as_ref().and_then(|logged| Some((logged.approval_event()?, logged))) {
                Some(event) => events.push(event),
                None => others.push(row.latest.stage),
            }
        }

        let mut sections = Vec::new();
        let by_namespace: Vec<_> = events.chunk_by(is_same_namespace).collect();
        for in_namespace in by_namespace {
            sections.extend(self.decision_sections(in_namespace).await);
        }
        Ok(Due { follow_ups: FollowUps { sections, others }, settled })
    }

    /// "Result unknown" may arrive although it is never recorded, and a success must then correct
    /// it. So these rows become like those of pending requests, which get every follow-up.
    async fn expect_unknown_results(
        &self,
        lease: &EndpointLease,
        due: &[Outdated],
    ) -> Result<(), Error> {
        let mut uncertain = Vec::new();
        for Outdated { latest, shown_stage, .. } in due {
            if latest.stage == Stage::Result(OperationResult::Unknown)
                && *shown_stage != Stage::PENDING
            {
                uncertain.push(Shown { revision: 0, stage: Stage::PENDING, ..latest.clone() });
            }
        }
        Ok(self.store.record_shown(lease, &uncertain).await?)
    }
}

fn is_same_namespace((one, _): &ApprovalEvent<'_>, (other, _): &ApprovalEvent<'_>) -> bool {
    one.approval.request.namespace == other.approval.request.namespace
}

/// Whether people may wrongly believe that the operation will run, or that it has worked.
fn is_bad_news(row: &Outdated) -> bool {
    row.shown_stage == Stage::State(State::Approved)
        || matches!(
            row.latest.stage,
            Stage::State(State::Revoked)
                | Stage::Result(OperationResult::Failed | OperationResult::Unknown)
        )
}
