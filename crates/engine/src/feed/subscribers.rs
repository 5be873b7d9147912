//! The subscribers of one log, indexed so that an event wakes only those that it may concern.

use std::{
    collections::{BTreeSet, HashMap},
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use approval_api::names::{Principal, WorkspaceId};
use approval_core::approval::{Entry, stop::is_everywhere};
use approval_store::log::{Position, events::LoggedEvent};
use tokio::sync::Notify;

/// The events that may concern a subscriber. A topic grants nothing: the subscriber still checks
/// its permissions for each event. A stop of the whole namespace belongs to every topic.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Topic {
    All,
    /// The events of a workspace and its descendants, and moves into and out of them.
    Subtree(WorkspaceId),
    /// The events of a principal's requests and budget uses.
    Requester(Principal),
    /// The stops and moves of this workspace itself, which concern its descendants.
    Ancestor(WorkspaceId),
    /// The stops and moves of all workspaces, for a subscriber that cannot list its ancestors.
    AnyAncestor,
}

impl Topic {
    pub(super) fn includes(&self, logged: &LoggedEvent) -> bool {
        let is_addressed = match self {
            Self::All => true,
            Self::Subtree(root) => logged.paths().any(|path| path.contains(root)),
            Self::Requester(principal) => requester(logged) == Some(principal),
            Self::Ancestor(id) => concerns_descendants(logged) && logged.entry.workspace_id() == id,
            Self::AnyAncestor => concerns_descendants(logged),
        };
        is_addressed || concerns_everyone(logged)
    }

    fn all_of(logged: &LoggedEvent) -> impl Iterator<Item = Self> {
        let subtrees = logged.paths().flatten().cloned().map(Self::Subtree);
        let mut others = vec![Self::All];
        others.extend(requester(logged).cloned().map(Self::Requester));
        if concerns_descendants(logged) {
            others.extend([Self::Ancestor(logged.entry.workspace_id().clone()), Self::AnyAncestor]);
        }
        subtrees.chain(others)
    }
}

fn requester(logged: &LoggedEvent) -> Option<&Principal> {
    match &logged.entry {
        Entry::Approval(event) => Some(&event.approval.request.operation.requested_by),
        Entry::BudgetUsed(event) => Some(&event.actor),
        Entry::Workspace(_) | Entry::Stop(_) => None,
    }
}

fn concerns_descendants(logged: &LoggedEvent) -> bool {
    matches!(&logged.entry, Entry::Stop(_)) || logged.entry.as_move().is_some()
}

fn concerns_everyone(logged: &LoggedEvent) -> bool {
    matches!(&logged.entry, Entry::Stop(event) if is_everywhere(&event.workspace_id))
}

pub(super) type SubscriberId = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    /// The subscriber keeps its own position.
    Reading,
    /// The subscriber has reached the end of the log, and no event has concerned it since.
    Parked,
    /// The subscriber was parked, and no event up to this position concerns it.
    Woken(Position),
}

struct Subscriber {
    activity: Activity,
    woken: Arc<Notify>,
}

impl Subscriber {
    fn wake(&mut self, at: Position) {
        if self.activity == Activity::Parked {
            self.activity = Activity::Woken(at);
            self.woken.notify_one();
        }
    }
}

#[derive(Default)]
pub(super) struct Subscribers {
    last_id: SubscriberId,
    by_id: HashMap<SubscriberId, Subscriber>,
    /// Each subscriber with the hash of each of its topics. A set for each topic would take several
    /// times the memory, and a collision only causes a spurious wakeup.
    by_topic: BTreeSet<(u64, SubscriberId)>,
    hasher: RandomState,
}

impl Subscribers {
    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(super) fn add(&mut self, topics: &[Topic], woken: Arc<Notify>) -> SubscriberId {
        self.last_id += 1;
        self.by_id.insert(self.last_id, Subscriber { activity: Activity::Reading, woken });
        for topic in topics {
            self.by_topic.insert((self.hasher.hash_one(topic), self.last_id));
        }
        self.last_id
    }

    pub(super) fn remove(&mut self, id: SubscriberId, topics: &[Topic]) {
        self.by_id.remove(&id);
        for topic in topics {
            self.by_topic.remove(&(self.hasher.hash_one(topic), id));
        }
    }

    /// The subscriber must be at the published end of the log.
    pub(super) fn park(&mut self, id: SubscriberId) {
        if let Some(subscriber) = self.by_id.get_mut(&id) {
            subscriber.activity = Activity::Parked;
        }
    }

    /// The position that a subscriber may skip to. `None` if it was not parked.
    pub(super) fn unpark(&mut self, id: SubscriberId, published: Position) -> Option<Position> {
        match std::mem::replace(&mut self.by_id.get_mut(&id)?.activity, Activity::Reading) {
            Activity::Reading => None,
            Activity::Parked => Some(published),
            Activity::Woken(position) => Some(position),
        }
    }

    /// Wakes the parked subscribers of a new event's topics.
    pub(super) fn wake(&mut self, logged: &LoggedEvent) {
        if concerns_everyone(logged) {
            return self.wake_all(logged.previous());
        }
        let hashes = Topic::all_of(logged).map(|topic| self.hasher.hash_one(topic));
        for (_, id) in
            hashes.flat_map(|hash| self.by_topic.range((hash, 0)..=(hash, SubscriberId::MAX)))
        {
            if let Some(subscriber) = self.by_id.get_mut(id) {
                subscriber.wake(logged.previous());
            }
        }
    }

    pub(super) fn wake_all(&mut self, at: Position) {
        self.by_id.values_mut().for_each(|subscriber| subscriber.wake(at));
    }
}

#[cfg(test)]
mod tests {
    use approval_core::approval::workspace::WorkspaceEventKind;
    use futures_util::FutureExt;

    use super::*;
    use crate::feed::cache::tests::{at, event, workspace};

    #[test]
    fn parked_subscriber_skips_to_its_first_event_and_others_stay_asleep() {
        let mut subscribers = Subscribers::default();
        let [red, green] = ["red", "green"].map(|team| {
            let woken = Arc::new(Notify::new());
            let id = subscribers.add(&[Topic::Subtree(workspace(team))], woken.clone());
            subscribers.park(id);
            (id, woken)
        });

        for (revision, team) in [(1, "blue"), (2, "red"), (3, "red"), (4, "blue")] {
            subscribers.wake(&event(revision, team));
        }

        assert!(red.1.notified().now_or_never().is_some());
        assert_eq!(subscribers.unpark(red.0, at(4)), Some(at(1)));
        assert_eq!(subscribers.unpark(red.0, at(4)), None);

        assert!(green.1.notified().now_or_never().is_none());
        assert_eq!(subscribers.unpark(green.0, at(4)), Some(at(4)));
    }

    #[test]
    fn move_wakes_only_the_subscribers_of_the_moved_workspaces_descendants() {
        let mut subscribers = Subscribers::default();
        let descendant = Arc::new(Notify::new());
        let unrelated = Arc::new(Notify::new());
        for (ancestor, woken) in [("w1", &descendant), ("red", &unrelated)] {
            let id = subscribers.add(&[Topic::Ancestor(workspace(ancestor))], woken.clone());
            subscribers.park(id);
        }
        let mut moved = event(1, "red");
        let Entry::Workspace(of_w1) = &mut moved.entry else { unreachable!() };
        of_w1.kind = WorkspaceEventKind::Moved;

        subscribers.wake(&moved);

        assert!(descendant.notified().now_or_never().is_some());
        assert!(unrelated.notified().now_or_never().is_none());
    }
}
