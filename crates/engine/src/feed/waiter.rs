//! A call that waits for a decision.

use std::sync::Arc;

use approval_api::digest::RequestHash;
use approval_core::approval::{Approval, Operation, OperationKey};
use tokio::sync::watch;
use uuid::Uuid;

use super::{tail::Tail, waiting::Closed};

/// A waiting call. It holds no connection and runs no queries.
pub struct Waiter {
    /// Keeps the tailer reading this log.
    tail: Arc<Tail>,
    operation: OperationKey,
    request_hash: RequestHash,
    /// Taken out when this is dropped.
    woken: Option<watch::Receiver<Closed>>,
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
                .or_insert_with(|| watch::Sender::new(Closed::default()))
                .subscribe()
        };
        Self { tail, operation, request_hash, woken: Some(woken) }
    }

    /// Waits until the tailer has found the log's end. From then on, no event is missed.
    ///
    /// Ask the gate afterwards. That answer covers all earlier changes, so they wake nobody.
    pub async fn ready(&mut self) {
        // This waiter holds the sender, so the channel never closes.
        let _ = self.tail.reads.subscribe().wait_for(|reads| reads.completed > 0).await;
        if let Some(woken) = &mut self.woken {
            woken.mark_unchanged();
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

    /// Waits for a change since this waiter was created, or since the last return.
    pub async fn wake(&mut self) {
        let changed = match &mut self.woken {
            Some(woken) => woken.changed().await.is_ok(),
            None => false,
        };
        if !changed {
            // The last waiter removes the sender.
            std::future::pending::<()>().await;
        }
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

    use super::*;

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
