//! What a call holds until it ends: its permits and its memory.

use std::{
    mem,
    sync::{Arc, OnceLock},
};

use approval_api::names::{Namespace, Principal};
use approval_core::error::Error;
use approval_limits::{Limit, LimitExceeded, Limiter, Permit};
use approval_runtime::connections::{BusyGuard, ConnectionHandle};
use parking_lot::Mutex;

use super::{
    memory::{Holder, MemoryBudget},
    wait_quota::{WaitQuota, WaitSlot},
    write_timeout::{self, UnreadResponse, UnreadTracker},
};

/// Memory that each call of a principal may use before it is counted.
const UNCOUNTED_BYTES_PER_CALL: usize = 16 * 1024;

/// What the slots of one kind share: those of calls, of streams or of pages.
#[derive(Debug)]
pub(super) struct Pool {
    pub(super) limiter: Limiter,
    memory_limit: Limit,
    pub(super) memory: Arc<Mutex<MemoryBudget>>,
    pub(super) unread: UnreadTracker,
    waits: WaitQuota,
}

impl Pool {
    pub(super) fn new(limiter: &Limiter, memory_limit: Limit, unread: UnreadTracker) -> Arc<Self> {
        let budget = MemoryBudget::new(memory_limit.size(limiter.capacity()).total);
        let memory = Arc::new(Mutex::new(budget));
        let waits = WaitQuota::new(limiter);
        Arc::new(Self { limiter: limiter.clone(), memory_limit, memory, unread, waits })
    }

    /// Only a slot with a principal and a permit protects its connection from eviction, because
    /// other calls could occupy all connections.
    pub(super) fn slot(
        self: &Arc<Self>,
        principal: Option<&Principal>,
        permit: Option<Permit>,
        connection: &Arc<ConnectionHandle>,
    ) -> CallSlot {
        CallSlot {
            _busy: (principal.is_some() && permit.is_some()).then(|| connection.busy()),
            pool: self.clone(),
            principal: principal.cloned(),
            permit: Mutex::new(permit),
            stream_connection: OnceLock::new(),
            namespace: OnceLock::new(),
            holder: Holder::new(connection, write_timeout::current_task()),
            held: Mutex::default(),
            unread: OnceLock::new(),
        }
    }
}

/// The slot of a call. It becomes free when both the work and the response have finished.
#[derive(Debug)]
pub struct CallSlot {
    pub(super) pool: Arc<Pool>,
    /// `None` for a call without a credential.
    pub(super) principal: Option<Principal>,
    permit: Mutex<Option<Permit>>,
    /// The permit that the streams on one connection share.
    pub(super) stream_connection: OnceLock<Arc<Permit>>,
    /// The namespace of the call's request, once a handler has read it.
    pub(crate) namespace: OnceLock<Namespace>,
    pub(super) holder: Holder,
    /// Memory, in bytes.
    held: Mutex<usize>,
    unread: OnceLock<UnreadResponse>,
    _busy: Option<BusyGuard>,
}

impl CallSlot {
    /// Reserves memory until the result is dropped. Fails if there is none left and the principal
    /// uses most of it.
    pub(crate) fn reserve(self: &Arc<Self>, bytes: usize) -> Result<ReservedMemory, Error> {
        let held = *self.held.lock();
        let more = self.counted(held + bytes) - self.counted(held);
        if more > 0 && !self.pool.memory.lock().has_room(&self.principal, more) {
            return Err(
                LimitExceeded::Principal(self.pool.memory_limit).report(self.principal.as_ref())
            );
        }
        Ok(self.charge(bytes))
    }

    /// Reserves memory for a stream's filter, and [checks](Self::check_filter) it.
    pub(crate) fn reserve_filter(self: &Arc<Self>, bytes: usize) -> Result<ReservedMemory, Error> {
        let reserved = self.reserve(bytes)?;
        self.check_filter(bytes)?;
        Ok(reserved)
    }

    /// Fails if a large filter, whose memory is reserved, has taken its principal past its share.
    pub(super) fn check_filter(&self, bytes: usize) -> Result<(), Error> {
        let share = Limit::FilterMemory.size(self.pool.limiter.capacity()).share;
        if self.counted(bytes) > 0 && self.pool.memory.lock().held_by(&self.principal) > share {
            return Err(
                LimitExceeded::Principal(Limit::FilterMemory).report(self.principal.as_ref())
            );
        }
        Ok(())
    }

    /// Counts memory that is in use already, until the result is dropped.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> ReservedMemory {
        self.count(bytes);
        ReservedMemory { slot: self.clone(), bytes }
    }

    pub(super) fn count(&self, bytes: usize) {
        let mut held = self.held.lock();
        let more = self.counted(*held + bytes) - self.counted(*held);
        if more > 0 {
            self.pool.memory.lock().add(&self.principal, &self.holder, more);
        }
        *held += bytes;
    }

    fn uncount(&self, bytes: usize) {
        let mut held = self.held.lock();
        let less = self.counted(*held) - self.counted(*held - bytes);
        if less > 0 {
            self.pool.memory.lock().remove(&self.principal, &self.holder, less);
        }
        *held -= bytes;
    }

    /// Lets the call wait for a decision. `None` if too many calls are waiting.
    pub(crate) fn begin_wait(&self, namespace: &Namespace) -> Option<WaitSlot> {
        self.pool.waits.take(self.principal.as_ref()?, namespace)
    }

    /// Lets a read wait for its turn. Fails if the principal would have too few calls left.
    pub(super) fn queue_read(&self, principal: &Principal) -> Result<Permit, Error> {
        self.pool.waits.queue_read(principal).map_err(|refusal| refusal.report(Some(principal)))
    }

    /// Marks the response as complete. From now on, the client must read it in time.
    pub fn complete(&self) {
        let Holder { connection, task, .. } = &self.holder;
        self.unread.get_or_init(|| self.pool.unread.add(connection, task.clone()));
    }

    /// Whether the server may have to reset this call to free a response of this many bytes. A
    /// smaller response is within any real client's flow control window, and should be sent in the
    /// same packet as its trailers.
    pub(super) fn must_stay_resettable(&self, response_bytes: usize) -> bool {
        self.holder.task.is_some() && self.counted(response_bytes) > 0
    }

    /// Frees the slot before the response has been sent.
    pub(crate) fn release(&self) {
        *self.permit.lock() = None;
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
        let held = *self.held.lock();
        self.uncount(held);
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
mod tests {
    use std::time::Duration;

    use approval_core::test_util::example_principal;
    use approval_limits::Capacity;
    use approval_runtime::connections::Connections;

    use super::*;

    impl CallSlot {
        /// A call of Alice's, on a server with 1,000 bytes of memory.
        pub(crate) fn example() -> Arc<Self> {
            let limiter = Limiter::new(Capacity { memory: 1_000, ..Capacity::default() });
            let unread = UnreadTracker::new(Duration::from_secs(60));
            let pool = Pool::new(&limiter, Limit::Memory, unread);
            let connection = Connections::new(1).slot().unwrap();
            Arc::new(pool.slot(Some(&example_principal("alice")), None, connection.connection()))
        }
    }

    #[test]
    fn memory_beyond_the_per_call_allowance_is_shared() {
        let slot = CallSlot::example();
        let own = slot.reserve(UNCOUNTED_BYTES_PER_CALL).expect("each call may");
        let shared = slot.reserve(1_000).expect("room");
        assert_eq!(slot.reserve(1).err(), Some(Error::TooManyCalls("memory")));
        drop(own);
        let _own = slot.reserve(UNCOUNTED_BYTES_PER_CALL).expect("there is room again");
        drop(shared);
        let _other = slot.reserve(1_000).expect("there is room again");
    }

    #[test]
    fn finished_calls_release_their_memory() {
        let slot = CallSlot::example();
        let pool = slot.pool.clone();
        slot.count(UNCOUNTED_BYTES_PER_CALL * 2);

        drop(slot);

        assert_eq!(pool.memory.lock().held_by(&Some(example_principal("alice"))), 0);
    }
}
