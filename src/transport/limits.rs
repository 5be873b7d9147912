//! Limits the calls in progress.

use std::{
    mem,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use approval_api::names::{Namespace, Principal};
use approval_core::error::Error;
use approval_runtime::{
    connections::{BusyGuard, ConnectionHandle},
    telemetry::metrics::METRICS,
};
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use super::{
    memory::{Holder, MemoryBudget},
    quota::{Quota, StreamConnections},
    unauthenticated_quota::{UnauthenticatedKind, UnauthenticatedQuota},
    wait_quota::{QueuedRead, WaitQuota, WaitSlot},
    write_timeout::{self, UnreadTracker},
};

/// Memory that each call of a principal may use before it is counted.
const UNCOUNTED_BYTES_PER_CALL: usize = 16 * 1024;

/// The memory of a queued call. HTTP/2 reads all calls that have arrived before the first one
/// starts, and keeps that much memory until the connection closes. We measured 850 bytes per call.
const BYTES_PER_QUEUED_CALL: usize = 1024;

/// Calls that can arrive together before their memory counts.
const UNCOUNTED_BURST_CALLS: usize = 64;

/// The limits of one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of connections.
    pub connections: usize,
    /// The maximum number of calls, including those that wait for a decision. It never exceeds the
    /// connection limit, so that no principal can keep all connections busy.
    pub calls: usize,
    /// The maximum number of calls of one principal.
    pub calls_per_principal: usize,
    /// The maximum number of `WatchApprovals` streams. They do not count as calls.
    pub streams: usize,
    /// The maximum number of streams of one principal.
    pub streams_per_principal: usize,
    /// The maximum memory for requests and unread responses, in bytes. Streams get half as much
    /// again for their unread messages. 16 KiB for each call or stream are not counted.
    pub memory: usize,
    /// The maximum time for a client to read a response, or a message of a stream.
    pub write_timeout: Duration,
    /// The idle time before a client is pinged. It has two thirds of this time to respond.
    pub ping_interval: Duration,
}

/// The slots for calls. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct CallLimits {
    calls: Arc<Pool>,
    streams: Arc<Pool>,
    stream_connections: Arc<Mutex<StreamConnections>>,
    waits: Arc<WaitQuota>,
    unauthenticated: Arc<UnauthenticatedQuota>,
    unread: UnreadTracker,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    Unary,
    Stream,
}

/// The room for one kind of call. Streams have their own, so that they cannot block a decision.
#[derive(Debug)]
struct Pool {
    slots: Mutex<Quota>,
    memory: Mutex<MemoryBudget>,
}

impl Pool {
    fn new(slots: Quota, bytes: usize) -> Arc<Self> {
        Arc::new(Self { slots: Mutex::new(slots), memory: Mutex::new(MemoryBudget::new(bytes)) })
    }
}

impl CallLimits {
    pub(crate) fn new(limits: Limits) -> Self {
        let calls = Quota::new(limits.calls, limits.calls_per_principal);
        let streams = Quota::new(limits.streams, limits.streams_per_principal);
        Self {
            calls: Pool::new(calls, limits.memory),
            streams: Pool::new(streams, limits.memory / 2),
            stream_connections: Arc::new(Mutex::new(StreamConnections::new(limits.connections))),
            waits: WaitQuota::new(limits.calls, limits.calls_per_principal),
            unauthenticated: Arc::new(UnauthenticatedQuota::new(limits.connections)),
            unread: UnreadTracker::new(limits.write_timeout),
        }
    }

    /// Returns a slot for a principal's new call.
    pub(crate) fn take(
        &self,
        kind: CallKind,
        principal: &Principal,
        connection: &Arc<ConnectionHandle>,
    ) -> Result<Arc<CallSlot>, Error> {
        let slots = &self.pool(kind).slots;
        slots.lock().take(principal)?;
        if kind == CallKind::Stream {
            let added = self.stream_connections.lock().add_stream(principal, connection);
            added.inspect_err(|_| slots.lock().release(principal))?;
        }
        let busy = Some(connection.busy());
        Ok(Arc::new(self.slot(kind, Some(principal.clone()), connection, busy, None)))
    }

    /// Returns a slot outside the limits on calls. It counts memory, but does not protect its
    /// connection from eviction, because such calls could otherwise occupy all connections.
    pub(super) fn take_unlimited(
        &self,
        principal: Option<&Principal>,
        connection: &Arc<ConnectionHandle>,
    ) -> Arc<CallSlot> {
        let slot = self.slot(CallKind::Unary, principal.cloned(), connection, None, None);
        slot.released.store(true, Ordering::Relaxed);
        Arc::new(slot)
    }

    fn pool(&self, kind: CallKind) -> &Pool {
        match kind {
            CallKind::Unary => &self.calls,
            CallKind::Stream => &self.streams,
        }
    }

    /// Returns a slot for a call without a credential, and counts its memory until it ends. Fails
    /// with [`Error::Overloaded`] if there are too many of its kind, or no memory is left.
    pub(super) fn take_unauthenticated(
        &self,
        kind: UnauthenticatedKind,
        connection: &Arc<ConnectionHandle>,
    ) -> Result<Arc<CallSlot>, Error> {
        let permit = self.unauthenticated.take(kind)?;
        let is_health_check = kind == UnauthenticatedKind::HealthCheck;
        if !is_health_check && !self.calls.memory.lock().has_room(&None, kind.bytes()) {
            return Err(Error::Overloaded);
        }

        let mut slot = self.slot(CallKind::Unary, None, connection, None, permit);
        slot.holder.is_unlimited = is_health_check;
        slot.count(kind.bytes());
        Ok(Arc::new(slot))
    }

    fn slot(
        &self,
        kind: CallKind,
        principal: Option<Principal>,
        connection: &Arc<ConnectionHandle>,
        busy: Option<BusyGuard>,
        unauthenticated: Option<OwnedSemaphorePermit>,
    ) -> CallSlot {
        CallSlot {
            call_limits: self.clone(),
            kind,
            principal,
            namespace: OnceLock::new(),
            holder: Holder::new(connection, write_timeout::current_task()),
            released: AtomicBool::new(false),
            held: Mutex::default(),
            unread: OnceLock::new(),
            _busy: busy,
            _unauthenticated: unauthenticated,
        }
    }

    /// The memory for calls that arrive together on a connection.
    pub(crate) fn burst(&self, connection: &Arc<ConnectionHandle>) -> Burst {
        Burst {
            calls: self.calls.clone(),
            holder: Holder::new(connection, None),
            largest: UNCOUNTED_BURST_CALLS,
        }
    }

    pub(crate) fn unread(&self) -> &UnreadTracker {
        &self.unread
    }
}

/// The slot of a call. It becomes free when both the work and the response have finished.
#[derive(Debug)]
pub struct CallSlot {
    call_limits: CallLimits,
    kind: CallKind,
    /// `None` for a call without a credential.
    principal: Option<Principal>,
    /// The namespace of the call's request, once a handler has read it.
    pub(crate) namespace: OnceLock<Namespace>,
    holder: Holder,
    released: AtomicBool,
    /// Memory, in bytes.
    held: Mutex<usize>,
    unread: OnceLock<write_timeout::UnreadResponse>,
    _busy: Option<BusyGuard>,
    _unauthenticated: Option<OwnedSemaphorePermit>,
}

impl CallSlot {
    /// Reserves memory until the result is dropped. Fails if there is none left and the principal
    /// uses most of it.
    pub(crate) fn reserve(self: &Arc<Self>, bytes: usize) -> Result<ReservedMemory, Error> {
        let held = *self.held.lock();
        let more = self.counted(held + bytes) - self.counted(held);
        if more > 0 && !self.pool().memory.lock().has_room(&self.principal, more) {
            METRICS.refused_by_principal_limit.inc();
            return Err(Error::TooManyCalls);
        }
        Ok(self.charge(bytes))
    }

    /// Reserves memory for a stream's filter, and [checks](Self::check_filter) it.
    pub(crate) fn reserve_filter(self: &Arc<Self>, bytes: usize) -> Result<ReservedMemory, Error> {
        let reserved = self.reserve(bytes)?;
        self.check_filter(bytes)?;
        Ok(reserved)
    }

    /// Fails if a filter whose memory is reserved has taken its principal past half of the budget.
    /// A filter stays as long as its stream, so the other half is kept for messages. A small filter
    /// never fails.
    pub(super) fn check_filter(&self, bytes: usize) -> Result<(), Error> {
        if self.counted(bytes) > 0
            && self.pool().memory.lock().holds_more_than_half(&self.principal)
        {
            METRICS.refused_by_principal_limit.inc();
            return Err(Error::TooManyCalls);
        }
        Ok(())
    }

    /// Counts memory that is in use already, until the result is dropped.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> ReservedMemory {
        self.count(bytes);
        ReservedMemory { slot: self.clone(), bytes }
    }

    fn count(&self, bytes: usize) {
        let mut held = self.held.lock();
        let more = self.counted(*held + bytes) - self.counted(*held);
        if more > 0 {
            self.pool().memory.lock().add(&self.principal, &self.holder, more);
        }
        *held += bytes;
    }

    fn uncount(&self, bytes: usize) {
        let mut held = self.held.lock();
        let less = self.counted(*held) - self.counted(*held - bytes);
        if less > 0 {
            self.pool().memory.lock().remove(&self.principal, &self.holder, less);
        }
        *held -= bytes;
    }

    /// Lets the call wait for a decision. `None` if too many calls are waiting.
    pub(crate) fn begin_wait(&self, namespace: &Namespace) -> Option<WaitSlot> {
        self.call_limits.waits.take(self.principal.as_ref()?, namespace)
    }

    /// Lets a read wait for its turn. Fails if the principal would have too few calls left.
    pub(super) fn queue_read(&self, principal: &Principal) -> Result<QueuedRead, Error> {
        let calls = self.pool().slots.lock().limit_of(principal);
        self.call_limits.waits.queue_read(principal, calls).ok_or_else(|| {
            METRICS.refused_by_principal_limit.inc();
            Error::TooManyCalls
        })
    }

    /// Marks the response as complete. From now on, the client must read it in time.
    pub fn complete(&self) {
        let Holder { connection, task, .. } = &self.holder;
        self.unread.get_or_init(|| self.call_limits.unread.add(connection, task.clone()));
    }

    /// Whether the server may have to reset this call to free a response of this many bytes. A
    /// smaller response is within any real client's flow control window, and should be sent in the
    /// same packet as its trailers.
    pub(super) fn must_stay_resettable(&self, response_bytes: usize) -> bool {
        self.holder.task.is_some() && self.counted(response_bytes) > 0
    }

    /// Frees the slot before the response has been sent.
    pub(crate) fn release(&self) {
        let Some(principal) = &self.principal else { return };
        if !self.released.swap(true, Ordering::Relaxed) {
            self.pool().slots.lock().release(principal);
        }
    }

    fn pool(&self) -> &Pool {
        self.call_limits.pool(self.kind)
    }

    /// The part of the call's memory that counts.
    fn counted(&self, bytes: usize) -> usize {
        match self.principal {
            Some(_) => bytes.saturating_sub(UNCOUNTED_BYTES_PER_CALL),
            // Only their memory limits the number of health checks and pages.
            None => bytes,
        }
    }
}

impl Drop for CallSlot {
    fn drop(&mut self) {
        self.release();
        if self.kind == CallKind::Stream {
            self.call_limits.stream_connections.lock().remove_stream(&self.holder.connection);
        }
        let held = *self.held.lock();
        self.uncount(held);
    }
}

/// The largest number of calls that have arrived together on a connection. Their memory counts as
/// that of clients without a credential, because no credential has been checked yet.
#[derive(Debug)]
pub(crate) struct Burst {
    calls: Arc<Pool>,
    holder: Holder,
    largest: usize,
}

impl Burst {
    /// Counts the memory of calls that have just arrived.
    pub(crate) fn record(&mut self, arrived: usize) {
        if arrived > self.largest {
            let more = (arrived - self.largest) * BYTES_PER_QUEUED_CALL;
            self.calls.memory.lock().add(&None, &self.holder, more);
            self.largest = arrived;
        }
    }
}

impl Drop for Burst {
    fn drop(&mut self) {
        let bytes = (self.largest - UNCOUNTED_BURST_CALLS) * BYTES_PER_QUEUED_CALL;
        self.calls.memory.lock().remove(&None, &self.holder, bytes);
    }
}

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
    pub(crate) fn example() -> Arc<Self> {
        let slot = approval_runtime::connections::Connections::new(1).slot().expect("room");
        tests::call_limits()
            .take(
                CallKind::Unary,
                &approval_core::test_util::example_principal("alice"),
                slot.connection(),
            )
            .expect("a slot")
    }
}

#[cfg(test)]
pub(super) mod tests {
    use approval_core::test_util::example_principal;
    use approval_runtime::connections::{ConnectionSlot, Connections};

    use super::*;

    const LIMITS: Limits = Limits {
        connections: 1,
        calls: 3,
        calls_per_principal: 2,
        streams: 2,
        streams_per_principal: 1,
        memory: 1_000,
        write_timeout: Duration::from_secs(60),
        ping_interval: Duration::from_secs(30),
    };

    pub(crate) fn call_limits() -> CallLimits {
        CallLimits::new(LIMITS)
    }

    fn slot() -> ConnectionSlot {
        Connections::new(1).slot().expect("room")
    }

    #[test]
    fn calls_are_limited_in_total_and_per_principal() {
        let call_limits = call_limits();
        let slot = slot();
        let [alice, bob] = ["alice", "bob"].map(example_principal);
        let take = |principal| call_limits.take(CallKind::Unary, principal, slot.connection());
        let first = take(&alice).expect("a slot");
        let _second = take(&alice).expect("a slot");
        assert_eq!(take(&alice).err(), Some(Error::TooManyCalls));
        let _third = take(&bob).expect("a slot");
        assert_eq!(take(&bob).err(), Some(Error::Overloaded));
        drop(first);
        drop(take(&example_principal("carol")).expect("a slot"));
    }

    #[test]
    fn each_principal_leaves_as_many_slots_as_it_uses() {
        let limits = Limits { calls: 16, calls_per_principal: 16, ..LIMITS };
        let call_limits = CallLimits::new(limits);
        let slot = slot();
        let mut calls = Vec::new();
        for (subject, most) in [("alice", 8), ("bob", 4), ("carol", 2), ("dave", 1), ("eve", 1)] {
            let principal = example_principal(subject);
            let take = || call_limits.take(CallKind::Unary, &principal, slot.connection());
            calls.extend((0..most).map(|_| take().expect("a slot")));
            assert_eq!(take().err(), Some(Error::Overloaded), "{subject}");
        }
        assert_eq!(calls.len(), 16);
    }

    #[test]
    fn memory_beyond_the_per_call_allowance_is_shared() {
        let call_limits = call_limits();
        let slot = slot();
        let slot = call_limits
            .take(CallKind::Unary, &example_principal("alice"), slot.connection())
            .expect("a slot");
        let own = slot.reserve(UNCOUNTED_BYTES_PER_CALL).expect("each call may");
        let shared = slot.reserve(1_000).expect("room");
        assert_eq!(slot.reserve(1).err(), Some(Error::TooManyCalls));
        drop(own);
        let _own = slot.reserve(UNCOUNTED_BYTES_PER_CALL).expect("there is room again");
        drop(shared);
        let _other = slot.reserve(1_000).expect("there is room again");
    }

    #[test]
    fn unread_streams_leave_the_memory_of_calls_alone() {
        let call_limits = call_limits();
        let slot = slot();
        let take = |kind| call_limits.take(kind, &example_principal("alice"), slot.connection());
        let stream = take(CallKind::Stream).unwrap();
        let _unread = stream.reserve(UNCOUNTED_BYTES_PER_CALL + 500).unwrap();
        assert_eq!(stream.reserve(1).err(), Some(Error::TooManyCalls));
        take(CallKind::Unary).unwrap().reserve(UNCOUNTED_BYTES_PER_CALL + 1_000).unwrap();
    }

    #[test]
    fn finished_calls_release_their_memory() {
        let call_limits = call_limits();
        let slot = slot();
        let slot = call_limits
            .take(CallKind::Unary, &example_principal("alice"), slot.connection())
            .expect("a slot");
        let _ = slot.charge(UNCOUNTED_BYTES_PER_CALL * 2);
        drop(slot);
        assert!(call_limits.calls.memory.lock().has_room(&None, 1_000));
    }
}
