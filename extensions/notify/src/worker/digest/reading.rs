//! Reads the logs' new events into a digest.

use std::collections::VecDeque;

use approval_api::names::Namespace;
use approval_core::{
    approval::{Entry, EventKind},
    error::Error,
};
use approval_service::extension::{
    deliveries::{EndpointLease, LoggedEvent, Position},
    log_retry,
};
use tokio::time::Instant;

use super::{Digest, MAX_SECTIONS_PER_MESSAGE};
use crate::worker::{EndpointWorker, MAX_READ_SIZE, follow_ups::FollowUps, source::Source};

impl EndpointWorker {
    /// Reads the logs to their ends, or until the message is full. They take turns, so that one
    /// namespace cannot keep the others out of a message.
    pub(super) async fn read_new_events(
        &self,
        lease: &EndpointLease,
        digest: &mut Digest,
        follow_ups: &mut FollowUps,
    ) -> Result<(), Error> {
        let mut unread = VecDeque::from(self.undelivered_logs(lease).await?);
        for (namespace, cursor) in &mut unread {
            *cursor = digest.positions.get(&*namespace).copied().unwrap_or(*cursor);
        }

        while !unread.is_empty()
            && digest.sections.len() < MAX_SECTIONS_PER_MESSAGE
            && !self.draining.is_cancelled()
        {
            let count = unread.len().min(usize::from(MAX_READ_SIZE));
            let batch: Vec<(Namespace, Position)> = unread.drain(..count).collect();
            let logs: Vec<_> = batch.iter().map(|(log, after)| (log, Some(*after))).collect();
            let tails = self.store.read_tails(&logs, MAX_READ_SIZE.into()).await?;

            for ((namespace, after), tail) in batch.into_iter().zip(tails) {
                let erasures = tail.log.erasures;
                let page = match self.page(&namespace, after, tail) {
                    Ok(page) => page,
                    // The next sweep retries it.
                    Err(error) => {
                        log_retry(&error, &format!("cannot read the event log of {namespace}"));
                        continue;
                    }
                };

                for logged in &page.events {
                    self.add_event(digest, &namespace, erasures, logged, follow_ups).await?;
                }
                let end = page.events.last().map_or(page.start, LoggedEvent::position);
                digest.positions.insert(namespace.clone(), end);
                unread.extend(page.has_more.then_some((namespace, end)));
            }
        }

        unread.iter().for_each(|(log, _)| self.changed.insert(log));
        if digest.sections.is_empty() {
            digest.since = None;
        }
        self.report_oldest_event(digest);
        Ok(())
    }

    async fn add_event(
        &self,
        digest: &mut Digest,
        namespace: &Namespace,
        erasures: i64,
        logged: &LoggedEvent,
        follow_ups: &mut FollowUps,
    ) -> Result<(), Error> {
        let source = Source { namespace: namespace.clone(), after: logged.previous(), erasures };
        let event = match &logged.entry {
            Entry::Approval(event) => event,
            Entry::Stop(event) => {
                if self.endpoint.subscribes_to_stop(logged) {
                    digest.stops.push(source, event);
                }
                return Ok(());
            }
            Entry::Workspace(_) | Entry::BudgetUsed(_) => return Ok(()),
        };

        let approval = &event.approval;
        digest.remove_if_settled(event);
        let needs_follow_up = digest.announced.update_chat(approval.id(), approval.state());
        for sequence_id in digest.announced.update_notifications(approval.id(), approval.state()) {
            follow_ups.clear_notification(sequence_id);
        }

        let policy = self.policy.get();
        // An unsent message must have the current warnings and count of approvals.
        let changes_section = matches!(
            event.kind,
            EventKind::MarkedStale | EventKind::Reviewed | EventKind::VerdictVoided
        );
        let is_outdated = changes_section && digest.sections.contains_key(&approval.id());
        let recipient = self.endpoint.recipient.as_ref();
        let is_wanted = self.endpoint.subscribes_to(event, logged)
            && recipient.is_none_or(|person| {
                person.gets(event, &logged.origin, &self.team.borrow(), &policy)
            });
        if !is_wanted && !is_outdated {
            if needs_follow_up {
                follow_ups.add(self.decision_section(event, logged).await, source);
            }
            return Ok(());
        }

        digest.insert(approval.id(), self.section(event, logged).await?);
        digest.sources.insert(approval.id(), source);
        digest.since.get_or_insert((event.time, Instant::now()));
        Ok(())
    }
}
