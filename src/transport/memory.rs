//! Memory that clients occupy with requests, unread responses and subscriptions.
//!
//! When it is used up, the server penalises the principal that holds the most. It refuses that
//! principal's requests, and resets its calls if others need the memory. Their connection stays
//! open, because it may be a load balancer's, which carries everybody's calls.

use std::{
    cmp::Reverse,
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use approval_api::names::Principal;
use approval_runtime::connections::ConnectionHandle;
use futures_util::future::AbortHandle;
use parking_lot::Mutex;

/// The memory of a queued call. HTTP/2 reads all calls that have arrived before the first one
/// starts, and keeps that much memory until the connection closes. We measured 850 bytes per call.
const BYTES_PER_QUEUED_CALL: usize = 1024;

/// Calls that can arrive together before their memory counts.
const UNCOUNTED_BURST_CALLS: usize = 64;

/// The memory of each principal's calls, in bytes.
#[derive(Debug)]
pub(crate) struct MemoryBudget {
    limit: usize,
    /// Without the memory of evicted holders, which is about to be freed.
    active: usize,
    by_principal: HashMap<Option<Principal>, PrincipalUsage>,
}

/// The memory of one principal. Clients without a credential share one entry.
#[derive(Debug, Default)]
struct PrincipalUsage {
    held: usize,
    /// The part of `held` that evicted holders have not freed yet. A client that doesn't read its
    /// socket can delay that, so this part still counts against its own principal.
    evicted: usize,
    /// By the holder's id.
    holdings: HashMap<u64, Holding>,
}

#[derive(Debug)]
struct Holding {
    holder: Holder,
    bytes: usize,
    is_evicted: bool,
}

/// A call or a connection that holds memory, and the means to end it.
#[derive(Clone, Debug)]
pub(super) struct Holder {
    id: u64,
    pub(super) connection: Arc<ConnectionHandle>,
    /// Resets an HTTP/2 call. Without it, only closing the connection frees the memory.
    pub(super) task: Option<AbortHandle>,
    /// Whether only their memory limits the number of such calls.
    pub(super) is_unlimited: bool,
}

impl Holder {
    pub(super) fn new(connection: &Arc<ConnectionHandle>, task: Option<AbortHandle>) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        Self { id, connection: connection.clone(), task, is_unlimited: false }
    }

    /// The task that an eviction aborts. `None` if it closes the connection.
    ///
    /// A client that doesn't read its socket can delay a reset, and unlimited calls would pile up
    /// meanwhile. So their connection is closed instead, unless others may share it.
    fn task_to_abort(&self) -> Option<&AbortHandle> {
        self.task.as_ref().filter(|_| !self.is_unlimited || self.connection.is_authenticated())
    }

    /// Whether evicting it closes a connection that callers with a credential use.
    fn eviction_affects_others(&self) -> bool {
        self.task.is_none() && self.connection.is_authenticated()
    }
}

impl PrincipalUsage {
    fn active(&self) -> usize {
        self.held - self.evicted
    }
}

impl MemoryBudget {
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit, active: 0, by_principal: HashMap::new() }
    }

    /// Whether a principal may use more memory. If others use more, their calls are evicted first.
    pub(crate) fn has_room(&mut self, principal: &Option<Principal>, bytes: usize) -> bool {
        let usage = self.by_principal.get(principal);
        let own = usage.map_or(0, |usage| usage.held);
        let own_evicted = usage.map_or(0, |usage| usage.evicted);

        while self.active + own_evicted + bytes > self.limit {
            if self.by_principal.values().all(|usage| usage.active() <= own + bytes) {
                return false;
            }
            self.evict_largest();
        }
        true
    }

    pub(super) fn held_by(&self, principal: &Option<Principal>) -> usize {
        self.by_principal.get(principal).map_or(0, |usage| usage.held)
    }

    /// Counts memory that is in use already. The largest user is evicted, even if it is the same
    /// principal.
    pub(super) fn add(&mut self, principal: &Option<Principal>, holder: &Holder, bytes: usize) {
        while self.active > 0 && self.active + bytes > self.limit {
            self.evict_largest();
        }

        let usage = self.by_principal.entry(principal.clone()).or_default();
        let holding = usage.holdings.entry(holder.id).or_insert_with(|| Holding {
            holder: holder.clone(),
            bytes: 0,
            is_evicted: false,
        });
        holding.bytes += bytes;
        usage.held += bytes;
        if holding.is_evicted {
            usage.evicted += bytes;
        } else {
            self.active += bytes;
        }
    }

    /// Frees memory that [`Self::add`] has counted.
    pub(super) fn remove(&mut self, principal: &Option<Principal>, holder: &Holder, bytes: usize) {
        let Some(usage) = self.by_principal.get_mut(principal) else { return };
        let Some(holding) = usage.holdings.get_mut(&holder.id) else { return };

        holding.bytes -= bytes;
        usage.held -= bytes;
        if holding.is_evicted {
            usage.evicted -= bytes;
        } else {
            self.active -= bytes;
        }

        if holding.bytes == 0 {
            usage.holdings.remove(&holder.id);
        }
        if usage.held == 0 {
            self.by_principal.remove(principal);
        }
    }

    /// Evicts one holder of the principal that uses most memory: the largest, and of equal ones the
    /// oldest. A connection that others may share comes last.
    fn evict_largest(&mut self) {
        let largest = self.by_principal.iter_mut().max_by_key(|(_, usage)| usage.active());
        let Some((principal, usage)) = largest else { return };
        let candidates = usage.holdings.values_mut().filter(|holding| !holding.is_evicted);
        let victim = candidates.max_by_key(|Holding { holder, bytes, .. }| {
            (!holder.eviction_affects_others(), *bytes, Reverse(holder.id))
        });
        let Some(Holding { holder, bytes, is_evicted }) = victim else { return };

        *is_evicted = true;
        usage.evicted += *bytes;
        self.active -= *bytes;

        let principal = principal.as_ref().map(tracing::field::display);
        if let Some(task) = holder.task_to_abort() {
            tracing::info!(principal, bytes, "reset a call to free its memory");
            task.abort();
        } else if !holder.connection.closing().is_cancelled() {
            tracing::info!(principal, bytes, "closed a connection to free its memory");
            holder.connection.close();
        }
    }
}

/// The largest number of calls that have arrived together on a connection. Their memory counts as
/// that of clients without a credential, because no credential has been checked yet.
#[derive(Debug)]
pub(super) struct Burst {
    memory: Arc<Mutex<MemoryBudget>>,
    holder: Holder,
    largest: usize,
}

impl Burst {
    pub(super) fn new(
        memory: Arc<Mutex<MemoryBudget>>,
        connection: &Arc<ConnectionHandle>,
    ) -> Self {
        Self { memory, holder: Holder::new(connection, None), largest: UNCOUNTED_BURST_CALLS }
    }

    /// Counts the memory of calls that have just arrived.
    pub(super) fn record(&mut self, arrived: usize) {
        if arrived > self.largest {
            let more = (arrived - self.largest) * BYTES_PER_QUEUED_CALL;
            self.memory.lock().add(&None, &self.holder, more);
            self.largest = arrived;
        }
    }
}

impl Drop for Burst {
    fn drop(&mut self) {
        let bytes = (self.largest - UNCOUNTED_BURST_CALLS) * BYTES_PER_QUEUED_CALL;
        self.memory.lock().remove(&None, &self.holder, bytes);
    }
}

#[cfg(test)]
mod tests {
    use approval_core::test_util::example_principal;
    use approval_runtime::connections::{ConnectionSlot, Connections};

    use super::*;

    const UNAUTHENTICATED: Option<Principal> = None;

    fn principal(name: &str) -> Option<Principal> {
        Some(example_principal(name))
    }

    fn anonymous_connection() -> ConnectionSlot {
        Connections::new(1).slot().unwrap()
    }

    fn authenticated_connection() -> ConnectionSlot {
        let slot = anonymous_connection();
        drop(slot.connection().busy());
        slot
    }

    fn http2_call(slot: &ConnectionSlot) -> Holder {
        Holder::new(slot.connection(), Some(AbortHandle::new_pair().0))
    }

    fn is_reset(call: &Holder) -> bool {
        call.task.as_ref().unwrap().is_aborted()
    }

    fn is_closed(slot: &ConnectionSlot) -> bool {
        slot.connection().closing().is_cancelled()
    }

    #[test]
    fn largest_user_is_refused() {
        let balancer = authenticated_connection();
        let call = http2_call(&balancer);
        let mut memory = MemoryBudget::new(100);
        memory.add(&principal("alice"), &call, 90);

        assert!(memory.has_room(&principal("alice"), 10));
        assert!(!memory.has_room(&principal("alice"), 11));
        assert!(!is_reset(&call));
    }

    #[test]
    fn largest_users_largest_call_is_reset_for_others() {
        let balancer = authenticated_connection();
        let small = http2_call(&balancer);
        let large = http2_call(&balancer);
        let mut memory = MemoryBudget::new(100);
        memory.add(&principal("alice"), &small, 40);
        memory.add(&principal("alice"), &large, 50);

        assert!(memory.has_room(&principal("bob"), 20));

        assert!(is_reset(&large));
        assert!(!is_reset(&small));
        assert!(!is_closed(&balancer));
    }

    #[test]
    fn evicted_memory_counts_against_its_principal_until_it_is_freed() {
        let balancer = authenticated_connection();
        let stuck = http2_call(&balancer);
        let mut memory = MemoryBudget::new(100);
        memory.add(&principal("alice"), &stuck, 90);
        assert!(memory.has_room(&principal("bob"), 20));

        assert!(!memory.has_room(&principal("alice"), 20));

        memory.remove(&principal("alice"), &stuck, 90);
        assert!(memory.has_room(&principal("alice"), 20));
    }

    #[test]
    fn http1_call_is_evicted_with_its_connection() {
        let connection = authenticated_connection();
        let mut memory = MemoryBudget::new(100);
        memory.add(&principal("alice"), &Holder::new(connection.connection(), None), 90);

        assert!(memory.has_room(&principal("bob"), 20));

        assert!(is_closed(&connection));
    }

    #[test]
    fn balancers_own_memory_is_evicted_last() {
        let balancer = authenticated_connection();
        let stranger = anonymous_connection();
        let health_watch = http2_call(&balancer);
        let mut memory = MemoryBudget::new(100);
        memory.add(&UNAUTHENTICATED, &Holder::new(balancer.connection(), None), 60);
        memory.add(&UNAUTHENTICATED, &Holder::new(stranger.connection(), None), 30);
        memory.add(&UNAUTHENTICATED, &health_watch, 10);

        assert!(memory.has_room(&principal("alice"), 35));

        assert!(is_closed(&stranger));
        assert!(is_reset(&health_watch));
        assert!(!is_closed(&balancer));
    }

    #[test]
    fn memory_in_use_is_counted_even_over_the_limit() {
        let alice = principal("alice");
        let balancer = authenticated_connection();
        let first = http2_call(&balancer);
        let second = http2_call(&balancer);
        let mut memory = MemoryBudget::new(100);
        memory.add(&alice, &first, 90);

        memory.add(&alice, &second, 200);

        assert!(is_reset(&first));
        assert!(!is_reset(&second));
        assert_eq!(memory.active, 200);

        memory.remove(&alice, &first, 90);
        memory.remove(&alice, &second, 200);
        assert_eq!(memory.active, 0);
        assert!(memory.by_principal.is_empty());
    }
}
