//! What a channel was told about open requests, and which later events make that outdated.

use std::collections::{HashMap, HashSet};

use approval_core::approval::State;
use uuid::Uuid;

/// The announcements of one endpoint. They are lost when the server restarts.
#[derive(Default)]
pub(super) struct Announced {
    /// The last known state of each open request that a chat was told about.
    in_chat: HashMap<Uuid, State>,
    /// The pending requests of each ntfy notification, by its sequence id.
    notifications: HashMap<Uuid, HashSet<Uuid>>,
}

impl Announced {
    pub(super) fn add_to_chat(&mut self, requests: &HashSet<Uuid>) {
        self.in_chat.extend(requests.iter().map(|id| (*id, State::Pending)));
    }

    pub(super) fn add_notification(&mut self, sequence_id: Uuid, requests: &HashSet<Uuid>) {
        self.notifications.insert(sequence_id, requests.clone());
    }

    /// Records a request's state, and returns whether the chat needs a follow-up: the request was
    /// decided or closed, or somebody took away an approval that the chat believes can still run.
    pub(super) fn update_chat(&mut self, id: Uuid, state: State) -> bool {
        let Some(before) = self.in_chat.remove(&id) else { return false };
        if matches!(state, State::Pending | State::Approved) {
            self.in_chat.insert(id, state);
        }
        match before {
            State::Pending => state != State::Pending,
            _ => matches!(state, State::Revoked | State::Cancelled),
        }
    }

    /// Records a request's state, and returns the notifications that have no pending request left.
    pub(super) fn update_notifications(&mut self, id: Uuid, state: State) -> Vec<Uuid> {
        let mut finished = Vec::new();
        if state != State::Pending {
            self.notifications.retain(|sequence_id, requests| {
                requests.remove(&id);
                finished.extend(requests.is_empty().then_some(*sequence_id));
                !requests.is_empty()
            });
        }
        finished
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revocation_gets_a_follow_up_but_a_use_does_not() {
        let id = Uuid::from_u128(1);
        for (end, expected) in [(State::Revoked, true), (State::Consumed, false)] {
            let mut announced = Announced::default();
            assert!(!announced.update_chat(id, State::Approved));
            announced.add_to_chat(&HashSet::from([id]));
            let states = [State::Pending, State::Approved, State::Approved, end];
            let follow_ups = states.map(|state| announced.update_chat(id, state));
            assert_eq!(follow_ups, [false, true, false, expected]);
            assert!(announced.in_chat.is_empty());
        }
    }

    #[test]
    fn notification_is_cleared_after_its_last_request() {
        let [first, second, sequence_id] = [1, 2, 3].map(Uuid::from_u128);
        let mut announced = Announced::default();
        announced.add_notification(sequence_id, &HashSet::from([first, second]));
        assert!(announced.update_notifications(first, State::Denied).is_empty());
        assert!(announced.update_notifications(second, State::Pending).is_empty());
        assert_eq!(announced.update_notifications(second, State::Approved), [sequence_id]);
        assert!(announced.update_notifications(second, State::Consumed).is_empty());
    }
}
