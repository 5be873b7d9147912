//! Limits the calls that hold their slot while they only wait, for a decision or for a turn to
//! read. Each kind may take half of a principal's calls, and both together three quarters.

use approval_api::names::{Namespace, Principal};
use approval_limits::{Limit, LimitExceeded, Limiter, Permit};
use approval_runtime::telemetry::metrics::METRICS;
use parking_lot::Mutex;

/// Each kind's limit depends on the other kind's count, so one lock covers both.
#[derive(Debug)]
pub(super) struct WaitQuota(Mutex<Limiter>);

impl WaitQuota {
    pub(super) fn new(limiter: &Limiter) -> Self {
        Self(Mutex::new(limiter.clone()))
    }

    /// Lets a call wait for a decision. `None` if too many calls are waiting.
    pub(super) fn take(&self, principal: &Principal, namespace: &Namespace) -> Option<WaitSlot> {
        let limiter = self.0.lock();
        let waits = limiter.share(Limit::WaitingCalls, principal);
        let tenant_waits = limiter.share(Limit::WaitingCalls, (principal, namespace));
        let reads = limiter.share(Limit::QueuedReads, principal);

        // However many of a platform's slots one tenant takes, it leaves as many for the others.
        let max_waits = max_waiting(limiter.capacity().own_calls(), reads.used());
        if waits.used() + tenant_waits.used() >= max_waits {
            return None;
        }

        let _permits = [
            waits.try_acquire().ok()?,
            tenant_waits.try_acquire().ok()?,
            limiter.share(Limit::NamespaceWaits, namespace).try_acquire().ok()?,
        ];
        METRICS.waiting_calls.inc();
        Some(WaitSlot { _permits })
    }

    /// Lets a read wait for its turn. The limit falls while others use much of the server.
    pub(super) fn queue_read(&self, principal: &Principal) -> Result<Permit, LimitExceeded> {
        let limiter = self.0.lock();
        let calls = limiter.share(Limit::Calls, principal).current_max();
        let waits = limiter.share(Limit::WaitingCalls, principal);
        let reads = limiter.share(Limit::QueuedReads, principal);

        if reads.used() >= max_waiting(calls, waits.used()) {
            return Err(LimitExceeded::Principal(Limit::QueuedReads));
        }
        reads.try_acquire()
    }
}

/// How many of a principal's `calls` may wait in one way, while `others` wait in the other way.
fn max_waiting(calls: usize, others: usize) -> usize {
    let both_kinds = calls - calls.div_ceil(4);
    (calls / 2).min(both_kinds.saturating_sub(others))
}

/// Lets one call wait, until it is dropped.
#[derive(Debug)]
pub(crate) struct WaitSlot {
    _permits: [Permit; 3],
}

impl Drop for WaitSlot {
    fn drop(&mut self) {
        METRICS.waiting_calls.dec();
    }
}

#[cfg(test)]
mod tests {
    use approval_core::test_util::example_principal;
    use approval_limits::Capacity;

    use super::*;

    fn quota(calls: usize, calls_per_principal: usize) -> WaitQuota {
        let capacity = Capacity { calls, calls_per_principal, ..Capacity::default() };
        WaitQuota::new(&Limiter::new(capacity))
    }

    fn take_all(quota: &WaitQuota, subject: &str, namespace: &str) -> Vec<WaitSlot> {
        let namespace = Namespace::parse(namespace).unwrap();
        std::iter::from_fn(|| quota.take(&example_principal(subject), &namespace)).collect()
    }

    #[test]
    fn tenants_of_one_principal_share_half_of_its_calls() {
        let quota = quota(1_000, 16);
        let taken = ["a", "b", "c", "d", "e"].map(|tenant| take_all(&quota, "platform", tenant));
        assert_eq!(taken.each_ref().map(Vec::len), [4, 2, 1, 1, 0]);

        drop(taken);
        assert_eq!(take_all(&quota, "platform", "e").len(), 4);
    }

    #[test]
    fn tenant_with_many_principals_leaves_room_for_others() {
        let quota = quota(32, 1_000);
        let taken = ["a", "b", "c"].map(|subject| take_all(&quota, subject, "acme"));
        assert_eq!(taken.each_ref().map(Vec::len), [4, 4, 0]);
        assert_eq!(take_all(&quota, "c", "globex").len(), 4);
    }
}
