//! The database. Only this crate contains SQL. Each module holds the statements of one table or
//! task, and [`postgres`] runs a private PostgreSQL.
//!
//! No public type gives access to a connection, so other crates can run only the statements that
//! are written here.
//!
//! `OFFSET 0` in a lateral subquery is an optimisation fence that keeps it one index lookup for
//! each key. Without it, PostgreSQL may reorder the join so that it starts from the large table.
//!
//! An event is looked up with `revision BETWEEN x AND x` and an `ORDER BY`, which only the primary
//! key satisfies. With `=`, PostgreSQL ignores the order. If its statistics then have only one
//! event, it may choose another index that starts with `namespace`, and read the whole log.

use std::{collections::HashSet, path::PathBuf, sync::Arc};

use approval_api::names::{Namespace, Principal};
use approval_core::{approval::people::Actor, error::Error};
use approval_limits::{Capacity, Limit, Limiter, Permit};
use deadpool::{
    Runtime, Status,
    managed::{BuildError, Pool, PoolError, QueueMode},
};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use prometheus::PullingGauge;

mod aliases;
pub mod announcements;
pub mod approvals;
#[cfg(test)]
mod assembled_sql;
pub mod batch;
pub mod client;
mod connection_limits;
pub mod endpoints;
pub mod erase;
mod error;
pub mod evidence;
mod lock_mode;
mod lock_wait;
pub mod log;
pub mod passkeys;
mod placement_queue;
pub mod postgres;
pub mod removed_passkeys;
mod request_groups;
pub mod schema;
pub mod sessions;
pub mod stops;
mod subtrees;
pub mod tree_changes;
pub mod views;
pub mod workspaces;

use client::{
    connection::{Connection, Connector},
    lease::Lease,
    url::Url,
};
use connection_limits::ConnectionLimits;
pub use error::{CONNECTION_OUTAGE, Cause, StoreError, WRITE_OUTAGE};

/// The address of the database.
#[derive(Clone)]
pub struct StoreConfig {
    /// A `postgres://` URL or a `key=value` list. Of several hosts, the store uses the primary.
    pub url: String,
    /// The file that `url` came from. Each new connection reads its user and password again.
    pub url_file: Option<PathBuf>,
    /// The address for LISTEN, if `url` points to a pooler.
    pub notify_url: Option<String>,
    /// Like `url_file`, for `notify_url`.
    pub notify_url_file: Option<PathBuf>,
    /// A PEM file of CAs for the database's certificate. Defaults to the system's trusted CAs.
    pub ca: Option<PathBuf>,
    /// The maximum number of connections.
    pub pool_size: usize,
}

impl StoreConfig {
    /// A configuration with one URL that never changes.
    pub fn new(url: String, pool_size: usize) -> Self {
        Self { url, url_file: None, notify_url: None, notify_url_file: None, ca: None, pool_size }
    }
}

impl std::fmt::Debug for StoreConfig {
    /// Omits the URLs, which can contain a password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StoreConfig").field("pool_size", &self.pool_size).finish_non_exhaustive()
    }
}

/// The database. Cheap to clone.
///
/// # Errors
///
/// Every method that uses the database can fail with a [`StoreError`], whose variants say whether
/// anything has changed and whether a retry helps.
#[derive(Clone)]
pub struct Store {
    pool: Pool<Connector>,
    connector: Connector,
    listener: Connector,
    limits: ConnectionLimits,
    announcer: log::wakeup::Announcer,
    log_count: log::changed::LogCount,
    /// The callers whose aliases are stored.
    stored_aliases: Arc<Mutex<HashSet<Actor>>>,
    /// Whether it may write while `migrate --new-history` keeps servers from writing.
    writes_new_history: bool,
    /// Whether new events get leaves.
    writes_leaves: bool,
    /// Whether the operator has promised that only a synchronous standby is ever promoted.
    is_failover_synchronous: bool,
    /// Whether its batches cancel the approvals of an earlier history, instead of serving calls.
    expects_changed_history: bool,
    polled_history: Arc<log::history::PolledHistory>,
    losses: Arc<log::loss::LossDetector>,
    /// Set if the latest check found row-level security on one of our tables.
    row_security_error: Arc<Mutex<Option<StoreError>>>,
}

fn new_pool(connector: &Connector, size: usize) -> Result<Pool<Connector>, BuildError> {
    Pool::builder(connector.clone())
        .max_size(size)
        // The session that was used last has its plans and its memory in the processor's caches.
        .queue_mode(QueueMode::Lifo)
        .wait_timeout(Some(client::connection::CONNECT_TIMEOUT))
        .create_timeout(Some(connector.connect_timeout() * 2))
        .recycle_timeout(Some(client::connection::CONNECT_TIMEOUT))
        .runtime(Runtime::Tokio1)
        .build()
}

impl Store {
    /// Creates a pool that connects lazily, for a command that serves no calls.
    pub fn new(config: &StoreConfig) -> Result<Self, Error> {
        Self::with_capacity(config, Capacity::default())
    }

    /// Creates a server's pool, and the [limiter](Self::limiter) for all of that server's work.
    /// The pool's size comes from `config`.
    pub fn with_capacity(config: &StoreConfig, capacity: Capacity) -> Result<Self, Error> {
        let listener = match &config.notify_url {
            None => None,
            Some(url) => {
                let key = "database.notify_url";
                let url = Url::parse(key, url, config.ca.clone())?;
                Some(Connector::new(key, &Url { file: config.notify_url_file.clone(), ..url })?)
            }
        };

        let key = "database.url";
        let url = Url::parse(key, &config.url, config.ca.clone())?;
        let connector = Connector::new(key, &Url { file: config.url_file.clone(), ..url })?;
        let listener = listener.unwrap_or_else(|| connector.clone());

        let pool = new_pool(&connector, config.pool_size).map_err(Error::internal)?;
        let limiter = Limiter::new(Capacity { pool_size: config.pool_size, ..capacity });
        let announcer = log::wakeup::Announcer::default();

        Ok(Self {
            pool,
            connector,
            listener,
            limits: ConnectionLimits::new(limiter),
            announcer,
            log_count: Arc::default(),
            stored_aliases: Arc::default(),
            writes_new_history: false,
            writes_leaves: false,
            is_failover_synchronous: false,
            expects_changed_history: false,
            polled_history: Arc::default(),
            losses: Arc::default(),
            row_security_error: Arc::default(),
        })
    }

    /// Closes the pool's connections, for all clones of this store.
    pub fn close(&self) {
        self.pool.close();
    }

    /// The permits for database connections, and for a server's calls, streams and pages.
    pub fn limiter(&self) -> &Limiter {
        &self.limits.limiter
    }

    /// A handle that writes Merkle leaves for new events.
    pub fn with_leaves(self) -> Self {
        Self { writes_leaves: true, ..self }
    }

    /// Whether new events get leaves.
    pub fn has_leaves(&self) -> bool {
        self.writes_leaves
    }

    /// Replaces all sessions, because some may be on a former primary.
    pub fn retire_sessions(&self) {
        self.connector.generations.current().retire();
    }

    /// A handle with a single new connection, which reaches the primary that the URL names now.
    pub fn on_new_connection(&self) -> Result<Self, StoreError> {
        let mut connector = self.connector.clone();
        // Otherwise a failure of another session could move this one to another host.
        connector.generations = Default::default();
        let pool = new_pool(&connector, 1).map_err(|why| StoreError::Internal(why.to_string()))?;
        Ok(Self { pool, ..self.clone() })
    }

    async fn connection(&self) -> Result<Lease, StoreError> {
        self.checkout(None).await
    }

    fn with_limits(&self, limits: ConnectionLimits) -> Self {
        Self { limits, ..self.clone() }
    }

    /// A handle for the feed's tails and the background jobs, which must not wait behind many
    /// readers.
    pub fn for_background(&self) -> Self {
        self.with_limits(self.limits.for_background())
    }

    /// A handle for the reads of one principal. They use few connections at once, so that they do
    /// not delay others.
    pub fn for_reader(&self, principal: &Principal) -> Self {
        self.with_limits(self.limits.for_principal(principal))
    }

    /// Waits until no other call on this server is stopping or resuming in the namespace. The
    /// call waits behind its own principal's calls, and then behind at most one of each other
    /// principal.
    pub async fn stop_permits(&self, principal: &Principal, namespace: &Namespace) -> [Permit; 2] {
        let limiter = &self.limits.limiter;
        let own = limiter.share(Limit::StopWrites, (principal, namespace)).acquire().await;
        let shared = limiter.share(Limit::StopWrites, namespace).acquire().await;
        [shared, own]
    }

    /// A connection for a lookup by key.
    async fn lookup_connection(&self) -> Result<Lease, StoreError> {
        self.checkout(Some(self.limits.lookups.acquire().await)).await
    }

    /// A connection for a list or a stream.
    async fn reading_connection(&self) -> Result<Lease, StoreError> {
        self.checkout(Some(self.limits.reads.acquire().await)).await
    }

    /// Boxed, or the compiler would prove for every handler again that the pool's future is `Send`.
    fn checkout(&self, permit: Option<Permit>) -> BoxFuture<'_, Result<Lease, StoreError>> {
        Box::pin(async move {
            match self.pool.get().await {
                Ok(connection) => Ok(Lease::new(connection, permit)),
                Err(PoolError::Backend(failure)) => Err(failure),
                Err(error) => Err(StoreError::unavailable(error.to_string())),
            }
        })
    }

    /// Adds the state of the pool to the metrics.
    ///
    /// # Errors
    ///
    /// Fails if another store has done so.
    pub fn register_metrics(&self) -> prometheus::Result<()> {
        self.register_pool_gauge(
            "approval_authority_database_pool_limit",
            "Maximum size of the database connection pool",
            |pool| pool.max_size,
        )?;
        self.register_pool_gauge(
            "approval_authority_database_pool_connections",
            "Open connections in the pool",
            |pool| pool.size,
        )?;
        self.register_pool_gauge(
            "approval_authority_database_pool_in_use",
            "Connections in use",
            |pool| pool.size.saturating_sub(pool.available),
        )?;
        self.register_pool_gauge(
            "approval_authority_database_pool_waiting",
            "Transactions and reads waiting for a connection",
            |pool| pool.waiting,
        )
    }

    fn register_pool_gauge(
        &self,
        name: &str,
        help: &str,
        read: fn(Status) -> usize,
    ) -> prometheus::Result<()> {
        let pool = self.pool.clone();
        let read = Box::new(move || read(pool.status()) as f64);
        prometheus::register(Box::new(PullingGauge::new(name, help, read)?))
    }

    /// Announces new revisions.
    pub fn announcer(&self) -> &log::wakeup::Announcer {
        &self.announcer
    }
}
