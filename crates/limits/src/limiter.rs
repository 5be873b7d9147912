//! Hands out the permits of the limits.
//!
//! Work takes a permit of its owner's share first, and then one of the total. So a caller that
//! sends too much waits behind itself, and its backlog holds none of the shared permits.

use std::{
    hash::{BuildHasher, Hash, RandomState},
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::yield_now,
};
use tokio_util::task::TaskTracker;

use crate::{
    refusal::{LimitExceeded, register_counters},
    table::{Capacity, Limit, UNLIMITED, WhenFull},
    weak_map::WeakMap,
};

/// The permits of all limits. Clones share them.
#[derive(Clone, Debug)]
pub struct Limiter(Arc<Quotas>);

#[derive(Debug)]
struct Quotas {
    capacity: Capacity,
    /// In the order of [`Limit::ALL`].
    by_limit: Vec<Quota>,
    /// Its key is random, so a caller cannot choose a name that gets another owner's share.
    owner_hasher: RandomState,
    waiting: TaskTracker,
}

#[derive(Debug)]
struct Quota {
    share_size: usize,
    shares: Mutex<WeakMap<Semaphore>>,
    total: Option<Arc<Semaphore>>,
}

impl Limiter {
    pub fn new(capacity: Capacity) -> Self {
        register_counters();
        let quotas = Limit::ALL.iter().map(|limit| limit.size(&capacity)).map(|size| Quota {
            share_size: size.share.min(Semaphore::MAX_PERMITS),
            shares: Mutex::default(),
            total: (size.total != UNLIMITED)
                .then(|| Arc::new(Semaphore::new(size.total.min(Semaphore::MAX_PERMITS)))),
        });
        let by_limit = quotas.collect();
        let waiting = TaskTracker::new();
        Self(Arc::new(Quotas { capacity, by_limit, owner_hasher: RandomState::new(), waiting }))
    }

    pub fn capacity(&self) -> &Capacity {
        &self.0.capacity
    }

    /// The share of an owner, such as a principal.
    pub fn share(&self, limit: Limit, owner: impl Hash) -> Share {
        let key = self.0.owner_hasher.hash_one(owner);
        let Quota { share_size, shares, .. } = self.quota(limit);
        let mut shares = shares.lock();
        let own =
            shares.get(key).unwrap_or_else(|| shares.insert(key, Semaphore::new(*share_size)));
        Share { own: Some(own), ..self.total(limit) }
    }

    /// A share that only the result and its clones use.
    pub fn private_share(&self, limit: Limit) -> Share {
        let own = Arc::new(Semaphore::new(self.quota(limit).share_size));
        Share { own: Some(own), ..self.total(limit) }
    }

    /// For work without an owner, which needs only a permit of the total.
    pub fn total(&self, limit: Limit) -> Share {
        Share { limiter: self.clone(), limit, own: None, total: self.quota(limit).total.clone() }
    }

    /// How many calls are waiting for a turn.
    pub fn waiting(&self) -> usize {
        self.0.waiting.len()
    }

    fn quota(&self, limit: Limit) -> &Quota {
        &self.0.by_limit[limit as usize]
    }
}

/// One owner's permits of one limit. They are given out in order of arrival.
#[derive(Clone, Debug)]
pub struct Share {
    limiter: Limiter,
    limit: Limit,
    own: Option<Arc<Semaphore>>,
    total: Option<Arc<Semaphore>>,
}

impl Share {
    pub fn limit(&self) -> Limit {
        self.limit
    }

    /// The same share, within the total that `other` uses.
    pub fn within(self, other: &Self) -> Self {
        Self { total: other.total.clone(), ..self }
    }

    /// The same share, for work that must not wait for other owners.
    pub fn without_total(self) -> Self {
        Self { total: None, ..self }
    }

    /// How many of the owner's permits are free.
    pub fn available(&self) -> usize {
        free_permits(&self.own)
    }

    /// How many permits the owner holds.
    pub fn used(&self) -> usize {
        self.limiter.quota(self.limit).share_size.saturating_sub(self.available())
    }

    /// How many permits [`Self::try_acquire`] gives the owner in all, while others keep theirs.
    pub fn current_max(&self) -> usize {
        let half = self.used().saturating_add(free_permits(&self.total)).div_ceil(2);
        half.min(self.limiter.quota(self.limit).share_size)
    }

    /// A permit of a limit that does not queue.
    pub fn try_acquire(&self) -> Result<Permit, LimitExceeded> {
        debug_assert!(matches!(self.limit.when_full(), WhenFull::Refuse | WhenFull::Degrade));
        // Otherwise two calls could refuse each other.
        let _exclusive = self.limiter.quota(self.limit).shares.lock();

        let used = self.used();
        let own = self.own.clone().map(Semaphore::try_acquire_owned).transpose();
        let own = own.map_err(|_| LimitExceeded::Principal(self.limit))?;

        // However many permits an owner takes, at least as many stay free for others. So calls
        // that wait for a decision cannot lock out the approver.
        if used >= free_permits(&self.total) {
            return Err(LimitExceeded::Server(self.limit));
        }
        let total = self.total.clone().map(Semaphore::try_acquire_owned).transpose();
        let total = total.map_err(|_| LimitExceeded::Server(self.limit))?;
        Ok(Permit { share: self.clone(), has_queued: false, _permits: [total, own] })
    }

    /// Waits for a permit of a limit that queues. Cancel safe.
    pub async fn acquire(&self) -> Permit {
        debug_assert!(!matches!(self.limit.when_full(), WhenFull::Refuse | WhenFull::Degrade));
        let mut has_queued = false;
        let own = acquire(self.own.as_ref(), &mut has_queued).await;
        let total = acquire(self.total.as_ref(), &mut has_queued).await;
        Permit { share: self.clone(), has_queued, _permits: [total, own] }
    }

    /// Like [`Self::acquire`], for work that keeps a processor busy.
    pub async fn turn(&self) -> Permit {
        let waiting = self.limiter.0.waiting.token();
        let permit = self.acquire().await;
        drop(waiting);

        // Work that never waits frees its turn before the next call asks for one. Without this, no
        // call would queue, and all of them would run before the runtime looks at other sockets.
        yield_now().await;
        permit
    }
}

fn free_permits(permits: &Option<Arc<Semaphore>>) -> usize {
    permits.as_ref().map_or(UNLIMITED, |permits| permits.available_permits())
}

/// `None` only if there is no semaphore, because none is ever closed.
async fn acquire(
    permits: Option<&Arc<Semaphore>>,
    has_queued: &mut bool,
) -> Option<OwnedSemaphorePermit> {
    let permits = permits?;
    // This overtakes nobody, because a released permit goes straight to the first waiter.
    if let Ok(permit) = permits.clone().try_acquire_owned() {
        return Some(permit);
    }
    *has_queued = true;
    permits.clone().acquire_owned().await.ok()
}

/// A place within a limit, until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct Permit {
    share: Share,
    has_queued: bool,
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

impl Permit {
    /// Whether it had to wait for another permit to be released.
    pub fn has_queued(&self) -> bool {
        self.has_queued
    }

    /// Releases the permit, and returns the share that it came from.
    pub fn release(self) -> Share {
        self.share
    }
}

#[cfg(test)]
mod tests {
    use std::{
        iter,
        sync::atomic::{AtomicUsize, Ordering},
    };

    use tokio::task::JoinSet;

    use super::*;

    fn limiter(calls: usize, calls_per_principal: usize) -> Limiter {
        Limiter::new(Capacity { calls, calls_per_principal, ..Capacity::default() })
    }

    #[test]
    fn refusal_says_whether_the_share_or_the_total_is_full() {
        let limiter = limiter(3, 2);
        let alice = limiter.share(Limit::Calls, "alice");
        let bob = limiter.share(Limit::Calls, "bob");

        let first = alice.try_acquire().unwrap();
        let _second = alice.try_acquire().unwrap();
        assert_eq!(alice.try_acquire().err(), Some(LimitExceeded::Principal(Limit::Calls)));

        let _third = bob.try_acquire().unwrap();
        assert_eq!(bob.try_acquire().err(), Some(LimitExceeded::Server(Limit::Calls)));
        assert_eq!(bob.used(), 1);

        drop(first);
        assert!(limiter.share(Limit::Calls, "carol").try_acquire().is_ok());
    }

    #[test]
    fn each_principal_leaves_as_many_permits_as_it_uses() {
        let limiter = limiter(16, 16);
        let mut held = Vec::new();

        for (owner, expected) in [("alice", 8), ("bob", 4), ("carol", 2), ("dave", 1), ("eve", 1)] {
            let share = limiter.share(Limit::Calls, owner);
            assert_eq!(share.current_max(), expected, "{owner}");

            held.extend(iter::from_fn(|| share.try_acquire().ok()));
            assert_eq!(share.used(), expected, "{owner}");
        }
        assert_eq!(held.len(), 16);
    }

    #[test]
    fn setting_beyond_the_size_of_a_semaphore_is_accepted() {
        let limiter = limiter(usize::MAX / 2, usize::MAX / 2);

        assert!(limiter.share(Limit::Calls, "alice").try_acquire().is_ok());
    }

    /// How many pages are built before a newcomer's, if each busy person has asked for 200.
    async fn pages_before_a_newcomer(busy_people: usize) -> usize {
        let limiter = Limiter::new(Capacity::default());
        let finished = Arc::new(AtomicUsize::new(0));
        let page = |person: usize| {
            let share = limiter.share(Limit::Pages, person);
            let finished = finished.clone();
            async move {
                let _turn = share.turn().await;
                finished.fetch_add(1, Ordering::Relaxed)
            }
        };

        let flood: JoinSet<_> = (0..200 * busy_people).map(|n| page(n % busy_people)).collect();
        let earlier = tokio::spawn(page(busy_people)).await.unwrap();
        flood.join_all().await;
        earlier
    }

    #[tokio::test]
    async fn flood_of_work_that_never_waits_does_not_overtake_a_newcomer() {
        let earlier = pages_before_a_newcomer(1).await;
        assert!(earlier <= 10, "{earlier}");
    }

    #[tokio::test]
    async fn newcomer_is_served_early_among_more_callers_than_the_total() {
        let earlier = pages_before_a_newcomer(20).await;
        assert!(earlier <= 20 * 5, "{earlier}");
    }
}
