//! This server's cache of the stops. The server's `rpc` creates, resumes and lists them.
//!
//! Gated calls read the stops in the transaction that consumes the approval. Ungated calls need no
//! database, because they use the cached stops. If the cache is more than a second old, for example
//! because the process was frozen, they wait for a refresh first. The same task closes the
//! approvals that are older than a stop.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use approval_api::names::{Namespace, OnBehalfOf, WorkspaceId};
use approval_core::{
    approval::{
        Operation, Proxied,
        people::{Actor, People},
        stop::Stop,
        stop_limit::has_sweep_backlog,
    },
    error::Error,
};
use approval_store::{CONNECTION_OUTAGE, Store, StoreError, approvals::listing::Selection};
use futures_util::TryFutureExt;
use nix::time::ClockId;
use tokio::{
    sync::{Mutex, Semaphore, watch},
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep, timeout_at},
};

use self::cache::StopCache;
pub use self::{
    cache::StopsByNamespace,
    refusal_log::{RefusalLog, StoppedCall},
};
use crate::{auth::Access, executor::Executor, retry::log_retry};

mod cache;
mod refusal_log;

/// How many namespaces cancel the approvals of a stop at once.
const MAX_CONCURRENT_SWEEPS: usize = 4;

/// How often changes are read, so that a stop reaches ungated calls on other servers within a
/// second.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The database counts as stalled if no poll has succeeded for this long.
const MAX_POLL_AGE: Duration = Duration::from_secs(3);

/// The age of the cache after which calls wait for a refresh.
const MAX_FRESH_AGE: Duration = Duration::from_secs(1);

/// How long calls wait for a refresh.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(300);

/// The delay between failed reads during a refresh.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// How long calls skip the wait after a refresh timed out, so that read traffic continues while the
/// database is unreachable.
const REFRESH_BACKOFF: Duration = Duration::from_secs(5);

/// This server's cache of the stops in all namespaces.
#[derive(Clone)]
pub struct Stops {
    store: Store,
    cache: Arc<watch::Sender<StopCache>>,
    /// How long ungated calls continue without the database.
    max_staleness: Duration,
    /// When a refresh last timed out. The call that refreshes on behalf of all others holds the
    /// lock.
    waited: Arc<Mutex<Option<Duration>>>,
    /// Held during [`Self::read_shared`].
    shared_read: Arc<Mutex<()>>,
    /// The uptime after the latest poll. `None` if that poll failed.
    last_poll: Arc<parking_lot::Mutex<Option<Duration>>>,
    pub refusal_log: RefusalLog,
}

impl StopCache {
    fn is_fresh(&self) -> bool {
        age(self.read).is_some_and(|age| age <= MAX_FRESH_AGE)
    }
}

/// The time since boot, including time spent suspended.
fn uptime() -> Option<Duration> {
    #[cfg(target_os = "linux")]
    const CLOCK: ClockId = ClockId::CLOCK_BOOTTIME;
    #[cfg(not(target_os = "linux"))]
    const CLOCK: ClockId = ClockId::CLOCK_MONOTONIC;
    CLOCK.now().ok().map(Duration::from)
}

/// The time elapsed since an [`uptime`]. `None` if it is unknown.
fn age(time: Option<Duration>) -> Option<Duration> {
    uptime()?.checked_sub(time?)
}

/// A caller that a stop may apply to.
pub struct StopSubject<'a> {
    pub requester: Actor,
    /// The person it acts for.
    pub on_behalf_of: Option<&'a OnBehalfOf>,
    pub people: &'a People,
}

impl StopSubject<'_> {
    /// Whether a stop applies to it, ignoring the workspace.
    pub fn is_stopped_by(&self, stop: &Stop) -> bool {
        stop.applies_to(&self.requester, self.on_behalf_of, self.people)
    }
}

impl Stops {
    /// Cached stops stay usable for `max_staleness` after the last successful read.
    pub fn new(store: &Store, max_staleness: Duration) -> Self {
        Self {
            store: store.clone(),
            cache: Arc::new(watch::channel(StopCache::default()).0),
            max_staleness,
            waited: Arc::default(),
            shared_read: Arc::default(),
            last_poll: Arc::default(),
            refusal_log: RefusalLog::default(),
        }
    }

    /// Applies [`has_sweep_backlog`] to the cached stops.
    pub fn has_sweep_backlog(&self, stop: &Stop) -> bool {
        let cache = self.cache.borrow();
        let contains_stop = |stops: &StopsByNamespace| {
            stops.of(&stop.namespace).iter().any(|cached| cached.id == stop.id)
        };

        // A swept stop leaves the cache when it is resumed. An unknown stop may be a new one.
        if contains_stop(&cache.active) && !contains_stop(&cache.unswept) {
            return false;
        }
        has_sweep_backlog(stop, cache.unswept.of(&stop.namespace).iter().map(Arc::as_ref))
    }

    /// The active stops. Drop them before you wait, or the next change has to copy them.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::StoreUnavailable`] if the cache is too stale or the database hides rows,
    /// and as [`Store::check_nothing_is_lost`] does if the database may have lost a stop.
    pub async fn active(&self) -> Result<Arc<StopsByNamespace>, Error> {
        if !self.is_fresh() {
            self.wait_for_read().await;
        }
        self.store.check_nothing_is_lost()?;
        self.store.last_row_security_check()?;

        let cache = self.cache.borrow();
        match age(cache.read) {
            Some(age) if age <= self.max_staleness => Ok(cache.active.clone()),
            _ => Err(Error::StoreUnavailable),
        }
    }

    /// Whether the database, with its synchronous standby, answers this server's poll. The poll
    /// never waits behind a caller's reads.
    pub fn is_poll_succeeding(&self) -> bool {
        age(*self.last_poll.lock()).is_some_and(|age| age <= MAX_POLL_AGE)
    }

    fn is_fresh(&self) -> bool {
        self.cache.borrow().is_fresh()
    }

    /// Refreshes the cache, with a single read for all waiting calls.
    async fn wait_for_read(&self) {
        let mut waited = self.waited.lock().await;
        // A later read shows that the database is back.
        let timed_out_at = waited.filter(|time| Some(*time) > self.cache.borrow().read);
        if self.is_fresh() || age(timed_out_at).is_some_and(|age| age <= REFRESH_BACKOFF) {
            return;
        }
        let stops = self.clone();
        let deadline = Instant::now() + REFRESH_TIMEOUT;
        // One failure does not show that the database is down: after a freeze, the pool can hold
        // dead connections. A separate task lets a slow read finish after the deadline.
        tokio::spawn(async move {
            while !stops.is_fresh() && Instant::now() < deadline {
                if stops.read().await.is_err() {
                    sleep(RETRY_DELAY).await;
                }
            }
        });
        let mut cache = self.cache.subscribe();
        let is_read = timeout_at(deadline, cache.wait_for(StopCache::is_fresh)).await.is_ok();
        *waited = if is_read { None } else { uptime() };
    }

    /// Refuses an operation that is stopped. Reads the tree only while a workspace is stopped.
    ///
    /// # Errors
    ///
    /// [`Error::Stopped`] if a stop applies. Also fails if the stops cannot be read.
    pub async fn check(
        &self,
        namespace: &Namespace,
        operation: &Operation,
        proxied: Option<&Proxied>,
        subject: &StopSubject<'_>,
    ) -> Result<(), Error> {
        let ignores_case = proxied.is_some_and(|proxied| proxied.may_ignore_case);
        let workspaces: Vec<_> = operation.workspaces(proxied).collect();
        let covering = self.find_covering(
            |active| {
                let stops = active.of(namespace).iter();
                stops.filter(|stop| subject.is_stopped_by(stop)).cloned().collect()
            },
            &workspaces,
            ignores_case,
        );
        match covering.await? {
            Some(stop) => Err(Error::stopped(&stop)),
            None => Ok(()),
        }
    }

    /// Among the stops that `select` picks, finds one that covers any of some workspaces.
    ///
    /// # Errors
    ///
    /// Fails if the stops or the tree cannot be read.
    pub async fn find_covering(
        &self,
        select: impl Fn(&StopsByNamespace) -> Vec<Arc<Stop>>,
        workspaces: &[&WorkspaceId],
        ignores_case: bool,
    ) -> Result<Option<Arc<Stop>>, Error> {
        loop {
            let stops = select(self.active().await?.as_ref());
            let everywhere = stops.iter().find(|stop| stop.is_everywhere());
            if stops.is_empty() || everywhere.is_some() {
                return Ok(everywhere.cloned());
            }
            let namespaces: BTreeSet<_> = stops.iter().map(|stop| &stop.namespace).collect();
            for namespace in namespaces {
                for workspace in workspaces {
                    let path = self.store.path(namespace, workspace).await?;
                    let covering = stops.iter().find(|stop| {
                        stop.namespace == *namespace && stop.is_on_path(&path, ignores_case)
                    });
                    if covering.is_some() {
                        return Ok(covering.cloned());
                    }
                }
            }
            // The stops must be at least as new as the tree. A workspace that has just moved out of
            // a stop has one of its own, which the cache may lack.
            self.read_shared().await?;
            if select(self.active().await?.as_ref()) == stops {
                return Ok(None);
            }
        }
    }

    /// Like [`Self::read`], but concurrent calls share one statement and one connection.
    async fn read_shared(&self) -> Result<(), StoreError> {
        let called = uptime();
        let _guard = self.shared_read.lock().await;
        if self.cache.borrow().read > called {
            return Ok(());
        }
        self.read().await
    }

    /// Polls the stops forever, and closes the approvals that are older than a stop.
    pub async fn follow(self, executor: Executor, access: watch::Receiver<Arc<Access>>) {
        // A sweep can take minutes. The stops are read meanwhile.
        let mut tasks = JoinSet::new();
        let mut sweeping: HashMap<Namespace, AbortHandle> = HashMap::new();
        let sweep_permits = Arc::new(Semaphore::new(MAX_CONCURRENT_SWEEPS));

        loop {
            while tasks.try_join_next().is_some() {}
            sweeping.retain(|_, task| !task.is_finished());

            // Reads work without the standby, so they alone don't show that an outage is over.
            let polled = self.read().and_then(|()| self.store.check_standby()).await;
            *self.last_poll.lock() = if polled.is_ok() { uptime() } else { None };

            match polled {
                Ok(()) => {
                    CONNECTION_OUTAGE.record_success();
                    let people = access.borrow().policy().people().clone();
                    let cache = self.cache.borrow();
                    for namespace in cache.unswept.namespaces() {
                        sweeping.entry(namespace.clone()).or_insert_with(|| {
                            tasks.spawn(sweep_namespace(
                                self.store.for_background(),
                                executor.clone(),
                                cache.unswept.of(namespace).to_vec(),
                                people.clone(),
                                sweep_permits.clone(),
                            ))
                        });
                    }
                }
                Err(failure) => failure.log("cannot read the stops"),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Updates the cache with every change that was committed before this call.
    pub async fn read(&self) -> Result<(), StoreError> {
        let called = uptime();
        loop {
            let read = uptime();
            let since = self.cache.borrow().version;
            let changes = self.store.for_background().stop_changes(since).await?;
            let is_applied = self.cache.send_if_modified(|cache| cache.apply(since, changes, read));
            if is_applied || self.cache.borrow().read > called {
                return Ok(());
            }
        }
    }
}

/// Sweeps a namespace's stops. After each stop, the namespace queues behind the others again.
async fn sweep_namespace(
    store: Store,
    executor: Executor,
    stops: Vec<Arc<Stop>>,
    people: Arc<People>,
    sweep_permits: Arc<Semaphore>,
) {
    for stop in stops {
        let _permit = sweep_permits.acquire().await;
        if let Err(error) = sweep(&store, &executor, &stop, &people).await {
            log_retry(&error, "cannot cancel the approvals of a stop yet");
        }
    }
}

/// Closes all open approvals that are older than a stop. Other servers may do the same.
async fn sweep(
    store: &Store,
    executor: &Executor,
    stop: &Stop,
    people: &People,
) -> Result<(), Error> {
    executor
        .cancel_open(
            &stop.namespace,
            Selection::of_stop(stop),
            |approval| stop.applies_to_request(approval, people) && stop.cancels(approval),
            &stop.cancel_command(),
        )
        .await?;
    Ok(store.mark_stop_swept(stop).await?)
}
