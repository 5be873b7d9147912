//! Servers: in this process, and as processes of their own that can be killed.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use approval_authority::wiring::{self, Extensions};
use approval_engine::auth::{
    Access, SignIn,
    jwt::Issuers,
    tokens::{self, Tokens},
};
use approval_inbox as inbox;
use approval_inbox::auth::{login::LoginMethod, one_time_link::OneTimeLink};
use approval_notify::{Delays, EndpointGroup, config::NotifyConfig};
use approval_policy::file;
use approval_runtime::admin::Readiness;
use approval_service::{
    rpc::ApprovalService,
    server::{Drained, Server, Settings},
    transport::limits::Limits,
    urls::PublicUrl,
};
use approval_store::{Store, StoreConfig};
use jiff::SignedDuration;
use tokio::{net::TcpListener, sync::watch, task::JoinHandle};
use tokio_util::sync::{CancellationToken, DropGuard};

use self::process::program_with_max_memory;
pub use self::process::{
    Process, admin_of, log_of, program, run_as_owner, start, until, write_deployment,
};
use crate::{
    certificates::{Authority, Certified},
    harness::{BINDINGS, Caller, SUBJECTS},
    poll::until_some,
};

mod process;

/// Longer than any test advances the clock, except the retention tests.
pub const RETENTION: SignedDuration = SignedDuration::from_hours(90 * 24);

/// Higher than any test needs, except the tests of the limits.
pub const LIMITS: Limits = Limits {
    connections: 10_000,
    calls: 10_000,
    calls_per_principal: 10_000,
    streams: 30_000,
    streams_per_principal: 10_000,
    memory: 1024 * 1024 * 1024,
    write_timeout: Duration::from_secs(60),
    // Effectively never, so that this timeout cannot hide why a peer was closed.
    ping_interval: Duration::from_secs(24 * 3600),
};

/// The default of `database.pool_size`.
const POOL_SIZE: usize = 8;

/// The start of a policy: it gates four sample actions, and allows all others.
pub const ACTIONS: &str =
    concat!("unlisted_actions = \"allow\"\n", include_str!("../actions.toml"));

/// The policy that the tests run under.
pub fn policy_text() -> String {
    format!("{ACTIONS}{BINDINGS}")
}

/// The tokens of the tests' subjects.
pub fn tokens_text() -> String {
    let entries = SUBJECTS.iter().map(|(subject, groups)| {
        tokens::entry(subject, &format!("{subject}-token-for-tests"), groups).unwrap()
    });
    entries.collect::<Vec<String>>().join("\n")
}

/// Configures a server. [`Self::start`] runs it in this process, which is faster, and
/// [`Self::spawn`] runs `serve`, which can be signalled and has a log. Each panics on an option
/// that only the other supports.
#[must_use]
#[derive(Default)]
pub struct ServerBuilder {
    url: String,
    policy: String,
    tokens: String,
    limits: Option<Limits>,
    pool_size: Option<usize>,
    issuers: Option<Issuers>,
    has_inbox: bool,
    is_failover_synchronous: bool,
    notify: Vec<EndpointGroup>,
    notify_delays: Delays,
    process: ProcessOptions,
}

#[derive(Default, PartialEq)]
struct ProcessOptions {
    config: String,
    /// Appended to the policy.
    bindings: String,
    /// The names and contents of more files in the deployment.
    files: Vec<(&'static str, String)>,
    variables: Vec<(String, String)>,
    max_memory_mib: Option<u64>,
}

impl ServerBuilder {
    /// A server on the database at `url`, with [`policy_text`] and [`tokens_text`].
    pub fn new(url: &str) -> Self {
        let policy = policy_text();
        let tokens = tokens_text();
        Self { url: url.to_owned(), policy, tokens, ..Self::default() }
    }

    pub fn policy(self, policy: &str) -> Self {
        Self { policy: policy.to_owned(), ..self }
    }

    pub fn tokens(self, tokens: &str) -> Self {
        Self { tokens: tokens.to_owned(), ..self }
    }

    /// Sets `database.synchronous_failover`.
    pub fn synchronous_failover(self) -> Self {
        Self { is_failover_synchronous: true, ..self }
    }

    /// For `start`. The default is [`LIMITS`].
    pub fn limits(self, limits: Limits) -> Self {
        Self { limits: Some(limits), ..self }
    }

    /// For `start`: sets `database.pool_size`.
    pub fn pool_size(self, pool_size: usize) -> Self {
        Self { pool_size: Some(pool_size), ..self }
    }

    /// For `start`.
    pub fn issuers(self, issuers: Issuers) -> Self {
        Self { issuers: Some(issuers), ..self }
    }

    /// For `start`: an inbox that nobody can sign in to, so that responses have links.
    pub fn inbox(self) -> Self {
        Self { has_inbox: true, ..self }
    }

    /// For `start`: notifies the endpoints in these `[[notify]]` sections.
    pub fn notify(self, toml: &str, notify_delays: Delays) -> Self {
        let sections: toml::Table = toml.parse().unwrap();
        let endpoints: Vec<NotifyConfig> = sections["notify"].clone().try_into().unwrap();
        let notify = endpoints.iter().map(|one| EndpointGroup::read(one).unwrap()).collect();
        Self { notify, notify_delays, ..self }
    }

    /// For `spawn`: appends TOML to the configuration file.
    pub fn config(mut self, toml: &str) -> Self {
        self.process.config += toml;
        self
    }

    /// For `spawn`: overrides keys of the configuration, as in `("SERVER__DRAIN_GRACE", "3s")`.
    pub fn settings(self, settings: &[(&str, &str)]) -> Self {
        settings.iter().fold(self, |builder, &(key, value)| {
            builder.variables(&[(format!("APPROVAL_AUTHORITY_{key}").as_str(), value)])
        })
    }

    /// For `spawn`: sets environment variables.
    pub fn variables(mut self, variables: &[(&str, &str)]) -> Self {
        let owned = variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
        self.process.variables.extend(owned);
        self
    }

    /// For `spawn`: TLS. A client certificate authenticates as its DNS name, and `name` has `role`.
    pub fn certificates(
        mut self,
        shown: &Certified,
        clients: &Authority,
        (role, name): (&str, &str),
    ) -> Self {
        self.process.bindings += &format!(
            r#"
            [[bindings]]
            role = "{role}"
            principals = ["mtls:{name}"]
            workspaces = ["*"]
"#
        );
        self.process.files.extend([
            ("server.pem", shown.cert.clone()),
            ("server.key", shown.key.clone()),
            ("clients.pem", clients.pem()),
        ]);
        let config = r#"
            [server.tls]
            cert = "server.pem"
            key = "server.key"
            client_ca = "clients.pem"
            [auth.mtls]
            subject = "dns"
            [proxy]
            on_behalf_of = "nobody"
"#;
        self.config(config)
    }

    /// For `spawn`: the server aborts if it needs more memory.
    pub fn max_memory_mib(mut self, mib: u64) -> Self {
        self.process.max_memory_mib = Some(mib);
        self
    }

    /// Runs the server in this process.
    pub async fn start(self) -> TestServer {
        assert!(self.process == ProcessOptions::default(), "an option needs `spawn`");
        let inbox = if self.has_inbox { Some(closed_inbox().await) } else { None };
        let inbox_address = inbox.as_ref().map(|inbox| inbox.listener.local_addr().unwrap());
        let access = access(&self.policy, &self.tokens, self.issuers.unwrap_or_default());
        let (sender, receiver) = watch::channel(access);
        let limits = self.limits.unwrap_or(LIMITS);
        let pool_size = self.pool_size.unwrap_or(POOL_SIZE);
        let mut settings = settings(&self.url, pool_size, limits, receiver);
        if self.is_failover_synchronous {
            settings.store = settings.store.with_synchronous_failover();
        }
        let Self { notify, notify_delays, .. } = self;
        let extensions = Extensions { inbox, notify, notify_delays, ..Extensions::default() };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let stopped = stop.clone().cancelled_owned();
        let kept_sender = sender.clone();
        let service = Arc::new(OnceLock::new());
        let started = service.clone();
        let running = tokio::spawn(async move {
            let _kept_sender = kept_sender;
            let server = wiring::start(settings, extensions).await;
            started.get_or_init(|| server.approvals());
            server.run(listener, stopped).await
        });
        let stop_on_drop = Some(stop.clone().drop_guard());
        TestServer { address, inbox_address, service, access: sender, stop, stop_on_drop, running }
    }

    /// Runs `serve`, and waits until it listens.
    pub async fn spawn(self) -> Process {
        let needs_start = self.limits.is_some()
            || self.pool_size.is_some()
            || self.issuers.is_some()
            || self.has_inbox
            || !self.notify.is_empty();
        assert!(!needs_start, "an option needs `start`");
        let ProcessOptions { config, bindings, mut files, variables, max_memory_mib } =
            self.process;
        let dir = tempfile::tempdir().unwrap();
        write_deployment(dir.path(), &self.url, &config);
        files.extend([("policy.toml", self.policy + &bindings), ("tokens.toml", self.tokens)]);
        for (name, text) in files {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let mut command = max_memory_mib.map_or_else(program, program_with_max_memory);
        command.envs(variables);
        if self.is_failover_synchronous {
            command.env("APPROVAL_AUTHORITY_DATABASE__SYNCHRONOUS_FAILOVER", "true");
        }
        Process::run(dir, command).await
    }
}

fn settings(
    url: &str,
    pool_size: usize,
    limits: Limits,
    access: watch::Receiver<Arc<Access>>,
) -> Settings {
    let database = StoreConfig::new(url.to_owned(), pool_size);
    Settings {
        store: Store::with_capacity(&database, limits.capacity()).unwrap(),
        access,
        tls: None,
        limits,
        retention: Some(RETENTION),
        stop_max_staleness: Duration::from_secs(60),
        reflection: true,
        readiness: Readiness::default(),
        drain_grace: Duration::from_secs(10),
    }
}

/// The service without extensions, before it runs, for tests that act as an extension themselves.
pub async fn bare_server(url: &str) -> (Server, SignIn) {
    let (_, access) = watch::channel(access(&policy_text(), &tokens_text(), Issuers::default()));
    let settings = settings(url, POOL_SIZE, LIMITS, access.clone());
    (Server::start(settings, None).await, SignIn::new(access))
}

async fn closed_inbox() -> inbox::Settings {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let public_url = PublicUrl::try_from("https://approvals.example.com".to_owned()).unwrap();
    let (link, _) = OneTimeLink::new(String::new(), Duration::ZERO);
    let handler_pool = inbox::HandlerPool::start().unwrap();
    inbox::Settings { listener, public_url, login: LoginMethod::OneTimeLink(link), handler_pool }
}

/// A server in this process, on a port of its own.
pub struct TestServer {
    pub address: SocketAddr,
    pub inbox_address: Option<SocketAddr>,
    service: Arc<OnceLock<Arc<ApprovalService>>>,
    access: watch::Sender<Arc<Access>>,
    stop: CancellationToken,
    stop_on_drop: Option<DropGuard>,
    running: JoinHandle<Drained>,
}

fn access(policy: &str, tokens: &str, issuers: Issuers) -> Arc<Access> {
    let tokens = Tokens::parse(tokens).unwrap();
    let policy = Arc::new(file::parse(policy).unwrap());
    Arc::new(Access::new(tokens, issuers, None, policy))
}

impl TestServer {
    /// Keeps the server running even after this value is dropped.
    pub(super) fn keep_running(&mut self) {
        self.stop_on_drop.take().map(DropGuard::disarm);
    }

    /// The handle that extensions get.
    pub async fn service(&self) -> Arc<ApprovalService> {
        until_some("the server has started", async || self.service.get().cloned()).await
    }

    /// Identifies callers for [`Self::service`].
    pub fn sign_in(&self) -> SignIn {
        SignIn::new(self.access.subscribe())
    }

    /// Replaces the policy and the tokens, as a SIGHUP does. Configures no issuers.
    pub async fn reload(&self, policy: &str, tokens: &str) {
        let old = self.access.send_replace(access(policy, tokens, Issuers::default()));
        old.retire().await;
    }

    pub async fn caller(&self, subject: &str) -> Caller {
        Caller::new(self.address, subject).await
    }

    /// Ends the server wherever it is, without draining.
    pub async fn kill(self) {
        self.running.abort();
        assert!(self.running.await.is_err_and(|error| error.is_cancelled()));
    }

    /// Asks the server to stop and waits until it has drained.
    pub async fn drain(self) -> Drained {
        self.stop.cancel();
        self.running.await.unwrap()
    }
}
