//! Limits the calls in progress.

use std::{
    collections::HashMap,
    mem,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use approval_api::names::Principal;
use approval_core::error::Error;

use super::{
    connections::{Busy, ConnectionHandle, UnauthenticatedCall},
    memory::Memory,
    write_timeout::{self, Unread},
};
use crate::telemetry::metrics::METRICS;

/// Memory that each call of a principal may use before it is counted.
const CALL_BYTES: usize = 16 * 1024;

/// Memory for a call that has arrived. HTTP/2 reads all that have arrived before the first of them
/// begins, and keeps the memory for so many until the connection ends: 850 bytes each were
/// measured.
const ARRIVED_BYTES: usize = 1024;

/// Calls that can arrive together before their memory counts.
const SMALL_BURST: usize = 64;

/// The limits of one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Most connections.
    pub connections: usize,
    /// Most calls, including subscriptions and calls that wait for a decision. At most as many as
    /// connections, so that no principal can keep all connections busy.
    pub calls: usize,
    /// Most calls of one principal.
    pub calls_per_principal: usize,
    /// Most memory for requests, unread responses and subscriptions, in bytes. 16 KiB for each call
    /// are not counted.
    pub memory: usize,
    /// Longest time for a client to read a response, or a message of a stream.
    pub unread: Duration,
    /// The time without data before a client is pinged. It has two thirds of this time to respond.
    pub silent: Duration,
}

/// The slots for calls. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct CallLimits {
    limits: Limits,
    taken: Arc<Mutex<InProgress>>,
    memory: Arc<Mutex<Memory>>,
    unread: Unread,
}

/// Calls in progress.
#[derive(Debug, Default)]
struct InProgress {
    all: usize,
    by_principal: HashMap<Principal, usize>,
}

impl CallLimits {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            taken: Arc::default(),
            memory: Arc::new(Mutex::new(Memory::new(limits.memory))),
            unread: Unread::new(limits.unread),
        }
    }

    /// Returns a slot for a principal's new call.
    pub(crate) fn take(
        &self,
        principal: &Principal,
        connection: &Arc<ConnectionHandle>,
    ) -> Result<Arc<CallSlot>, Error> {
        let Limits { calls, calls_per_principal, .. } = self.limits;
        let mut taken = locked(&self.taken);
        let own = taken.by_principal.get(principal).copied().unwrap_or_default();
        if own >= calls_per_principal {
            METRICS.refused_by_principal_limit.inc();
            return Err(Error::TooManyCalls);
        }
        // However many calls a principal makes, as many slots stay free for others. So calls that
        // wait for a decision cannot keep out the person who decides.
        if own >= calls.saturating_sub(taken.all) {
            METRICS.refused_by_server_limit.inc();
            return Err(Error::Overloaded);
        }
        taken.all += 1;
        taken.by_principal.insert(principal.clone(), own + 1);
        drop(taken);
        Ok(self.slot(Some(principal.clone()), connection, Some(connection.busy()), None))
    }

    /// Returns a slot for a call without a credential, and counts this much memory until it ends.
    pub(crate) fn take_unauthenticated(
        &self,
        call: UnauthenticatedCall,
        bytes: usize,
    ) -> Arc<CallSlot> {
        let connection = call.connection().clone();
        let slot = self.slot(None, &connection, None, Some(call));
        slot.count(bytes);
        slot
    }

    fn slot(
        &self,
        principal: Option<Principal>,
        connection: &Arc<ConnectionHandle>,
        busy: Option<Busy>,
        unauthenticated: Option<UnauthenticatedCall>,
    ) -> Arc<CallSlot> {
        Arc::new(CallSlot {
            call_limits: self.clone(),
            principal,
            connection: connection.clone(),
            released: AtomicBool::new(false),
            held: Mutex::default(),
            unread: OnceLock::new(),
            _busy: busy,
            _unauthenticated: unauthenticated,
        })
    }

    /// The memory for calls that arrive together on a connection.
    pub(crate) fn burst(&self, connection: &Arc<ConnectionHandle>) -> Burst {
        Burst { memory: self.memory.clone(), connection: connection.clone(), largest: SMALL_BURST }
    }

    /// The unread responses.
    pub(crate) fn unread(&self) -> &Unread {
        &self.unread
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The slot of a call. It becomes free when both the work and the response have ended.
#[derive(Debug)]
pub(crate) struct CallSlot {
    call_limits: CallLimits,
    /// `None` for a call without a credential.
    principal: Option<Principal>,
    connection: Arc<ConnectionHandle>,
    released: AtomicBool,
    /// Memory, in bytes.
    held: Mutex<usize>,
    unread: OnceLock<write_timeout::UnreadResponse>,
    _busy: Option<Busy>,
    _unauthenticated: Option<UnauthenticatedCall>,
}

impl CallSlot {
    /// Reserves memory until the result is dropped. Fails if there is none left and the principal
    /// uses most of it.
    pub(crate) fn reserve(self: &Arc<Self>, bytes: usize) -> Result<ReservedMemory, Error> {
        let held = *locked(&self.held);
        let more = self.counted(held + bytes) - self.counted(held);
        if more > 0 && !locked(&self.call_limits.memory).has_room(&self.principal, more) {
            METRICS.refused_by_principal_limit.inc();
            return Err(Error::TooManyCalls);
        }
        Ok(self.charge(bytes))
    }

    /// Counts memory that is in use already, until the result is dropped.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> ReservedMemory {
        self.count(bytes);
        ReservedMemory { slot: self.clone(), bytes }
    }

    fn count(&self, bytes: usize) {
        let mut held = locked(&self.held);
        let more = self.counted(*held + bytes) - self.counted(*held);
        if more > 0 {
            locked(&self.call_limits.memory).add(&self.principal, &self.connection, more);
        }
        *held += bytes;
    }

    fn uncount(&self, bytes: usize) {
        let mut held = locked(&self.held);
        let less = self.counted(*held) - self.counted(*held - bytes);
        if less > 0 {
            locked(&self.call_limits.memory).remove(&self.principal, &self.connection, less);
        }
        *held -= bytes;
    }

    /// Marks the response as complete. From now on, the client must read it in time.
    pub(crate) fn complete(&self) {
        self.unread.get_or_init(|| self.call_limits.unread.add(&self.connection));
    }

    /// Frees the slot before the response has been sent.
    pub(crate) fn release(&self) {
        let Some(principal) = &self.principal else { return };
        if self.released.swap(true, Ordering::Relaxed) {
            return;
        }
        let mut taken = locked(&self.call_limits.taken);
        taken.all -= 1;
        if let Some(own) = taken.by_principal.get_mut(principal) {
            *own -= 1;
            if *own == 0 {
                taken.by_principal.remove(principal);
            }
        }
    }

    /// The part of the call's memory that counts.
    fn counted(&self, bytes: usize) -> usize {
        match self.principal {
            Some(_) => bytes.saturating_sub(CALL_BYTES),
            // The number of these calls has no limit.
            None => bytes,
        }
    }
}

impl Drop for CallSlot {
    fn drop(&mut self) {
        self.release();
        let held = *locked(&self.held);
        self.uncount(held);
    }
}

/// The largest number of calls that have arrived together on a connection. Their memory counts as
/// that of clients without a credential, since nobody has checked one yet.
#[derive(Debug)]
pub(crate) struct Burst {
    memory: Arc<Mutex<Memory>>,
    connection: Arc<ConnectionHandle>,
    largest: usize,
}

impl Burst {
    /// Counts the memory of calls that have just arrived.
    pub(crate) fn note(&mut self, arrived: usize) {
        if arrived > self.largest {
            let more = (arrived - self.largest) * ARRIVED_BYTES;
            locked(&self.memory).add(&None, &self.connection, more);
            self.largest = arrived;
        }
    }
}

impl Drop for Burst {
    fn drop(&mut self) {
        let bytes = (self.largest - SMALL_BURST) * ARRIVED_BYTES;
        locked(&self.memory).remove(&None, &self.connection, bytes);
    }
}

/// Reserved memory of a call.
#[derive(Debug)]
pub(crate) struct ReservedMemory {
    slot: Arc<CallSlot>,
    bytes: usize,
}

impl ReservedMemory {
    /// Takes more memory, as [`CallSlot::reserve`] does.
    pub(crate) fn add(&mut self, bytes: usize) -> Result<(), Error> {
        let mut more = self.slot.reserve(bytes)?;
        self.bytes += mem::take(&mut more.bytes);
        Ok(())
    }
}

impl Drop for ReservedMemory {
    fn drop(&mut self) {
        self.slot.uncount(self.bytes);
    }
}

#[cfg(test)]
impl CallSlot {
    /// A slot for tests.
    pub(crate) fn example() -> Arc<Self> {
        let slot = super::connections::Connections::new(1).slot().expect("room");
        tests::call_limits()
            .take(&approval_core::test_util::example_principal("alice"), slot.connection())
            .expect("a slot")
    }
}

#[cfg(test)]
mod tests {
    use approval_core::test_util::example_principal;

    use super::*;
    use crate::transport::connections::{ConnectionSlot, Connections};

    pub(crate) fn call_limits() -> CallLimits {
        CallLimits::new(Limits {
            connections: 1,
            calls: 3,
            calls_per_principal: 2,
            memory: 1_000,
            unread: Duration::from_secs(60),
            silent: Duration::from_secs(30),
        })
    }

    fn slot() -> ConnectionSlot {
        Connections::new(1).slot().expect("room")
    }

    #[test]
    fn calls_are_counted_in_all_and_for_each_principal() {
        let (call_limits, slot) = (call_limits(), slot());
        let [alice, bob] = ["alice", "bob"].map(example_principal);
        let take = |principal| call_limits.take(principal, slot.connection());
        let first = take(&alice).expect("a slot");
        let _second = take(&alice).expect("a slot");
        assert_eq!(take(&alice).err(), Some(Error::TooManyCalls));
        let _third = take(&bob).expect("a slot");
        assert_eq!(take(&bob).err(), Some(Error::Overloaded));
        drop(first);
        drop(take(&example_principal("carol")).expect("a slot"));
        assert_eq!(locked(&call_limits.taken).all, 2);
    }

    #[test]
    fn each_principal_leaves_as_many_slots_as_it_uses() {
        let limits = Limits { calls: 16, calls_per_principal: 16, ..call_limits().limits };
        let (call_limits, slot) = (CallLimits::new(limits), slot());
        let mut calls = Vec::new();
        for (subject, most) in [("alice", 8), ("bob", 4), ("carol", 2), ("dave", 1), ("eve", 1)] {
            let principal = example_principal(subject);
            let take = || call_limits.take(&principal, slot.connection());
            calls.extend((0..most).map(|_| take().expect("a slot")));
            assert_eq!(take().err(), Some(Error::Overloaded), "{subject}");
        }
        assert_eq!(calls.len(), 16);
    }

    #[test]
    fn a_call_has_some_memory_and_shares_the_rest() {
        let (call_limits, slot) = (call_limits(), slot());
        let slot =
            call_limits.take(&example_principal("alice"), slot.connection()).expect("a slot");
        let own = slot.reserve(CALL_BYTES).expect("each call may");
        let shared = slot.reserve(1_000).expect("room");
        assert_eq!(slot.reserve(1).err(), Some(Error::TooManyCalls));
        drop(own);
        let _own = slot.reserve(CALL_BYTES).expect("there is room again");
        drop(shared);
        let _other = slot.reserve(1_000).expect("there is room again");
    }

    #[test]
    fn nothing_is_left_of_calls_that_have_ended() {
        let (call_limits, slot) = (call_limits(), slot());
        let slot =
            call_limits.take(&example_principal("alice"), slot.connection()).expect("a slot");
        let _ = slot.charge(CALL_BYTES * 2);
        drop(slot);
        assert!(locked(&call_limits.taken).by_principal.is_empty());
        assert!(locked(&call_limits.memory).has_room(&None, 1_000));
    }
}
