//! A call that waits for a decision.

use std::sync::Arc;

use approval_api::digest::RequestHash;
use approval_core::approval::{Approval, Operation, OperationKey};
use tokio::sync::watch;
use uuid::Uuid;

use super::{tail::Tail, waiting::Changes};

/// A waiting call. It holds no connection and runs no queries.
pub struct Waiter {
    /// Keeps the tailer reading this log.
    tail: Arc<Tail>,
    operation: OperationKey,
    request_hash: RequestHash,
    /// Taken out when this is dropped.
    woken: Option<watch::Receiver<Changes>>,
    /// The last value of [`Changes::count`] that the call has acted on.
    seen_count: u64,
}

impl Waiter {
    pub(super) fn new(tail: Arc<Tail>, operation: &Operation) -> Self {
        let request_hash = operation.request_hash;
        let operation = operation.key();
        let woken = {
            let mut by_request = tail.waiting.by_request.lock();
            by_request
                .entry(request_hash)
                .or_default()
                .entry(operation.clone())
                .or_insert_with(|| watch::Sender::new(Changes::default()))
                .subscribe()
        };
        let seen_count = woken.borrow().count;
        Self { tail, operation, request_hash, woken: Some(woken), seen_count }
    }

    /// Waits until the tailer has found the log's end. From then on, no event is missed.
    ///
    /// Ask the gate afterwards. That answer covers all earlier changes, so they wake nobody.
    pub async fn ready(&mut self) {
        // This waiter holds the sender, so the channel never closes.
        let _ = self.tail.reads.subscribe().wait_for(|reads| reads.completed > 0).await;
        if let Some(woken) = &mut self.woken {
            self.seen_count = woken.borrow_and_update().count;
        }
    }

    /// Whether an approval of the request was withdrawn or revoked since the call began to wait.
    pub fn was_withdrawn(&self, approval: Uuid) -> bool {
        self.woken.as_ref().is_some_and(|woken| woken.borrow().withdrawn.contains(&approval))
    }

    /// The approval, if it was denied without a cooldown since the call began to wait.
    pub fn denied_without_cooldown(&self, approval: Uuid) -> Option<Approval> {
        self.woken.as_ref()?.borrow().denied.clone().filter(|denied| denied.id() == approval)
    }

    /// Waits for a change since this waiter was created, or since the last return. `joined` is the
    /// pending request in the gate's latest answer. Cancel safe.
    pub async fn wake(&mut self, joined: Uuid) {
        if let Some(woken) = &mut self.woken {
            while woken.changed().await.is_ok() {
                let changes = woken.borrow_and_update();
                if changes.count != self.seen_count || changes.approved.contains(&joined) {
                    self.seen_count = changes.count;
                    return;
                }
            }
        }
        // The last waiter removes the sender.
        std::future::pending::<()>().await;
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut by_request = self.tail.waiting.by_request.lock();
        // Under the lock, so that the second of two simultaneous waiters sees that it is the last.
        drop(self.woken.take());
        let Some(waiting) = by_request.get_mut(&self.request_hash) else { return };
        if waiting.get(&self.operation).is_some_and(|sender| sender.receiver_count() == 0) {
            waiting.remove(&self.operation);
        }
        if waiting.is_empty() {
            by_request.remove(&self.request_hash);
        }
    }
}

#[cfg(test)]
mod tests {
    use approval_api::names::Namespace;
    use approval_core::approval::{Event, EventKind, State};
    use futures_util::FutureExt;

    use super::*;

    const FIRST: Uuid = Uuid::from_u128(1);
    const SECOND: Uuid = Uuid::from_u128(2);

    fn event(id: Uuid, kind: EventKind, state: State) -> Event {
        let approval = Approval::example_in(state).with_request(|request| request.id = id);
        Event {
            kind,
            workspace_id: approval.request.operation.workspace_id.clone(),
            time: approval.request.create_time,
            approval,
            actor: None,
            actor_alias: None,
            note: None,
            passkeys: Vec::new(),
        }
    }

    fn start_waiting() -> (Arc<Tail>, Waiter) {
        let tail = Arc::new(Tail::new(Namespace::default_namespace()));
        let waiter = Waiter::new(tail.clone(), &Operation::example());
        (tail, waiter)
    }

    fn is_woken(waiter: &mut Waiter, joined: Uuid) -> bool {
        waiter.wake(joined).now_or_never().is_some()
    }

    /// Another call has consumed the approval, so this one has made a second request.
    #[test]
    fn approval_that_arrives_twice_wakes_a_call_once() {
        let (tail, mut waiter) = start_waiting();
        let approved = event(FIRST, EventKind::Approved, State::Approved);

        tail.waiting.notify_approved(&approved.approval);
        assert!(is_woken(&mut waiter, FIRST));

        tail.waiting.notify(&approved);
        assert!(!is_woken(&mut waiter, SECOND));
    }

    #[test]
    fn approval_of_a_later_request_does_not_overtake_a_withdrawal() {
        let (tail, mut waiter) = start_waiting();

        tail.waiting.notify_approved(&event(SECOND, EventKind::Approved, State::Approved).approval);
        assert!(!is_woken(&mut waiter, FIRST));

        tail.waiting.notify(&event(FIRST, EventKind::Withdrawn, State::Withdrawn));
        assert!(is_woken(&mut waiter, FIRST));
        assert!(waiter.was_withdrawn(FIRST));
    }

    #[test]
    fn approval_is_not_hidden_by_that_of_a_later_request() {
        let (tail, mut waiter) = start_waiting();

        for id in [FIRST, SECOND] {
            tail.waiting.notify(&event(id, EventKind::Approved, State::Approved));
        }

        assert!(is_woken(&mut waiter, FIRST));
    }

    #[test]
    fn dropped_waiters_are_unregistered() {
        let tail = Arc::new(Tail::new(Namespace::default_namespace()));
        let known = |tail: &Tail| tail.waiting.by_request.lock().len();
        let operation = Operation::example();
        let [one, two] = [(); 2].map(|()| Waiter::new(tail.clone(), &operation));
        assert_eq!(known(&tail), 1);
        drop(one);
        assert_eq!(known(&tail), 1, "the other is still waiting");
        drop(two);
        assert_eq!(known(&tail), 0);
    }
}
