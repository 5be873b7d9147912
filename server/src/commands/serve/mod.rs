//! `serve`: runs the service, from its configuration to its shutdown.

use std::{
    net::SocketAddr,
    path::Path,
    pin::pin,
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow};
use approval_evidence::seal;
use approval_ext_authz::Proxy;
use approval_inbox as inbox;
use approval_inbox::{
    auth::{login::LoginMethod, oidc::OidcProvider, passkeys::Passkeys},
    config::InboxConfig,
};
use approval_limits::MAX_PAGE_CONNECTIONS;
use approval_notify::{Delays, EndpointGroup};
use approval_runtime::{
    admin::{self, Readiness},
    listener,
    logs::{self, LogFormat, ServerLog},
    process::{open_files, stop_signal},
    restart::restart_on_panic,
    telemetry::{metrics::METRICS, outage::failing},
    tls_reload,
};
use approval_service::{server::Settings, transport::limits::Limits};
use approval_store::{
    Cause, Store, StoreError,
    client::pooler::SessionMode,
    log::history::HistoryChange,
    postgres::{IfMissing, PrivateDatabase},
    schema::{
        SchemaStatus,
        role::{LogPrivileges, ROLE},
    },
};
use jiff::Timestamp;
use serde_json::json;
use tokio::{net::TcpListener, sync::mpsc};
use tokio_util::task::AbortOnDropHandle;

use super::{
    describe_error,
    files::{self, ReloadRequest},
    in_runtime,
    notify::warn_of_abandoned_backlogs,
    reload,
};
use crate::{
    commands::open_store::open_with_capacity,
    config::{Config, LimitsConfig, log_format_in, warn_of_ignored_variables},
    wiring::{self, Extensions},
};

mod expiry;
mod memory_limit;
mod service_manager;
mod signing;
mod trace_export;

use trace_export::TraceExporter;

/// The delay between two attempts to reach the database.
const DATABASE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Connections get 1/N of the process's memory, and so do idle streams. Requests and unread
/// responses get half as much. The rest is for the calls, the database and the allocator.
const MEMORY_SHARE_DIVISOR: usize = 5;

/// The maximum memory for requests and unread responses.
const MAX_MEMORY_SHARE_BYTES: usize = 1024 * 1024 * 1024;

/// Memory of a connection and its buffers. With TLS, 52 KiB were measured.
const CONNECTION_BYTES: usize = 64 * 1024;

/// Memory of an idle stream, rounded up from `benches/feed`.
const STREAM_BYTES: usize = 32 * 1024;

/// The maximum time for a client to read a message. After it, a subscription is closed and can
/// resume with its cursor. For a response, the connection is closed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// The time without data before a connection is pinged. Otherwise the stream of a client whose
/// machine has failed would stay open forever.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// Runs the service, and logs the error that ends it.
pub(super) fn main(file: &Path) -> ExitCode {
    let config = Config::load(file);
    let format = config.as_ref().map_or_else(|_| log_format_in(file), |config| config.log.format);
    let mut log = ServerLog::start(format);
    let served = config.map_err(Into::into).and_then(|config| in_runtime(run(config)));
    let Err(error) = served else { return ExitCode::SUCCESS };
    log.write_line(&match format {
        LogFormat::Human => describe_error(&error),
        LogFormat::Json => json!({
            "timestamp": Timestamp::now(),
            "level": "ERROR",
            "message": format!("{error:#}"),
            "target": module_path!(),
        })
        .to_string(),
    });
    ExitCode::FAILURE
}

async fn run(config: Config) -> Result<()> {
    warn_of_ignored_variables();
    let mut stop = pin!(stop_signal()?);
    let database = match &config.database.data_dir {
        Some(dir) => tokio::select! {
            database = start_database(dir, IfMissing::CreateIfUnused) => Some(database?),
            () = &mut stop => return Ok(()),
        },
        None => None,
    };
    let on_listening = async |address: SocketAddr| {
        logs::announce_address(address);
        Ok(())
    };
    let serving = serve(&config, None, on_listening, stop);
    match &database {
        Some(database) => {
            database.migrate().await?;
            with_database(database, serving).await
        }
        None => serving.await,
    }
}

/// Starts the private PostgreSQL for a server.
pub(super) async fn start_database(dir: &Path, if_missing: IfMissing) -> Result<PrivateDatabase> {
    let database = PrivateDatabase::start(dir, if_missing).await?;
    database.with_context(|| format!("another server is using {}", dir.display()))
}

/// Serves with the private database, which must be migrated. Fails as soon as PostgreSQL exits, so
/// that the service manager restarts both.
pub(super) async fn with_database(
    database: &PrivateDatabase,
    serving: impl Future<Output = Result<()>>,
) -> Result<()> {
    database.share()?;
    tokio::select! {
        served = serving => served,
        failure = database.exited() => Err(failure),
    }
}

/// Runs the service until `stop`. `inbox` replaces the page of the configuration.
pub(super) async fn serve(
    config: &Config,
    inbox: Option<inbox::Settings>,
    on_listening: impl AsyncFnOnce(SocketAddr) -> Result<()>,
    stop: impl Future<Output = ()>,
) -> Result<()> {
    seal::seed_generator()?;

    let mut stop = pin!(stop);
    let readiness = Readiness::default();
    let (reloads, reload_requests) = mpsc::channel(1);
    // The listener starts before the database is reachable, and stops after the last call.
    let _admin_listener = start_admin_listener(config, readiness.clone(), reloads).await?;

    let (settings, mut extensions) = tokio::select! {
        prepared = prepare(config, readiness.clone(), reload_requests) => prepared?,
        () = &mut stop => return Ok(()),
    };
    extensions.inbox = inbox.or(extensions.inbox);
    let _signing = match &config.evidence {
        Some(evidence) => Some(signing::start(evidence, &settings.store).await?),
        None => None,
    };
    let traces = config.telemetry.active_endpoint().map(TraceExporter::start).transpose()?;

    let grace = settings.drain_grace;
    let listen = config.server.listen;
    let listener = listener::bind(listen).with_context(|| format!("cannot listen on {listen}"))?;
    on_listening(listener.local_addr()?).await?;

    let mut deadline = Instant::now();
    let stop = async {
        // A unit that starts after this one may ask `/readyz` at once.
        readiness.started().await;
        service_manager::ready();
        stop.await;
        service_manager::stopping();
        deadline = Instant::now() + grace;
    };
    let store = settings.store.clone();
    wiring::start(settings, extensions).await.run(listener, stop).await;

    // Otherwise the idle connections would report the shutdown of a private PostgreSQL as an
    // outage.
    store.close();
    if let Some(traces) = traces {
        traces.shutdown(deadline.saturating_duration_since(Instant::now())).await;
    }
    Ok(())
}

/// Starts the admin listener. It stops when the result is dropped.
async fn start_admin_listener(
    config: &Config,
    readiness: Readiness,
    reloads: mpsc::Sender<ReloadRequest>,
) -> Result<Option<AbortOnDropHandle<()>>> {
    let Some(listen) = config.admin.listen else { return Ok(None) };
    let listener = TcpListener::bind(listen).await;
    let listener = listener.with_context(|| format!("cannot listen on admin.listen = {listen}"))?;
    tracing::info!("metrics, liveness and readiness on http://{}", listener.local_addr()?);
    let routes = admin::routes(readiness, || METRICS.page()).merge(reload::route(reloads));
    let serving = admin::serve(listener, routes);
    Ok(Some(AbortOnDropHandle::new(tokio::spawn(serving))))
}

/// Checks all parts of the server, and waits for a database that cannot be reached yet.
async fn prepare(
    config: &Config,
    readiness: Readiness,
    reloads: mpsc::Receiver<ReloadRequest>,
) -> Result<(Settings, Extensions)> {
    let access = files::access(config, reloads)?;
    let tokens = access.clone();
    tokio::spawn(restart_on_panic("checking tokens", move || {
        expiry::follow_tokens(tokens.clone())
    }));
    let tls = match &config.server.tls {
        Some(files) => Some(tls_reload::watched(files.clone(), "server.tls").await?),
        None => None,
    };

    let limits = limits(config)?;
    let store = open_with_capacity(config, limits.capacity())?;
    store.register_metrics()?;
    while let Err(error) = check_schema(&store, config.database.migrate_on_start).await {
        match error {
            StartError::Retry(failure) => failure.log("waiting for the database"),
            StartError::Fatal(error) => return Err(error),
        }
        tokio::time::sleep(DATABASE_RETRY_DELAY).await;
    }

    let drain_grace = Duration::try_from(config.server.drain_grace)?;
    let reflection = config.server.reflection;
    log_limits(&limits);
    let proxy = Proxy::read(&config.proxy)?;
    let inbox = match &config.inbox {
        Some(inbox) => Some(open_inbox(inbox, config).await?),
        None => None,
    };
    let notify = config.notify.iter().map(EndpointGroup::read).collect::<Result<_>>()?;
    let slack = config.auth.slack.as_ref().map(approval_slack::Settings::read).transpose()?;
    warn_of_abandoned_backlogs(config, &store).await;

    let settings = Settings {
        store,
        access,
        tls,
        limits,
        retention: config.retention.events(),
        stop_max_staleness: config.stop.max_staleness()?,
        reflection,
        readiness,
        drain_grace,
    };
    Ok((settings, Extensions { proxy, inbox, notify, notify_delays: Delays::default(), slack }))
}

/// Opens the listener of the inbox page.
async fn open_inbox(inbox: &InboxConfig, config: &Config) -> Result<inbox::Settings> {
    let listen = inbox.listen;
    let listener = listener::bind(listen)
        .with_context(|| format!("cannot listen on inbox.listen = {listen}"))?;
    let login = if inbox.has_passkeys() {
        LoginMethod::Passkeys(Box::new(Passkeys::new(&inbox.public_url)?))
    } else {
        // The configuration was checked: the issuer exists.
        let issuer =
            config.auth.jwt.get(&inbox.login).context("inbox.login is not a configured issuer")?;
        let provider = OidcProvider::new(inbox, issuer.issuer.clone()).context("inbox.login")?;
        LoginMethod::OidcProvider(Box::new(provider))
    };
    let handler_pool = inbox::HandlerPool::start()?;
    tracing::info!("the inbox page is on {}", inbox.public_url.join("/"));
    Ok(inbox::Settings { listener, public_url: inbox.public_url.clone(), login, handler_pool })
}

/// The configured limits, or less if the process has too few file descriptors or too little memory.
fn limits(config: &Config) -> Result<Limits> {
    let LimitsConfig { connections, calls, calls_per_principal, streams, streams_per_principal } =
        config.limits;
    let share = memory_limit::allowed() / MEMORY_SHARE_DIVISOR;
    let browsers = if config.inbox.is_some() { MAX_PAGE_CONNECTIONS } else { 0 };
    let files = open_files(config.database.pool_size + browsers)?;
    let connections = connections.min(files).min(share / CONNECTION_BYTES);

    Ok(Limits {
        connections,
        calls: calls.min(connections),
        calls_per_principal,
        streams: streams.min(share / STREAM_BYTES),
        streams_per_principal,
        memory: (share / 2).min(MAX_MEMORY_SHARE_BYTES),
        write_timeout: WRITE_TIMEOUT,
        ping_interval: KEEPALIVE_INTERVAL,
    })
}

fn log_limits(limits: &Limits) {
    tracing::info!(
        "accepting up to {} connections, {} calls, {} streams, and {} MiB of requests and unread \
         responses",
        limits.connections,
        limits.calls,
        limits.streams,
        limits.memory / (1024 * 1024)
    );
}

/// Why the server cannot start with its database.
enum StartError {
    /// The database is unavailable, so a later attempt may succeed.
    Retry(StoreError),
    Fatal(anyhow::Error),
}

impl From<StoreError> for StartError {
    fn from(failure: StoreError) -> Self {
        match failure {
            StoreError::Unavailable { cause: Cause::Misconfigured, message } => {
                Self::Fatal(anyhow!(message))
            }
            StoreError::Unavailable { .. } => Self::Retry(failure),
            failure => Self::Fatal(failure.into()),
        }
    }
}

/// Checks the schema, the login, and that the data was not restored. With `migrate`, it first
/// applies missing migrations.
async fn check_schema(store: &Store, migrate: bool) -> Result<(), StartError> {
    let status = match store.schema_status().await? {
        SchemaStatus::TooOld(needed) if migrate => {
            let applied = store.migrate().await.map_err(|failure| match failure {
                StoreError::Denied(why) => StartError::Fatal(anyhow!(
                    "the schema is missing migrations up to V{needed}, and the role of \
                     database.url may not apply them: {why}; run `approval-authority migrate` as \
                     the owner of the schema"
                )),
                failure => failure.into(),
            })?;
            tracing::info!(?applied, "migrated");
            store.schema_status().await?
        }
        status => status,
    };

    let problem = match status {
        SchemaStatus::Compatible => {
            // First, because a pooler that loses prepared statements fails the next one obscurely.
            check_login(store).await?;
            if store.history_change().await? != Some(HistoryChange::Restore) {
                return Ok(());
            }
            StoreError::Restored.into()
        }
        SchemaStatus::TooOld(needed) => anyhow!(
            "the schema is missing migrations up to V{needed}: run `approval-authority migrate`"
        ),
        SchemaStatus::NeedsNewerServer(version) => {
            anyhow!("the schema needs a server of version {version} or newer")
        }
        SchemaStatus::NotGranted(name) => anyhow!(
            "the database role {name} may not use the schema: run `approval-authority migrate` as \
             its owner, then GRANT {ROLE} TO {name}"
        ),
        SchemaStatus::HistoryUnfinished => StoreError::NeedsNewHistory.into(),
    };
    Err(StartError::Fatal(problem))
}

/// Refuses a pooler that drops session state that the service needs, and a login that could not
/// deliver events.
///
/// Warns if an attacker with the database password could change events. This is not an error,
/// because `migrate_on_start` needs such a login.
async fn check_login(store: &Store) -> Result<(), StartError> {
    match store.session_mode().await? {
        SessionMode::Dedicated | SessionMode::Pooled => {}
        SessionMode::WithoutSettings(statements) => {
            failing("pooler_settings").set(1);
            tracing::warn!(
                "the pooler does not keep session settings, so set them on the role: {statements}"
            );
        }
        SessionMode::WithoutNotifications => {
            return Err(StartError::Fatal(anyhow!(
                "the server receives no notifications from the database: set database.notify_url \
                 to a URL that bypasses the pooler"
            )));
        }
        SessionMode::WithoutStatements => {
            return Err(StartError::Fatal(anyhow!(
                "the pooler does not keep prepared statements: use PgBouncer 1.21 or newer, with \
                 max_prepared_statements, or pool_mode = session"
            )));
        }
    }

    if let Some(grant) = store.missing_grant().await? {
        return Err(StartError::Fatal(anyhow!(
            "the database role may not call a function that streams and notifications need; ask a \
             database administrator to run: {grant}"
        )));
    }

    match store.privileges().await? {
        LogPrivileges::Rewrite(name) => tracing::warn!(
            "the database role {name} can change events; give the service a login that is only a member of {ROLE}"
        ),
        LogPrivileges::Append | LogPrivileges::Insufficient(_) => {}
    }
    Ok(())
}
