//! Connections: how they are opened, checked and discarded.

use std::{
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use approval_core::error::Error;
use approval_runtime::telemetry::metrics::METRICS;
use deadpool::managed::{Manager, Metrics, RecycleError, RecycleResult};
use deadpool_postgres::ClientWrapper;
use futures_util::{
    FutureExt,
    stream::{BoxStream, FuturesUnordered, StreamExt, poll_fn},
};
use tokio_postgres::{
    AsyncMessage, Client, Config, NoTls, Socket,
    config::{SslMode, TargetSessionAttrs},
    error::Severity,
    tls::TlsStream,
};

use super::{
    credentials::Credentials,
    generation::{Generation, Generations},
    standby::ClosedSessions,
    url::Url,
};
use crate::{StoreError, schema};

/// The pool reuses its last connection, so the others can be idle for hours. A gateway or a load
/// balancer may drop those silently, even despite keepalives, and a call would then wait for a
/// timeout.
const MAX_IDLE_TIME: Duration = Duration::from_mins(3);

/// The default timeout for one host, from the first packet to its first response.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the host that answered last is tried alone; also the delay before a host is tried
/// again. As in RFC 8305 section 5.
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// PostgreSQL's default, for URLs without a port.
const DEFAULT_PORT: u16 = 5432;

/// The client-side statement timeout, for a server that has stopped responding. It is slightly
/// longer than the server's own timeout (`SETTINGS`, `transaction::BEGIN`).
pub(super) const STATEMENT_TIMEOUT: Duration = Duration::from_secs(6);

/// A session with the database, and how many warnings PostgreSQL has sent on it. A warning is the
/// only sign that a COMMIT has returned without the standby's acknowledgement.
pub(crate) struct Connection {
    client: ClientWrapper,
    warnings: Arc<AtomicU64>,
    pub(crate) generation: Generation,
    pub(super) closed_sessions: Arc<ClosedSessions>,
    /// Set once it has prepared all statements of a batch.
    pub(crate) is_prepared_for_batches: AtomicBool,
}

impl Connection {
    /// The number of warnings received so far. A notice that PostgreSQL sends before a response is
    /// counted before the response is delivered, because one task reads both from the socket in
    /// order.
    pub(super) fn warnings(&self) -> u64 {
        self.warnings.load(Ordering::Acquire)
    }

    /// Fails unless `read_only`, the session's value of `transaction_read_only`, is `off`. A former
    /// primary can stay up as a read-only database, where new stops never appear. So the failure
    /// also discards the pool's other connections.
    pub(crate) fn check_writable(&self, read_only: &str) -> Result<(), StoreError> {
        if read_only == "off" {
            return Ok(());
        }
        self.generation.retire();
        Err(StoreError::read_only())
    }
}

impl Deref for Connection {
    type Target = ClientWrapper;

    fn deref(&self) -> &ClientWrapper {
        &self.client
    }
}

/// A client, and the server's other messages. These must be polled, or the client makes no
/// progress.
pub(crate) type RawSession =
    (Client, BoxStream<'static, Result<AsyncMessage, tokio_postgres::Error>>);

/// One host of a database.
#[derive(Clone)]
struct DatabaseHost {
    /// The host and port, as written in the URL.
    name: Arc<str>,
    config: Config,
    credentials: Arc<Credentials>,
}

impl DatabaseHost {
    async fn connect(&self) -> Result<RawSession, StoreError> {
        let mut config = self.config.clone();
        self.credentials.add_login(&mut config).await;
        // The host's `sslmode` decides whether the driver uses the connector.
        match self.credentials.tls().await {
            // Boxed, because the types are nested too deeply for the compiler.
            None => config.connect(NoTls).boxed().await.map(raw_session),
            Some(tls) => config.connect(tls).boxed().await.map(raw_session),
        }
        .map_err(StoreError::connecting)
    }
}

fn raw_session<S>(session: (Client, tokio_postgres::Connection<Socket, S>)) -> RawSession
where
    S: TlsStream + Unpin + Send + 'static,
{
    let (client, mut driver) = session;
    (client, poll_fn(move |cx| driver.poll_message(cx)).boxed())
}

/// Each statement is planned once per connection, without its parameters: planning takes as long as
/// executing, and a plan for one namespace does not suit another (see `13_planner.sql`). The
/// planner overestimates the cost of such plans, so we switch off jit, which would compile them for
/// longer than they run. Our statements are made of index lookups. Other join methods read whole
/// tables, which looks cheap to the planner while the statistics are old. A bitmap scan reads a
/// whole log to find its last event.
///
/// `statement_timeout` cancels a statement that we no longer wait for. Without it, the statement
/// would keep waiting for its lock, and each retry would add another. Transactions set their own
/// (`transaction::BEGIN`).
///
/// For `row_security`, see [`schema::row_security`].
///
/// A pooler drops these settings, so behind one they must be set on the login ([`super::pooler`]).
pub(super) const SETTINGS: [(&str, &str); 8] = [
    ("plan_cache_mode", "force_generic_plan"),
    ("jit", "off"),
    ("statement_timeout", "5000"),
    ("enable_bitmapscan", "off"),
    ("enable_hashjoin", "off"),
    ("enable_mergejoin", "off"),
    ("enable_seqscan", "off"),
    ("row_security", "off"),
];

/// Creates the pool's connections. deadpool-postgres drops notices, and only a notice shows that
/// the standby did not confirm a COMMIT.
#[derive(Clone)]
pub(crate) struct Connector {
    /// The same database on each of its hosts, in the order given.
    hosts: Arc<[DatabaseHost]>,
    /// The index of the host that answered last.
    last_host: Arc<AtomicUsize>,
    pub(crate) generations: Generations,
    pub(crate) closed_sessions: Arc<ClosedSessions>,
}

impl Connector {
    /// A connector for the database that the configuration's `key` names.
    pub(crate) fn new(key: &str, url: &Url) -> Result<Self, Error> {
        let hosts = each_host(url).map_err(|why| Error::invalid(key, why))?;
        let last_host = Arc::default();
        Ok(Self {
            hosts: hosts.into(),
            last_host,
            generations: Generations::default(),
            closed_sessions: Arc::default(),
        })
    }

    /// A session that the caller drives, without the checks of the pool's: for migrations and for
    /// LISTEN.
    pub(crate) async fn connect_unchecked(&self) -> Result<RawSession, StoreError> {
        self.race_hosts(|mut host| async move {
            host.config.target_session_attrs(TargetSessionAttrs::ReadWrite);
            host.connect().await
        })
        .await
    }

    /// The URL's `connect_timeout`, which applies to each host.
    pub(crate) fn connect_timeout(&self) -> Duration {
        let timeout = self.hosts.first().and_then(|host| host.config.get_connect_timeout());
        timeout.copied().unwrap_or(CONNECT_TIMEOUT)
    }

    /// Returns the first session that any host establishes.
    ///
    /// The host that answered last is tried first, and the others follow after
    /// `CONNECTION_ATTEMPT_DELAY`. While a host is unresponsive, we keep trying those that have
    /// failed: the standby may become the primary long before we give up on a dead machine.
    async fn race_hosts<T, F>(&self, attempt: impl Fn(DatabaseHost) -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let attempt_after = |delay: Duration, index: usize| {
            let attempt = attempt(self.hosts[index].clone());
            async move {
                // Even a sleep of zero waits for the timer's next tick.
                if !delay.is_zero() {
                    tokio::time::sleep(delay).await;
                }
                let attempted = tokio::time::timeout(self.connect_timeout(), attempt).await;
                (index, attempted.unwrap_or_else(|_| Err(timeout_error())))
            }
        };

        let generation = self.generations.current();
        let first = self.last_host.load(Ordering::Relaxed);
        let mut attempts = FuturesUnordered::new();
        let mut failures: Vec<Option<StoreError>> = Vec::new();
        for index in 0..self.hosts.len() {
            let delay = if index == first { Duration::ZERO } else { CONNECTION_ATTEMPT_DELAY };
            attempts.push(attempt_after(delay, index));
            failures.push(None);
        }

        while let Some((index, attempted)) = attempts.next().await {
            match attempted {
                Ok(session) => {
                    self.last_host.store(index, Ordering::Relaxed);
                    return Ok(session);
                }
                Err(failure) => {
                    // The host that we were using is now read-only. If that was set with ALTER
                    // DATABASE or ALTER ROLE, existing sessions don't notice, so discard them.
                    if index == first && failure.is_read_only() {
                        generation.retire();
                    }
                    failures[index] = Some(failure);
                }
            }

            if failures.iter().all(Option::is_some) {
                break;
            }
            attempts.push(attempt_after(CONNECTION_ATTEMPT_DELAY, index));
        }

        let names = self.hosts.iter().map(|host| &*host.name);
        Err(StoreError::of_hosts(names.zip(failures.into_iter().flatten())))
    }

    /// Opens a session for the pool, on a primary whose commits are durable.
    async fn connect_to(&self, host: DatabaseHost) -> Result<Connection, StoreError> {
        let generation = self.generations.current();
        let (client, mut messages) = host.connect().await?;

        let warnings = Arc::new(AtomicU64::new(0));
        let counter = warnings.clone();
        let task = tokio::spawn(async move {
            while let Some(message) = messages.next().await {
                match message {
                    Ok(AsyncMessage::Notice(notice)) => {
                        if is_warning(notice.parsed_severity()) {
                            counter.fetch_add(1, Ordering::AcqRel);
                            let code = notice.code().code();
                            tracing::warn!(code, message = notice.message(), "database warning");
                        }
                    }
                    Ok(_) => {}
                    Err(error) => {
                        // A spare connection that was closed is no outage. If this one was in use,
                        // its statement fails too, and the caller reports that.
                        let why = StoreError::from(error);
                        tracing::debug!(%why, "a pooled connection was lost");
                        return;
                    }
                }
            }
        });

        let client = ClientWrapper::new(client, task);
        let connection = Connection {
            client,
            warnings,
            generation,
            closed_sessions: self.closed_sessions.clone(),
            is_prepared_for_batches: AtomicBool::new(false),
        };

        schema::check_server(&connection).await?;
        let settings = SETTINGS.map(|(name, value)| format!("SET {name} = {value};")).concat();
        connection.batch_execute(&settings).await?;
        Ok(connection)
    }
}

impl Manager for Connector {
    type Type = Connection;
    type Error = StoreError;

    async fn create(&self) -> Result<Connection, StoreError> {
        // Boxed, because this future is large and rarely needed, but part of every future that may
        // wait for a connection.
        let connected = self.race_hosts(|host| self.connect_to(host)).boxed().await;
        connected.inspect_err(|_| METRICS.connections_failed.inc())
    }

    async fn recycle(
        &self,
        connection: &mut Connection,
        metrics: &Metrics,
    ) -> RecycleResult<StoreError> {
        if metrics.last_used() > MAX_IDLE_TIME {
            return Err(RecycleError::message("idle"));
        }
        if connection.client.is_closed() {
            return Err(RecycleError::message("closed"));
        }
        if connection.generation.is_retired() {
            return Err(RecycleError::message("retired"));
        }
        Ok(())
    }
}

/// One endpoint for each host of a URL that names several.
fn each_host(url: &Url) -> Result<Vec<DatabaseHost>, String> {
    let config = &url.config;
    let ports = config.get_ports();
    let hosts = config.get_hosts().iter().enumerate();
    let credentials = Arc::new(Credentials::new(url)?);

    let endpoints = hosts.map(|(index, host)| {
        let mut one = Config::new();
        let port = ports.get(index).or(ports.first()).copied().unwrap_or(DEFAULT_PORT);
        let name = match host {
            tokio_postgres::config::Host::Tcp(name) => {
                one.host(name);
                format!("{name}:{port}")
            }
            tokio_postgres::config::Host::Unix(path) => {
                one.host_path(path);
                format!("{}:{port}", path.display())
            }
        };
        one.port(port);
        url.address(index, host).map(|address| one.hostaddr(address));

        one.ssl_mode(if url.needs_tls(index, host) { SslMode::Require } else { SslMode::Disable });
        copy_shared_options(config, &mut one);

        DatabaseHost { name: name.into(), config: one, credentials: credentials.clone() }
    });
    Ok(endpoints.collect())
}

/// Copies the options that are the same for every host, and fills in our defaults.
fn copy_shared_options(config: &Config, one: &mut Config) {
    config.get_dbname().map(|name| one.dbname(name));
    config.get_options().map(|options| one.options(options));
    one.application_name(config.get_application_name().unwrap_or("approval-authority"));
    one.ssl_negotiation(config.get_ssl_negotiation());
    one.target_session_attrs(config.get_target_session_attrs());
    one.channel_binding(config.get_channel_binding());

    one.keepalives(config.get_keepalives());
    one.keepalives_idle(config.get_keepalives_idle());
    config.get_keepalives_interval().map(|interval| one.keepalives_interval(interval));
    config.get_keepalives_retries().map(|retries| one.keepalives_retries(retries));
    one.connect_timeout(config.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT));
    // The host is gone if it does not acknowledge data within this time.
    let unacknowledged = config.get_tcp_user_timeout().copied();
    one.tcp_user_timeout(unacknowledged.unwrap_or(STATEMENT_TIMEOUT));
}

pub(super) fn timeout_error() -> StoreError {
    StoreError::unavailable("the database did not respond in time")
}

/// Unknown severities count as warnings.
fn is_warning(severity: Option<Severity>) -> bool {
    match severity {
        Some(Severity::Debug | Severity::Log | Severity::Info | Severity::Notice) => false,
        Some(Severity::Warning | Severity::Error | Severity::Fatal | Severity::Panic) | None => {
            true
        }
    }
}
