//! Closes connections whose client does not read a response in time. Otherwise the transport would
//! buffer the response indefinitely.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use approval_runtime::connections::ConnectionHandle;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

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
    /// By id, so the oldest comes first.
    due: BTreeMap<u64, (Instant, Arc<ConnectionHandle>)>,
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

    /// Adds a response that the client must read from now on.
    pub(crate) fn add(&self, connection: &Arc<ConnectionHandle>) -> UnreadResponse {
        let mut responses = self.responses.lock();
        responses.last_id += 1;
        let id = responses.last_id;
        responses.due.insert(id, (Instant::now() + self.timeout, connection.clone()));
        UnreadResponse { unread: self.clone(), id }
    }

    /// Closes overdue connections until it is dropped.
    pub(crate) async fn close_overdue(self) {
        loop {
            // Later responses are due later.
            let next = self.close_due().unwrap_or_else(|| Instant::now() + self.timeout);
            sleep_until(next).await;
        }
    }

    /// Returns when the next response is due.
    fn close_due(&self) -> Option<Instant> {
        let mut responses = self.responses.lock();
        while let Some(oldest) = responses.due.first_entry() {
            if oldest.get().0 > Instant::now() {
                return Some(oldest.get().0);
            }
            tracing::info!("closed a connection whose client did not read a response");
            oldest.remove().1.close();
        }
        None
    }
}

impl Drop for UnreadResponse {
    fn drop(&mut self) {
        self.unread.responses.lock().due.remove(&self.id);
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
        let [reads, stalls] = [(); 2].map(|()| connections.slot().expect("room"));
        let unread = UnreadTracker::new(LIMIT);
        let closing = unread.clone();
        let _closing = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(async move {
            closing.close_overdue().await;
        }));
        tokio::time::sleep(LIMIT / 2).await;
        let forgotten = unread.add(stalls.connection());
        tokio::time::sleep(LIMIT / 2).await;
        let read = unread.add(reads.connection());
        let _later = unread.add(stalls.connection());
        tokio::time::sleep(LIMIT / 2 - Duration::from_millis(1)).await;
        assert!(!stalls.connection().closing().is_cancelled());
        tokio::time::sleep(Duration::from_millis(2)).await;
        assert!(stalls.connection().closing().is_cancelled());
        drop((read, forgotten));
        tokio::time::sleep(LIMIT).await;
        assert!(!reads.connection().closing().is_cancelled());
        assert!(unread.responses.lock().due.is_empty());
    }
}
