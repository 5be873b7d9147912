//! Limits the calls that hold their slot while they only wait. A call can wait a minute for a
//! decision, so one tenant of a platform could take all calls of the platform's principal. And
//! reads that queue for their turn could crowd out the principal's own calls to the gate.

use std::{collections::HashMap, sync::Arc};

use approval_api::names::{Namespace, Principal};
use approval_runtime::telemetry::metrics::METRICS;
use parking_lot::Mutex;

/// Half of a server's calls may wait for a decision, and half of each principal's. Half of a
/// principal's calls may be queued reads, and three quarters may be of either kind.
#[derive(Debug)]
pub(super) struct WaitQuota {
    server_limit: usize,
    /// The most calls that one principal can have.
    principal_calls: usize,
    usage: Mutex<Usage>,
}

#[derive(Debug, Default)]
struct Usage {
    server: Counts,
    by_principal: HashMap<Principal, Counts>,
    queued_reads: HashMap<Principal, usize>,
}

#[derive(Debug, Default)]
struct Counts {
    total: usize,
    by_namespace: HashMap<Namespace, usize>,
}

impl Counts {
    /// However many slots a namespace takes, it leaves as many for the others.
    fn has_room(&self, namespace: &Namespace, limit: usize) -> bool {
        self.total + self.by_namespace.get(namespace).copied().unwrap_or_default() < limit
    }

    fn add(&mut self, namespace: &Namespace) {
        self.total += 1;
        *self.by_namespace.entry(namespace.clone()).or_default() += 1;
    }

    fn remove(&mut self, namespace: &Namespace) {
        let Some(own) = self.by_namespace.get_mut(namespace) else { return };
        self.total -= 1;
        *own -= 1;
        if *own == 0 {
            self.by_namespace.remove(namespace);
        }
    }
}

/// How many of a principal's `calls` may wait in one way, while `others` wait in the other way.
fn waiting_limit(calls: usize, others: usize) -> usize {
    let both_kinds = calls - calls.div_ceil(4);
    (calls / 2).min(both_kinds.saturating_sub(others))
}

impl WaitQuota {
    pub(super) fn new(calls: usize, calls_per_principal: usize) -> Arc<Self> {
        // No principal gets more than half of the server's calls.
        let principal_calls = calls_per_principal.min(calls.div_ceil(2));
        Arc::new(Self { server_limit: calls / 2, principal_calls, usage: Mutex::default() })
    }

    pub(super) fn take(
        self: &Arc<Self>,
        principal: &Principal,
        namespace: &Namespace,
    ) -> Option<WaitSlot> {
        let mut usage = self.usage.lock();
        let unused = Counts::default();
        let own = usage.by_principal.get(principal).unwrap_or(&unused);
        let reads = usage.queued_reads.get(principal).copied().unwrap_or_default();
        if !own.has_room(namespace, waiting_limit(self.principal_calls, reads))
            || !usage.server.has_room(namespace, self.server_limit)
        {
            return None;
        }
        usage.server.add(namespace);
        usage.by_principal.entry(principal.clone()).or_default().add(namespace);
        METRICS.waiting_calls.inc();
        Some(WaitSlot {
            quota: self.clone(),
            principal: principal.clone(),
            namespace: namespace.clone(),
        })
    }

    /// `calls` is the principal's current limit, which falls while others use much of the server.
    pub(super) fn queue_read(
        self: &Arc<Self>,
        principal: &Principal,
        calls: usize,
    ) -> Option<QueuedRead> {
        let mut usage = self.usage.lock();
        let waits = usage.by_principal.get(principal).map_or(0, |own| own.total);
        let reads = usage.queued_reads.get(principal).copied().unwrap_or_default();
        if reads >= waiting_limit(calls, waits) {
            return None;
        }
        usage.queued_reads.insert(principal.clone(), reads + 1);
        Some(QueuedRead { quota: self.clone(), principal: principal.clone() })
    }
}

/// A permit for one read to wait for a turn. Dropping the permit frees its place in the quota.
#[derive(Debug)]
pub(super) struct QueuedRead {
    quota: Arc<WaitQuota>,
    principal: Principal,
}

impl Drop for QueuedRead {
    fn drop(&mut self) {
        let mut usage = self.quota.usage.lock();
        let Some(reads) = usage.queued_reads.get_mut(&self.principal) else { return };
        *reads -= 1;
        if *reads == 0 {
            usage.queued_reads.remove(&self.principal);
        }
    }
}

/// Lets one call wait, until it is dropped.
#[derive(Debug)]
pub(crate) struct WaitSlot {
    quota: Arc<WaitQuota>,
    principal: Principal,
    namespace: Namespace,
}

impl Drop for WaitSlot {
    fn drop(&mut self) {
        let mut usage = self.quota.usage.lock();
        METRICS.waiting_calls.dec();
        usage.server.remove(&self.namespace);
        let Some(own) = usage.by_principal.get_mut(&self.principal) else { return };
        own.remove(&self.namespace);
        if own.total == 0 {
            usage.by_principal.remove(&self.principal);
        }
    }
}

#[cfg(test)]
mod tests {
    use approval_core::test_util::example_principal;

    use super::*;

    fn take_all(quota: &Arc<WaitQuota>, subject: &str, namespace: &str) -> Vec<WaitSlot> {
        let namespace = Namespace::parse(namespace).unwrap();
        std::iter::from_fn(|| quota.take(&example_principal(subject), &namespace)).collect()
    }

    #[test]
    fn tenants_of_one_principal_share_half_of_its_calls() {
        let quota = WaitQuota::new(1_000, 16);
        let taken = ["a", "b", "c", "d", "e"].map(|tenant| take_all(&quota, "platform", tenant));
        assert_eq!(taken.each_ref().map(Vec::len), [4, 2, 1, 1, 0]);
        drop(taken);
        let usage = quota.usage.lock();
        assert!(usage.by_principal.is_empty() && usage.server.by_namespace.is_empty());
    }

    #[test]
    fn tenant_with_many_principals_leaves_room_for_others() {
        let quota = WaitQuota::new(32, 1_000);
        let taken = ["a", "b", "c"].map(|subject| take_all(&quota, subject, "acme"));
        assert_eq!(taken.each_ref().map(Vec::len), [4, 4, 0]);
        assert_eq!(take_all(&quota, "c", "globex").len(), 4);
    }
}
