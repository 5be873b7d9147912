//! Limits the connections that wait for a lock.
//!
//! A namespace's batches, changes of its tree and its stops share one limit. So however many logs
//! are locked, connections remain for other namespaces and for reading the stops.

use std::time::Duration;

use approval_api::names::Namespace;
use approval_limits::{Capacity, Limit};
use futures_util::{FutureExt, future::BoxFuture};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, timeout},
};

use crate::{Store, StoreError, lock_mode::LockMode, log::append::LockedLog};

/// The delay between attempts of work that may not wait in the database.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long such work is retried: as long as two waits in the database.
pub const LOCK_RETRY_TIMEOUT: Duration = Duration::from_secs(6);

/// The permits to wait for a lock while holding a connection.
pub(crate) struct LockWaits {
    shared: Semaphore,
    for_stops: Semaphore,
}

impl LockWaits {
    pub(crate) fn new(capacity: &Capacity) -> Self {
        Self {
            shared: Semaphore::new(Limit::LockWaits.size(capacity).total),
            for_stops: Semaphore::new(Limit::StopLockWaits.size(capacity).total),
        }
    }
}

/// A place in the queue for a permit. It is kept between attempts, because a busy log may never be
/// free for an attempt that does not wait.
pub struct LockWait<'a> {
    queued: Option<BoxFuture<'a, Option<SemaphorePermit<'a>>>>,
    permits: &'a Semaphore,
}

impl<'a> LockWait<'a> {
    /// The permit for [`LockMode::Wait`], if it arrives within 100 ms. Otherwise try once with
    /// [`LockMode::SkipLocked`], and call this again.
    pub async fn permit(&mut self) -> Option<SemaphorePermit<'a>> {
        let permits = self.permits;
        let queued = self.queued.get_or_insert_with(|| permits.acquire().map(Result::ok).boxed());
        let permit = timeout(LOCK_RETRY_DELAY, queued).await.ok()?;
        self.queued = None;
        permit
    }
}

impl Store {
    /// Drop the result once the lock is taken, or it may keep a permit from others.
    pub fn lock_wait(&self) -> LockWait<'_> {
        LockWait { queued: None, permits: &self.limits.lock_waits.shared }
    }

    /// Locks a log for a stop or a resume. [`StoreError::Busy`] if it stays locked for seconds.
    pub(crate) async fn lock_log_for_stop<'a>(
        &'a self,
        namespace: &'a Namespace,
    ) -> Result<LockedLog<'a>, StoreError> {
        let deadline = Instant::now() + LOCK_RETRY_TIMEOUT;
        let mut reserved = LockWait { queued: None, permits: &self.limits.lock_waits.for_stops };
        let shared = &self.limits.lock_waits.shared;
        let mut permit = shared.try_acquire().ok();
        while permit.is_none() {
            match self.lock_log(namespace, LockMode::SkipLocked).await {
                Err(StoreError::Busy(_)) if Instant::now() < deadline => {}
                locked => return locked,
            }
            permit = reserved.permit().await.or_else(|| shared.try_acquire().ok());
        }
        drop(reserved);

        self.lock_log(namespace, LockMode::Wait).await
    }
}
