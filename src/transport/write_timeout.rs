//! Ends calls whose client does not read a response in time. Otherwise the transport would buffer
//! the response indefinitely.
//!
//! An HTTP/2 call is reset, because a load balancer puts other clients on its connection. The
//! connection is closed only if that doesn't free the response.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use approval_runtime::connections::ConnectionHandle;
use futures_util::future::{AbortHandle, Abortable};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// How long the transport may keep the bytes of a call after its task was aborted.
const RESET_TIMEOUT: Duration = Duration::from_secs(10);

tokio::task_local! {
    static CALL_TASK: AbortHandle;
}

/// Lets [`current_task`] abort an HTTP/2 call. That resets its stream, which a response body cannot
/// do, because hyper does not poll it while the client's window is full.
pub(super) fn abortable(call: impl Future) -> impl Future {
    let (task, registration) = AbortHandle::new_pair();
    CALL_TASK.scope(task, Abortable::new(call, registration))
}

/// The task of the running call. `None` over HTTP/1.1.
pub(super) fn current_task() -> Option<AbortHandle> {
    CALL_TASK.try_with(AbortHandle::clone).ok()
}

/// The unread responses of a server. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct UnreadTracker {
    /// The maximum time for a client to read a response.
    timeout: Duration,
    responses: Arc<Mutex<Responses>>,
}

#[derive(Debug, Default)]
struct Responses {
    last_id: u64,
    /// The unread responses by id, so the oldest comes first.
    unread: BTreeMap<u64, Deadline>,
    /// The responses whose task was aborted, in the same order.
    aborted: BTreeMap<u64, Deadline>,
}

#[derive(Debug)]
struct Deadline {
    due: Instant,
    connection: Arc<ConnectionHandle>,
    task: Option<AbortHandle>,
}

/// A response that is unread until this is dropped.
#[derive(Debug)]
pub(crate) struct UnreadResponse {
    unread: UnreadTracker,
    id: u64,
}

impl UnreadTracker {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { timeout, responses: Arc::default() }
    }

    /// Adds a response that the client must read from now on. If it does not, `task` is aborted
    /// before the connection is closed.
    pub(crate) fn add(
        &self,
        connection: &Arc<ConnectionHandle>,
        task: Option<AbortHandle>,
    ) -> UnreadResponse {
        let mut responses = self.responses.lock();
        responses.last_id += 1;
        let id = responses.last_id;
        let due = Instant::now() + self.timeout;
        responses.unread.insert(id, Deadline { due, connection: connection.clone(), task });
        UnreadResponse { unread: self.clone(), id }
    }

    /// Closes overdue connections until it is dropped.
    pub(crate) async fn close_overdue(self) {
        loop {
            sleep_until(self.close_due()).await;
        }
    }

    /// Returns when the next response can be due.
    fn close_due(&self) -> Instant {
        let now = Instant::now();
        let Responses { unread, aborted, .. } = &mut *self.responses.lock();
        while let Some((id, overdue)) = pop_due(unread, now).or_else(|| pop_due(aborted, now)) {
            if let Some(task) = overdue.task {
                tracing::info!("reset a call whose client did not read its response");
                task.abort();
                aborted.insert(id, Deadline { due: now + RESET_TIMEOUT, task: None, ..overdue });
            } else {
                tracing::info!("closed a connection whose client did not read a response");
                overdue.connection.close();
            }
        }
        let oldest = [unread, aborted].into_iter().filter_map(|all| Some(all.values().next()?.due));
        oldest.fold(now + self.timeout, Instant::min)
    }
}

fn pop_due(responses: &mut BTreeMap<u64, Deadline>, now: Instant) -> Option<(u64, Deadline)> {
    Some(responses.first_entry().filter(|oldest| oldest.get().due <= now)?.remove_entry())
}

impl Drop for UnreadResponse {
    fn drop(&mut self) {
        let mut responses = self.unread.responses.lock();
        responses.unread.remove(&self.id);
        responses.aborted.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use approval_runtime::connections::Connections;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_closed_if_a_response_is_not_read_in_time() {
        const LIMIT: Duration = Duration::from_secs(60);
        let connections = Connections::new(2);
        let reads = connections.slot().unwrap();
        let stalls = connections.slot().unwrap();
        let unread = UnreadTracker::new(LIMIT);
        let closing = unread.clone();
        let _closing = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(async move {
            closing.close_overdue().await;
        }));

        tokio::time::sleep(LIMIT / 2).await;
        let forgotten = unread.add(stalls.connection(), None);
        tokio::time::sleep(LIMIT / 2).await;
        let read = unread.add(reads.connection(), None);
        let _later = unread.add(stalls.connection(), None);

        tokio::time::sleep(LIMIT / 2 - Duration::from_millis(1)).await;
        assert!(!stalls.connection().closing().is_cancelled());

        tokio::time::sleep(Duration::from_millis(2)).await;
        assert!(stalls.connection().closing().is_cancelled());

        drop((read, forgotten));
        tokio::time::sleep(LIMIT).await;
        assert!(!reads.connection().closing().is_cancelled());
        assert!(unread.responses.lock().unread.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn connection_is_closed_only_if_an_aborted_stream_keeps_its_bytes() {
        let connections = Connections::new(2);
        let frees = connections.slot().unwrap();
        let keeps = connections.slot().unwrap();
        let is_closed = || [&frees, &keeps].map(|slot| slot.connection().closing().is_cancelled());
        let unread = UnreadTracker::new(Duration::from_secs(60));
        let (task, _) = AbortHandle::new_pair();
        let [freed, _kept] =
            [&frees, &keeps].map(|slot| unread.add(slot.connection(), Some(task.clone())));

        sleep_until(unread.close_due()).await;
        assert!(!task.is_aborted());

        let next = unread.close_due();
        assert!(task.is_aborted());
        assert_eq!((is_closed(), next), ([false, false], Instant::now() + RESET_TIMEOUT));

        drop(freed);
        sleep_until(next).await;
        unread.close_due();
        assert_eq!(is_closed(), [false, true]);
    }
}
