//! Decides which stops and resumes people are notified of next. Namespaces take turns, and the
//! stops of a restore become one message, so that they cannot bury an emergency stop.

use std::collections::HashSet;

use approval_api::names::{Namespace, OnBehalfOf, Principal, Text, WorkspaceId};
use approval_core::approval::stop::{OWNER_AUTHENTICATOR, StopEvent};
use jiff::Timestamp;

use super::source::Source;

/// Up to this many identical stops get a message each, with the link to their namespace.
const MAX_SEPARATE_MESSAGES: usize = 10;

/// The unsent stops and resumes. Those of one namespace are in the order of its log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct StopQueue(Vec<QueuedStop>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct QueuedStop {
    source: Source,
    time: Timestamp,
    content: Content,
}

/// Everything that a message says about a stop or a resume, except its namespace. It is only
/// compared, because it may have been erased since it was read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Content {
    resumes: bool,
    workspace_id: WorkspaceId,
    requester: Option<OnBehalfOf>,
    actor: Principal,
    reason: Text,
}

impl StopQueue {
    pub(super) fn push(&mut self, source: Source, event: &StopEvent) {
        let StopEvent { resumes, workspace_id, requester, actor, reason, time, .. } = event.clone();
        let content = Content { resumes, workspace_id, requester, actor, reason };
        self.0.push(QueuedStop { source, time, content });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn namespaces(&self) -> HashSet<&Namespace> {
        self.0.iter().map(|stop| &stop.source.namespace).collect()
    }

    pub(super) fn oldest_event_time(&self) -> Option<Timestamp> {
        self.0.iter().map(|stop| stop.time).min()
    }

    /// The event for the next message, and the namespaces that the message covers, beginning with
    /// the event's own. It covers only the oldest event of each, or people would read that a
    /// namespace was resumed after it was stopped again.
    pub(super) fn next(&self) -> Option<(&Source, Vec<Namespace>)> {
        let first = self.0.first()?;
        // A shared message names only a few namespaces, so anybody else could hide one in it.
        if first.content.actor.authenticator() != OWNER_AUTHENTICATOR {
            return Some((&first.source, vec![first.source.namespace.clone()]));
        }
        let mut seen = HashSet::new();
        let oldest = self.0.iter().filter(|stop| seen.insert(&stop.source.namespace));
        let identical = oldest.filter(|stop| stop.content == first.content);
        let mut namespaces: Vec<_> = identical.map(|stop| stop.source.namespace.clone()).collect();
        if namespaces.len() <= MAX_SEPARATE_MESSAGES {
            namespaces.truncate(1);
        }
        Some((&first.source, namespaces))
    }

    /// Removes the oldest event of each namespace.
    pub(super) fn remove_sent(&mut self, namespaces: &[Namespace]) {
        let mut sent: HashSet<&Namespace> = namespaces.iter().collect();
        self.0.retain(|stop| !sent.remove(&stop.source.namespace));
    }

    /// Moves the events of some namespaces behind all others.
    pub(super) fn move_to_back(&mut self, namespaces: &[Namespace]) {
        let namespaces: HashSet<&Namespace> = namespaces.iter().collect();
        self.0.sort_by_key(|stop| namespaces.contains(&stop.source.namespace));
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use approval_service::extension::deliveries::Position;

    use super::*;
    use crate::people::test_util::stop;

    /// Queues events of numbered tenants. Returns the first tenant and the size of each message.
    fn messages(events: impl IntoIterator<Item = (usize, StopEvent)>) -> Vec<(usize, usize)> {
        let mut queue = StopQueue::default();
        for (tenant, event) in events {
            let namespace = Namespace::parse(tenant.to_string()).unwrap();
            let after = Position { revision: 0, tag: 0 };
            queue.push(Source { namespace, after, erasures: 0 }, &event);
        }
        iter::from_fn(|| {
            let (_, namespaces) = queue.next()?;
            queue.remove_sent(&namespaces);
            queue.move_to_back(&namespaces);
            Some((namespaces[0].as_str().parse().unwrap(), namespaces.len()))
        })
        .collect()
    }

    fn stops(count: usize) -> impl Iterator<Item = (usize, StopEvent)> {
        (0..count).map(|tenant| (tenant, stop()))
    }

    #[test]
    fn only_many_identical_stops_share_a_message() {
        assert_eq!(messages(stops(MAX_SEPARATE_MESSAGES)).len(), MAX_SEPARATE_MESSAGES);
        assert_eq!(messages(stops(20_000)), [(0, 20_000)]);
    }

    #[test]
    fn approver_cannot_hide_a_resume_among_others() {
        let actor = Principal::parse("tokens:alice").unwrap();
        let resume = StopEvent { resumes: true, actor, ..stop() };
        assert_eq!(messages((0..20).map(|tenant| (tenant, resume.clone()))).len(), 20);
    }

    #[test]
    fn event_that_differs_in_anything_gets_its_own_message() {
        for different in [
            StopEvent { resumes: true, ..stop() },
            StopEvent { workspace_id: WorkspaceId::parse("w1").unwrap(), ..stop() },
            StopEvent { requester: OnBehalfOf::parse("agent").ok(), ..stop() },
            StopEvent { actor: Principal::parse("tokens:alice").unwrap(), ..stop() },
            StopEvent { reason: Text::parse("an incident").unwrap(), ..stop() },
        ] {
            assert_eq!(messages(stops(20).chain([(20, different)])), [(0, 20), (20, 1)]);
        }
    }

    #[test]
    fn shared_message_never_overtakes_an_earlier_event_of_a_namespace() {
        let resume = StopEvent { resumes: true, ..stop() };
        let events = stops(20).chain([(20, resume), (20, stop())]);
        assert_eq!(messages(events), [(0, 20), (20, 1), (20, 1)]);
    }
}
