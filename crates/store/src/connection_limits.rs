//! Divides the pool's connections, so that no caller and no kind of work can take all of them.
//!
//! Work takes its own caller's permit first, and then the permit that all callers share. So a
//! caller's backlog holds none of the shared permits.

use std::sync::Arc;

use approval_api::names::{Namespace, Principal};
use approval_runtime::shares::Shares;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{StoreError, lock_wait::LockWaits, placement_queue::PlacementQueues};

/// Connections for lookups before a decision. The feed's tails and the background jobs share the
/// same number.
const LOOKUP_CONNECTIONS: usize = 2;

/// Connections that lists and streams leave free, so that many readers cannot delay a decision.
const RESERVED_CONNECTIONS: usize = 2 * LOOKUP_CONNECTIONS;

/// The maximum number of connections for the lists and streams of one principal.
const MAX_CONNECTIONS_PER_READER: usize = 2;

/// The permits that a connection holds until it returns to the pool.
pub(crate) type Permits = [Option<OwnedSemaphorePermit>; 2];

/// The limits that apply to one handle of the store. Clones share their permits.
#[derive(Clone)]
pub(crate) struct ConnectionLimits {
    /// Keeps the lists and streams of all callers from delaying decisions.
    all_reads: Arc<Semaphore>,
    /// Keeps the lookups of all callers from delaying batches.
    all_lookups: Arc<Semaphore>,
    /// Replaces `all_reads` for the feed and the background jobs, so that lists cannot delay them.
    background_reads: Arc<Semaphore>,

    /// Keeps one principal's lists and streams from delaying those of others.
    reads_by_principal: Arc<Shares<Principal>>,
    /// Keeps one principal's lookups from delaying other principals' lookups. Lookups and reads
    /// have separate permits, so that a decision never waits behind a list.
    lookups_by_principal: Arc<Shares<Principal>>,
    /// Lets only a few of a principal's streams queue for its connections. After a restart,
    /// thousands catch up at once, and its lists would time out behind them.
    catch_ups_by_principal: Arc<Shares<Principal>>,
    /// This handle's entry in `catch_ups_by_principal`. `None` if the handle has no caller.
    caller_catch_ups: Option<Arc<Semaphore>>,
    /// This handle's entry in `reads_by_principal`. `None` if the handle has no caller.
    caller_reads: Option<Arc<Semaphore>>,
    /// This handle's entry in `lookups_by_principal`. `None` if the handle has no caller.
    caller_lookups: Option<Arc<Semaphore>>,
    /// Replaces `caller_reads` for `GetStats`, whose slow counts share one connection.
    stats_reads: Arc<Semaphore>,

    /// Keeps locked logs from filling the pool.
    pub(crate) lock_waits: Arc<LockWaits>,
    /// Lets concurrent calls and streams share their reads of the tree.
    pub(crate) placement_reads: Arc<PlacementQueues>,
    /// Keeps a namespace's stops and resumptions from each holding a connection while they wait
    /// for the log's lock.
    stop_writes: Arc<Shares<Namespace>>,
    /// Keeps one principal's stops and resumptions from filling the queue of `stop_writes`. It is
    /// separate for each namespace, so that a locked log delays no stop of another tenant.
    stop_writes_by_principal: Arc<Shares<(Principal, Namespace)>>,
    /// Keeps a burst of new callers from filling the pool while their aliases are stored.
    alias_writes: Arc<Semaphore>,
}

impl ConnectionLimits {
    pub(crate) fn new(pool_size: usize) -> Self {
        let read_connections = pool_size.saturating_sub(RESERVED_CONNECTIONS).max(1);
        Self {
            all_reads: Arc::new(Semaphore::new(read_connections)),
            all_lookups: Arc::new(Semaphore::new(LOOKUP_CONNECTIONS)),
            background_reads: Arc::new(Semaphore::new(LOOKUP_CONNECTIONS)),
            reads_by_principal: Arc::new(Shares::new(MAX_CONNECTIONS_PER_READER)),
            lookups_by_principal: Arc::new(Shares::new(LOOKUP_CONNECTIONS)),
            catch_ups_by_principal: Arc::new(Shares::new(MAX_CONNECTIONS_PER_READER)),
            caller_catch_ups: None,
            caller_reads: None,
            caller_lookups: None,
            stats_reads: Arc::new(Semaphore::new(1)),
            lock_waits: Arc::new(LockWaits::new(pool_size)),
            placement_reads: Arc::default(),
            stop_writes: Arc::new(Shares::new(1)),
            stop_writes_by_principal: Arc::new(Shares::new(1)),
            alias_writes: Arc::new(Semaphore::new(1)),
        }
    }

    pub(crate) fn for_background(&self) -> Self {
        Self { all_reads: self.background_reads.clone(), ..self.clone() }
    }

    pub(crate) fn for_principal(&self, principal: &Principal) -> Self {
        Self {
            caller_catch_ups: Some(self.catch_ups_by_principal.of(principal)),
            caller_reads: Some(self.reads_by_principal.of(principal)),
            caller_lookups: Some(self.lookups_by_principal.of(principal)),
            ..self.clone()
        }
    }

    /// Limits for readers that have no principal. Together they count as one.
    pub(crate) fn for_extension(&self) -> Self {
        let caller_reads = Arc::new(Semaphore::new(MAX_CONNECTIONS_PER_READER));
        Self { caller_reads: Some(caller_reads), ..self.clone() }
    }

    pub(crate) fn for_stats(&self) -> Self {
        Self { caller_reads: Some(self.stats_reads.clone()), ..self.clone() }
    }

    /// Limits for reads that serve many callers, and so must not wait behind any one caller. Except
    /// for lookups, these reads count as the reads of one principal.
    pub(crate) fn for_shared_reads(&self) -> Self {
        Self { caller_lookups: None, ..self.for_extension() }
    }

    /// Waits for the permits of a list or a stream.
    pub(crate) async fn read(&self) -> Result<Permits, StoreError> {
        let own = acquire_if_limited(self.caller_reads.as_ref()).await?;
        Ok([Some(acquire(&self.all_reads).await?), own])
    }

    /// Like [`Self::read`], for a stream that reads old events.
    pub(crate) async fn catch_up(&self) -> Result<Permits, StoreError> {
        let _queued = acquire_if_limited(self.caller_catch_ups.as_ref()).await?;
        self.read().await
    }

    /// Waits for the permits of a lookup by key.
    pub(crate) async fn lookup(&self) -> Result<Permits, StoreError> {
        let own = acquire_if_limited(self.caller_lookups.as_ref()).await?;
        Ok([Some(acquire(&self.all_lookups).await?), own])
    }

    /// Waits for the permit of the gate's lookup, which does not count towards `all_lookups`.
    pub(crate) async fn gate_lookup(&self) -> Result<Permits, StoreError> {
        Ok([None, acquire_if_limited(self.caller_lookups.as_ref()).await?])
    }

    pub(crate) async fn stop_write(
        &self,
        principal: &Principal,
        namespace: &Namespace,
    ) -> Result<[OwnedSemaphorePermit; 2], StoreError> {
        let key = (principal.clone(), namespace.clone());
        let own = acquire(&self.stop_writes_by_principal.of(&key)).await?;
        Ok([acquire(&self.stop_writes.of(namespace)).await?, own])
    }

    pub(crate) async fn alias_write(&self) -> Result<OwnedSemaphorePermit, StoreError> {
        acquire(&self.alias_writes).await
    }
}

async fn acquire(permits: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, StoreError> {
    let permit = permits.clone().acquire_owned().await;
    permit.map_err(|closed| StoreError::unavailable(closed.to_string()))
}

async fn acquire_if_limited(
    permits: Option<&Arc<Semaphore>>,
) -> Result<Option<OwnedSemaphorePermit>, StoreError> {
    match permits {
        Some(permits) => acquire(permits).await.map(Some),
        None => Ok(None),
    }
}
