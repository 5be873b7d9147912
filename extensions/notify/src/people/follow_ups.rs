//! Tells a chat what became of the requests that it was told about.

use std::sync::Arc;

use approval_core::{
    approval::{OperationResult, State, stage::Stage},
    error::Error,
};
use approval_service::extension::{
    deliveries::{Outdated, Shown},
    log_retry,
};
use tokio_util::sync::CancellationToken;

use super::{
    blocking,
    sender::{Attempt, Sender},
    source::latest_events,
    state::Outcome,
    texts::ApprovalEvent,
};
use crate::{
    channels::Place,
    delivery::Backoff,
    message::{FollowUps, Message},
};

/// How many requests the follow-ups in one message name. The others are counted.
const MAX_NAMED_REQUESTS: usize = 10;

/// The follow-ups for one message.
#[derive(Default)]
pub(super) struct DueFollowUps {
    pub(super) follow_ups: FollowUps,
    /// What to record once the chat has accepted them. It includes the rows that need no message.
    pub(super) settled: Vec<Shown>,
}

impl Sender {
    /// Sends the rows' follow-ups in a message of their own. It runs as a task beside the loop.
    pub(super) async fn follow_up(
        self: Arc<Self>,
        rows: Vec<Outdated>,
        backoff: Backoff,
        abandoned: CancellationToken,
    ) -> Attempt {
        let DueFollowUps { follow_ups, settled } = self.due_follow_ups(rows).await?;
        let mut outcome = Outcome::NotSent;
        if !follow_ups.is_empty() {
            let message = blocking::run(|| Message::of_follow_ups(follow_ups));
            tokio::select! {
                biased;
                () = abandoned.cancelled() => return Ok(Outcome::NotSent),
                posted = self.channel.post(Place::Channel, &message, backoff) => posted?,
            };
            outcome = Outcome::Sent;
        }

        self.worker.store.record_shown(&self.lease, &settled).await?;
        Ok(outcome)
    }

    /// The follow-ups that go with a post. If they cannot be read, the post goes without them.
    pub(super) async fn follow_ups_for_a_post(&self, rows: Vec<Outdated>) -> DueFollowUps {
        self.due_follow_ups(rows).await.unwrap_or_else(|error| {
            log_retry(&error, "cannot read the follow-ups yet");
            DueFollowUps::default()
        })
    }

    async fn due_follow_ups(&self, mut rows: Vec<Outdated>) -> Result<DueFollowUps, Error> {
        let settled = rows.iter().map(Outdated::settled).collect();

        rows.retain(Outdated::needs_follow_up);
        self.expect_unknown_results(&rows).await?;
        rows.sort_by_key(|row| !is_bad_news(row));
        let unnamed = rows.split_off(rows.len().min(MAX_NAMED_REQUESTS));
        let mut others: Vec<Stage> = unnamed.iter().map(|row| row.latest.stage).collect();

        let latest = latest_events(&self.worker.store, &rows).await?;
        let mut events = Vec::new();
        for (row, logged) in rows.iter().zip(&latest) {
            match logged.as_ref().and_then(|logged| Some((logged.approval_event()?, logged))) {
                Some(event) => events.push(event),
                None => others.push(row.latest.stage),
            }
        }

        let mut requests = Vec::new();
        let by_namespace: Vec<_> = events.chunk_by(is_same_namespace).collect();
        for in_namespace in by_namespace {
            requests.extend(self.worker.follow_up_texts(in_namespace).await);
        }
        Ok(DueFollowUps { follow_ups: FollowUps { requests, others }, settled })
    }

    /// "Result unknown" may arrive although it is never recorded, and a success must then correct
    /// it. So these rows become like those of pending requests, which get every follow-up.
    async fn expect_unknown_results(&self, due: &[Outdated]) -> Result<(), Error> {
        let mut uncertain = Vec::new();
        for Outdated { latest, shown_stage, .. } in due {
            if latest.stage == Stage::Result(OperationResult::Unknown)
                && *shown_stage != Stage::PENDING
            {
                uncertain.push(Shown { revision: 0, stage: Stage::PENDING, ..latest.clone() });
            }
        }
        Ok(self.worker.store.record_shown(&self.lease, &uncertain).await?)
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
