//! Limits the open connections, and chooses one to close when a new one needs its slot.
//!
//! It closes the connection that has been idle for longest, unauthenticated connections first. So
//! connections that send nothing only replace each other, and never one with a call in progress. If
//! all have calls in progress, the new connection is closed, and its client can try another server.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
};

use tokio_util::sync::CancellationToken;

/// Most calls without a credential on one connection. Some of them are streams.
pub(crate) const UNAUTHENTICATED_CALLS: usize = 16;

/// The connections of a server.
#[derive(Debug)]
pub(crate) struct Connections {
    most: usize,
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    count: usize,
    /// Increases with each change, to order idle connections by time.
    turn: u64,
    /// The idle connections, in the order in which they would be closed.
    idle: BTreeMap<Rank, CancellationToken>,
}

/// Unauthenticated connections come first, and then the longest idle ones.
type Rank = (bool, u64);

impl Connections {
    pub(crate) fn new(most: usize) -> Arc<Self> {
        Arc::new(Self { most, open: Mutex::default() })
    }

    /// A slot for a new connection. It closes an idle connection if it must. `None` if all are
    /// busy.
    pub(crate) fn slot(self: &Arc<Self>) -> Option<ConnectionSlot> {
        let closing = CancellationToken::new();
        let mut open = self.open();
        if open.count >= self.most && !open.give_way() {
            return None;
        }
        open.count += 1;
        let rank = open.rest(false, &closing);
        let used = Mutex::new(Used { calls: 0, known: false, rank });
        let connections = self.clone();
        let unauthenticated_calls = AtomicUsize::new(0);
        Some(ConnectionSlot(Arc::new(ConnectionHandle {
            connections,
            closing,
            used,
            unauthenticated_calls,
        })))
    }

    /// Closes the first idle connection, because the process has run out of files.
    pub(crate) fn make_room(&self) {
        self.open().give_way();
    }

    fn open(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Open {
    fn give_way(&mut self) -> bool {
        let first = self.idle.pop_first();
        first.inspect(|(_, closing)| closing.cancel()).is_some()
    }

    fn rest(&mut self, known: bool, closing: &CancellationToken) -> Rank {
        self.turn += 1;
        let rank = (known, self.turn);
        self.idle.insert(rank, closing.clone());
        rank
    }
}

/// The slot of a connection, until its socket is closed.
#[derive(Debug)]
pub(crate) struct ConnectionSlot(Arc<ConnectionHandle>);

impl ConnectionSlot {
    pub(crate) fn connection(&self) -> &Arc<ConnectionHandle> {
        &self.0
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        // Its last calls may still be ending. They do not make it idle again.
        self.0.closing.cancel();
        let used = self.0.used();
        let mut open = self.0.connections.open();
        open.idle.remove(&used.rank);
        open.count -= 1;
    }
}

/// A connection, for its calls.
#[derive(Debug)]
pub(crate) struct ConnectionHandle {
    connections: Arc<Connections>,
    closing: CancellationToken,
    used: Mutex<Used>,
    unauthenticated_calls: AtomicUsize,
}

#[derive(Debug)]
struct Used {
    calls: usize,
    /// Whether a call on it had a valid credential.
    known: bool,
    /// Its position among the idle connections.
    rank: Rank,
}

impl ConnectionHandle {
    /// Cancelled when the connection must close.
    pub(crate) fn closing(&self) -> &CancellationToken {
        &self.closing
    }

    /// Closes the connection and ends its calls.
    pub(crate) fn close(&self) {
        self.closing.cancel();
    }

    /// Marks the connection as authenticated and busy until the result is dropped.
    pub(crate) fn busy(self: &Arc<Self>) -> Busy {
        let mut used = self.used();
        if used.calls == 0 {
            self.connections.open().idle.remove(&used.rank);
        }
        used.calls += 1;
        used.known = true;
        Busy(self.clone())
    }

    /// Whether a call on it had a valid credential.
    pub(crate) fn is_known(&self) -> bool {
        self.used().known
    }

    /// Counts a call without a credential. `None` if the connection has too many.
    pub(crate) fn unauthenticated_call(
        self: &Arc<Self>,
        share: usize,
    ) -> Option<UnauthenticatedCall> {
        let call = UnauthenticatedCall { connection: self.clone(), share };
        let others = self.unauthenticated_calls.fetch_add(share, Ordering::Relaxed);
        (others + share <= UNAUTHENTICATED_CALLS).then_some(call)
    }

    fn used(&self) -> MutexGuard<'_, Used> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A call in progress.
#[derive(Debug)]
pub(crate) struct Busy(Arc<ConnectionHandle>);

impl Drop for Busy {
    fn drop(&mut self) {
        let mut used = self.0.used();
        used.calls -= 1;
        if used.calls == 0 && !self.0.closing.is_cancelled() {
            used.rank = self.0.connections.open().rest(used.known, &self.0.closing);
        }
    }
}

/// A call without a credential in progress.
#[derive(Debug)]
pub(crate) struct UnauthenticatedCall {
    connection: Arc<ConnectionHandle>,
    share: usize,
}

impl UnauthenticatedCall {
    /// The call's connection.
    pub(crate) fn connection(&self) -> &Arc<ConnectionHandle> {
        &self.connection
    }
}

impl Drop for UnauthenticatedCall {
    fn drop(&mut self) {
        self.connection.unauthenticated_calls.fetch_sub(self.share, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_closed(slot: &ConnectionSlot) -> bool {
        slot.connection().closing().is_cancelled()
    }

    #[test]
    fn who_has_been_silent_for_longest_gives_way_and_who_calls_does_not() {
        let connections = Connections::new(4);
        let [calls, called, silent, young] =
            [(); 4].map(|()| connections.slot().expect("room for four"));
        let _call = calls.connection().busy();
        drop(called.connection().busy());
        let mut callers = Vec::new();
        for (gives_way, why) in
            [(&silent, "nobody has been let in, for longest"), (&young, "nobody has been let in")]
        {
            assert!(!is_closed(gives_way));
            // The next connection has a call at once.
            let slot = connections.slot().expect("room is made");
            callers.push((slot.connection().busy(), slot));
            assert!(is_closed(gives_way), "{why}");
        }
        assert!(!is_closed(&called), "somebody has been let in on it");
        let last = connections.slot().expect("room is made");
        assert!(is_closed(&called));
        let _call_too = last.connection().busy();
        assert!(connections.slot().is_none(), "everybody calls");
        assert!(!is_closed(&calls) && !is_closed(&last));
    }

    #[test]
    fn nothing_is_left_of_those_that_have_gone() {
        let connections = Connections::new(1);
        let slot = connections.slot().expect("room");
        let (busy, busy_too) = (slot.connection().busy(), slot.connection().busy());
        drop(busy);
        assert!(connections.open().idle.is_empty(), "it is still in use");
        drop(slot);
        drop(busy_too);
        let released = || {
            let open = connections.open();
            (open.count, open.idle.len())
        };
        assert_eq!(released(), (0, 0));
        drop(connections.slot().expect("room"));
        assert_eq!(released(), (0, 0));
    }

    #[test]
    fn calls_of_nobody_known_are_few_on_each_connection() {
        let connections = Connections::new(2);
        let [one, other] = [(); 2].map(|()| connections.slot().expect("room"));
        let mut calls: Vec<UnauthenticatedCall> = (0..UNAUTHENTICATED_CALLS)
            .map(|_| one.connection().unauthenticated_call(1).expect("a few"))
            .collect();
        assert!(one.connection().unauthenticated_call(1).is_none());
        assert!(one.connection().unauthenticated_call(1).is_none(), "a refusal takes no slot");
        assert!(other.connection().unauthenticated_call(1).is_some());
        calls.pop();
        assert!(one.connection().unauthenticated_call(1).is_some());
    }
}
