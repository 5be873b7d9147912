//! Limits the open connections, and chooses one to close when a new one needs its slot.
//!
//! It closes the connection that has been idle for longest, unauthenticated connections first. So
//! connections that send nothing only replace each other, and never one with a call in progress. If
//! all have calls in progress, the new connection is closed, and its client can try another server.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

#[derive(Debug)]
pub struct Connections {
    limit: usize,
    open: Mutex<OpenConnections>,
}

#[derive(Debug, Default)]
struct OpenConnections {
    count: usize,
    /// Increases with each change, to order idle connections by time.
    sequence: u64,
    /// The idle connections, in the order in which they would be closed.
    idle: BTreeMap<EvictionRank, CancellationToken>,
}

/// The least trusted connections come first, and among them the longest idle ones.
type EvictionRank = (Trust, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Trust {
    Unknown,
    /// The connection has carried a request that needs no credential, such as a login.
    Anonymous,
    /// A call on it had a valid credential.
    Authenticated,
}

impl Connections {
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, open: Mutex::default() })
    }

    /// A slot for a new connection. It closes an idle connection if it must. `None` if all are
    /// busy.
    pub fn slot(self: &Arc<Self>) -> Option<ConnectionSlot> {
        let closing = CancellationToken::new();
        let mut open = self.open.lock();
        if open.count >= self.limit && !open.evict_idle() {
            return None;
        }
        open.count += 1;
        let rank = open.mark_idle(Trust::Unknown, &closing);
        let usage = Mutex::new(Usage { calls: 0, trust: Trust::Unknown, rank });
        let connections = self.clone();
        Some(ConnectionSlot(Arc::new(ConnectionHandle {
            connections,
            closing,
            going_away: CancellationToken::new(),
            usage,
        })))
    }

    /// Closes the first idle connection, because the process has run out of file descriptors.
    pub fn make_room(&self) {
        self.open.lock().evict_idle();
    }
}

impl OpenConnections {
    fn evict_idle(&mut self) -> bool {
        let first = self.idle.pop_first();
        first.inspect(|(_, closing)| closing.cancel()).is_some()
    }

    fn mark_idle(&mut self, trust: Trust, closing: &CancellationToken) -> EvictionRank {
        self.sequence += 1;
        let rank = (trust, self.sequence);
        self.idle.insert(rank, closing.clone());
        rank
    }
}

/// The slot of a connection, until its socket is closed.
#[derive(Debug)]
pub struct ConnectionSlot(Arc<ConnectionHandle>);

impl ConnectionSlot {
    pub fn connection(&self) -> &Arc<ConnectionHandle> {
        &self.0
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        // Its last calls may still be finishing. They must not mark it as idle again.
        self.0.closing.cancel();
        let usage = self.0.usage.lock();
        let mut open = self.0.connections.open.lock();
        open.idle.remove(&usage.rank);
        open.count -= 1;
    }
}

/// A handle to a connection, held by its calls.
#[derive(Debug)]
pub struct ConnectionHandle {
    connections: Arc<Connections>,
    closing: CancellationToken,
    going_away: CancellationToken,
    usage: Mutex<Usage>,
}

#[derive(Debug)]
struct Usage {
    calls: usize,
    trust: Trust,
    /// The connection's position among the idle connections.
    rank: EvictionRank,
}

impl ConnectionHandle {
    /// Cancelled when the connection must close.
    pub fn closing(&self) -> &CancellationToken {
        &self.closing
    }

    /// Closes the connection and cancels its calls.
    pub fn close(&self) {
        self.closing.cancel();
    }

    /// Cancelled when the client should make its next calls on a new connection. The calls in
    /// progress continue.
    pub fn going_away(&self) -> &CancellationToken {
        &self.going_away
    }

    /// Marks the connection as recently used. Anyone can send a request, so this does not protect
    /// the connection from eviction.
    pub(crate) fn mark_used(&self) {
        let mut usage = self.usage.lock();
        usage.trust = usage.trust.max(Trust::Anonymous);

        let mut open = self.connections.open.lock();
        if open.idle.remove(&usage.rank).is_some() {
            usage.rank = open.mark_idle(usage.trust, &self.closing);
        }
    }

    /// Marks the connection as authenticated and busy until the result is dropped.
    pub fn busy(self: &Arc<Self>) -> BusyGuard {
        let mut usage = self.usage.lock();
        if usage.calls == 0 {
            self.connections.open.lock().idle.remove(&usage.rank);
        }
        usage.calls += 1;
        usage.trust = Trust::Authenticated;
        BusyGuard(self.clone())
    }

    /// Whether a call on it had a valid credential.
    pub fn is_authenticated(&self) -> bool {
        self.usage.lock().trust == Trust::Authenticated
    }
}

/// A call in progress.
#[derive(Debug)]
pub struct BusyGuard(Arc<ConnectionHandle>);

impl Drop for BusyGuard {
    fn drop(&mut self) {
        let mut usage = self.0.usage.lock();
        usage.calls -= 1;
        if usage.calls == 0 && !self.0.closing.is_cancelled() {
            usage.rank = self.0.connections.open.lock().mark_idle(usage.trust, &self.0.closing);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_closed(slot: &ConnectionSlot) -> bool {
        slot.connection().closing().is_cancelled()
    }

    #[test]
    fn longest_idle_connection_is_evicted_and_busy_ones_are_kept() {
        let connections = Connections::new(4);
        let [calls, called, silent, young] =
            [(); 4].map(|()| connections.slot().expect("room for four"));
        let _call = calls.connection().busy();
        drop(called.connection().busy());

        let mut callers = Vec::new();
        for (evicted, why) in
            [(&silent, "nobody has been let in, for longest"), (&young, "nobody has been let in")]
        {
            assert!(!is_closed(evicted));
            // The next connection has a call at once.
            let slot = connections.slot().expect("room is made");
            callers.push((slot.connection().busy(), slot));
            assert!(is_closed(evicted), "{why}");
        }
        assert!(!is_closed(&called), "somebody has been let in on it");

        let last = connections.slot().expect("room is made");
        assert!(is_closed(&called));

        let _call_too = last.connection().busy();
        assert!(connections.slot().is_none(), "everybody calls");
        assert!(!is_closed(&calls) && !is_closed(&last));
    }

    #[test]
    fn anonymous_requests_do_not_evict_an_authenticated_connection() {
        let connections = Connections::new(3);
        let signed_in = connections.slot().unwrap();
        drop(signed_in.connection().busy());
        signed_in.connection().mark_used();

        let mut flood = Vec::new();
        for _ in 0..10 {
            let slot = connections.slot().unwrap();
            slot.connection().mark_used();
            flood.push(slot);
        }
        assert!(!is_closed(&signed_in));
        assert!(flood[..8].iter().all(is_closed));
    }

    #[test]
    fn closed_connections_leave_no_state() {
        let connections = Connections::new(1);
        let slot = connections.slot().unwrap();
        let busy = slot.connection().busy();
        let busy_too = slot.connection().busy();

        drop(busy);
        assert!(connections.open.lock().idle.is_empty(), "it is still in use");

        drop(slot);
        drop(busy_too);
        let released = || {
            let open = connections.open.lock();
            (open.count, open.idle.len())
        };
        assert_eq!(released(), (0, 0));

        drop(connections.slot().unwrap());
        assert_eq!(released(), (0, 0));
    }
}
