//! Reads the logs' new events into a digest.

use std::collections::{HashMap, HashSet};

use approval_api::names::Namespace;
use approval_core::{
    approval::{Entry, EventKind, State, deadlines::is_reminder, stage::Stage},
    error::Error,
};
use approval_service::extension::{
    deliveries::{EndpointLease, LoggedEvent, Position, Shown},
    log_retry,
};
use tokio::time::Instant;
use uuid::Uuid;

use super::{Digest, Item, MAX_SECTIONS_PER_MESSAGE, Trigger};
use crate::worker::{EndpointWorker, MAX_READ_SIZE, sections::ApprovalEvent, source::Source};

/// The events of one page that people will read about.
#[derive(Default)]
struct Selection<'a> {
    /// The events for the digest, with at most one event for each approval.
    announcements: Vec<ApprovalEvent<'a>>,
    /// For each approval, the last event that the endpoint subscribes to.
    triggers: HashMap<Uuid, Trigger>,
}

impl Selection<'_> {
    fn announces(&self, id: Uuid) -> bool {
        self.announcements.iter().any(|(event, _)| event.approval.id() == id)
    }

    /// Drops an approval's announcement if that asks for a decision.
    fn remove_request(&mut self, id: Uuid) {
        self.announcements.retain(|(event, _)| {
            event.approval.id() != id || event.approval.state() != State::Pending
        });
    }
}

impl EndpointWorker {
    /// Reads the logs until they end, the message is full, or the time is up. They take turns, so
    /// that one namespace cannot keep the others out of a message.
    pub(super) async fn read_new_events(
        &self,
        lease: &EndpointLease,
        digest: &mut Digest,
    ) -> Result<(), Error> {
        self.queue_changed_logs(lease, digest).await?;

        let deadline = Instant::now() + self.delays.max_read_duration;
        // Each log gets one turn despite the deadline, so that a restore's stops share a message.
        let mut first_turns = digest.unread.len();
        while !digest.unread.is_empty()
            && (first_turns > 0 || Instant::now() < deadline)
            && digest.items.len() < MAX_SECTIONS_PER_MESSAGE
            && !self.draining.is_cancelled()
        {
            let count = digest.unread.len().min(usize::from(MAX_READ_SIZE));
            first_turns = first_turns.saturating_sub(count);
            let batch: Vec<(Namespace, Position)> = digest.unread.drain(..count).collect();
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

                self.add_page(digest, &namespace, erasures, &page.events).await?;
                let end = page.events.last().map_or(page.start, LoggedEvent::position);
                digest.positions.insert(namespace.clone(), end);
                if page.has_more {
                    digest.unread.push_back((namespace, end));
                }
            }
        }

        if digest.items.is_empty() {
            digest.since = None;
        }
        self.report_oldest_event(digest);
        Ok(())
    }

    async fn queue_changed_logs(
        &self,
        lease: &EndpointLease,
        digest: &mut Digest,
    ) -> Result<(), Error> {
        let mut changed = self.undelivered_logs(lease).await?;
        let queued: HashSet<&Namespace> = digest.unread.iter().map(|(log, _)| log).collect();
        changed.retain(|(log, _)| !queued.contains(log));

        for (namespace, cursor) in changed {
            let position = digest.positions.get(&namespace).copied().unwrap_or(cursor);
            digest.unread.push_back((namespace, position));
        }
        Ok(())
    }

    async fn add_page(
        &self,
        digest: &mut Digest,
        namespace: &Namespace,
        erasures: i64,
        events: &[LoggedEvent],
    ) -> Result<(), Error> {
        let stops = self.endpoint.stop_filter(&self.store, namespace, events).await?;
        let mut selection = Selection::default();
        for logged in events {
            match &logged.entry {
                Entry::Approval(event) => {
                    self.select((event, logged), &mut selection, digest);
                }
                Entry::Stop(event) => {
                    if self.endpoint.subscribes_to_stop(logged, &stops) {
                        digest.stops.push(Source::new(namespace, logged, erasures), event);
                    }
                }
                Entry::Workspace(_) | Entry::BudgetUsed(_) => {}
            }
        }

        let sections = self.sections(&selection.announcements).await?;
        for ((event, logged), section) in selection.announcements.into_iter().zip(sections) {
            let approval = &event.approval;
            let operation = &approval.request.operation;
            let earlier = digest.items.remove(&approval.id());
            let trigger = selection.triggers.get(&approval.id());
            let trigger = trigger.or(earlier.as_ref().map(|item| &item.trigger)).copied();
            let Some(trigger) = trigger else { continue };

            let stage = Stage::of(&approval.status);
            let item = Item {
                section,
                source: Source::new(namespace, logged, erasures),
                shown: Shown { key: approval.key(), revision: logged.revision, stage },
                trigger,
                requested_by: operation.requested_by.clone(),
                on_behalf_of: operation.on_behalf_of.clone(),
                plan: earlier.and_then(|item| item.plan),
            };
            digest.items.insert(approval.id(), item);
            digest.since.get_or_insert((event.time, Instant::now()));
        }
        digest.limit_parameters();
        Ok(())
    }

    /// Selects an event if people must read about it, and drops what the event makes outdated.
    fn select<'a>(
        &self,
        (event, logged): ApprovalEvent<'a>,
        selection: &mut Selection<'a>,
        digest: &mut Digest,
    ) {
        let approval = &event.approval;
        digest.remove_if_settled(event);
        if approval.state() != State::Pending {
            selection.remove_request(approval.id());
        }

        // A new request has no row yet, and no message shows an additional reason.
        if !matches!(event.kind, EventKind::Requested | EventKind::ReasonAdded) {
            digest.changed.insert(approval.key());
        }

        let policy = self.policy.get();
        // An unsent message must have the current warnings and count of approvals.
        let changes_section = matches!(
            event.kind,
            EventKind::MarkedStale | EventKind::Reviewed | EventKind::VerdictVoided
        );
        let is_unsent =
            digest.items.contains_key(&approval.id()) || selection.announces(approval.id());
        let is_outdated = changes_section && is_unsent;
        let recipient = self.endpoint.recipient.as_ref();
        let is_wanted = self.endpoint.subscribes_to(event, logged)
            && recipient.is_none_or(|person| {
                person.gets(event, &logged.origin, &self.team.borrow(), &policy)
            });

        if is_wanted {
            let trigger = Trigger { revision: logged.revision, is_reminder: is_reminder(event) };
            selection.triggers.insert(approval.id(), trigger);
        }
        if is_wanted || is_outdated {
            selection.announcements.retain(|(earlier, _)| earlier.approval.id() != approval.id());
            selection.announcements.push((event, logged));
        }
    }
}
