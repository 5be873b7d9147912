//! A reverse proxy for one backend, which asks the authority about each request.
//! `approvalctl proxy` starts it.
//!
//! ```text
//! client ──▶ server ──▶ request ──▶ gateway ──▶ upstream ──▶ backend
//!                                      │
//!                                    check ──▶ authority
//! ```
//!
//! It decides nothing itself. After the check, it only makes the changes that the authority asks
//! for, and adds the backend's credential.

use std::{net::SocketAddr, path::PathBuf, process::ExitCode, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use approval_api::names::{BackendName, OnBehalfOf};
use approval_core::duration;
use approval_runtime::{
    admin::{self, Phase, Readiness},
    listener, logs,
    process::{open_files, stop_signal},
    tls::TlsConfig,
    tls_reload,
};
use clap::ArgGroup;
use http::{HeaderName, uri};
use tokio::{
    net::TcpListener,
    signal::unix::{Signal, SignalKind, signal},
};

pub use self::check::Authority;
use self::{
    check::Checker,
    credentials::{Credentials, Files},
    gateway::Gateway,
    headers::Host,
    request::{Rules, User},
    upstream::{Options, Origin, Upstream},
};

mod body;
mod check;
mod client;
mod credentials;
mod gateway;
mod graphql;
mod grpc;
mod headers;
mod limits;
mod outcome;
mod pool;
mod record;
mod rejection;
mod request;
mod response;
mod result;
mod server;
mod stall;
mod status;
mod upstream;

/// A further connection replaces an idle one, or is closed if there is none.
const MAX_CONNECTIONS: usize = 4096;

#[derive(clap::Args)]
#[command(group = ArgGroup::new("sender").required(true).multiple(true))]
pub struct ProxyArgs {
    /// The policy's backend whose routes apply
    #[arg(long, value_name = "NAME", value_parser = |name: &str| BackendName::parse(name))]
    backend: BackendName,
    /// The backend's URL, without a path.
    #[arg(long, value_name = "URL", value_parser = Origin::parse)]
    to: Origin,
    /// The CA certificates that verify an https:// backend, in PEM [default: the system's]
    #[arg(long, value_name = "FILE")]
    to_ca: Option<PathBuf>,
    /// Use HTTP/2 for all requests to the backend, except WebSockets [default: only for gRPC]
    #[arg(long)]
    to_http2: bool,
    /// Pass this name on in Host and X-Forwarded-Host, with its port if clients send one; can be
    /// repeated. Other names get 421 [default: send the host of --to]
    #[arg(long, value_name = "NAME")]
    keep_host: Vec<uri::Authority>,
    /// Reuse a connection after a request with a body. Unsafe if the backend can respond without
    /// reading the body, which it would then run as another request.
    #[arg(long)]
    backend_reads_bodies: bool,
    /// Headers to set after the check, such as the backend's Authorization: one `Name: value` on
    /// each line. It is reloaded on SIGHUP.
    #[arg(long, value_name = "FILE", requires = "client_token_file")]
    backend_headers: Option<PathBuf>,
    /// The token that clients must send in one of those headers. It is reloaded on SIGHUP.
    #[arg(long, value_name = "FILE", requires = "backend_headers")]
    client_token_file: Option<PathBuf>,
    /// The address to listen on; port 0 for any free port.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8081")]
    listen: SocketAddr,
    /// The one agent or person who sends all requests.
    #[arg(long, value_name = "NAME", group = "sender", value_parser = |name: &str| OnBehalfOf::parse(name))]
    user: Option<OnBehalfOf>,
    /// The header in which a sign-in proxy names the user. With --user, this proxy sets the header
    /// instead.
    #[arg(long, value_name = "HEADER", group = "sender")]
    user_header: Option<HeaderName>,
    /// A certificate with its chain, in PEM, to serve clients over TLS. It is reloaded when it
    /// changes.
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// That certificate's private key, in PEM.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// The address for /metrics, /livez and /readyz, which need no credential.
    #[arg(long, value_name = "ADDRESS")]
    admin_listen: Option<SocketAddr>,
    /// How long open requests and streams may continue after SIGTERM.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_grace)]
    drain_grace: Duration,
}

fn parse_grace(text: &str) -> Result<Duration, String> {
    Duration::try_from(duration::parse(text).map_err(|error| error.to_string())?)
        .map_err(|_| "must not be negative".to_owned())
}

impl ProxyArgs {
    fn rules(&self) -> Result<Rules> {
        let user_header = self.user_header.clone();
        let files = self.backend_headers.clone().zip(self.client_token_file.clone());
        let files = files.map(|(backend_headers, client_token)| Files {
            backend_headers,
            client_token,
            user_header: user_header.clone(),
        });
        let user = match self.user.clone() {
            Some(name) => User::Fixed(name, user_header),
            None => User::Header(user_header.context("--user or --user-header is required")?),
        };
        let host = if self.keep_host.is_empty() {
            Host::Fixed(self.to.authority.as_str().parse()?)
        } else {
            Host::Kept(self.keep_host.clone())
        };
        let credentials = files.map(Credentials::load).transpose()?;
        Ok(Rules { user, host, credentials, has_tls: self.tls_cert.is_some() })
    }
}

/// The proxy's arguments, and the credential files that they name.
pub struct Settings {
    arguments: ProxyArgs,
    rules: Rules,
}

impl Settings {
    /// # Errors
    ///
    /// If a credential file is unreadable, or sets a reserved header.
    pub fn load(arguments: ProxyArgs) -> Result<Self> {
        Ok(Self { rules: arguments.rules()?, arguments })
    }
}

/// Serves until SIGTERM or SIGINT, and then drains. A second signal ends it with a failure code.
///
/// # Errors
///
/// If it cannot start, for example because a file is unreadable or the address is in use.
pub async fn run(settings: Settings, authority: Authority) -> Result<ExitCode> {
    let hangups = signal(SignalKind::hangup())?;
    let Settings { arguments, rules } = settings;
    let ProxyArgs { backend, to, to_ca, listen, tls_cert, tls_key, .. } = arguments;
    let checker = Checker::new(authority, backend, rules.user.header());
    let options =
        Options { reads_bodies: arguments.backend_reads_bodies, prefers_http2: arguments.to_http2 };
    let upstream = Upstream::new(to, to_ca.as_deref(), options)?;
    let files = open_files(0)?;
    let max_connections = files.div_ceil(2).min(MAX_CONNECTIONS);
    // The other files are for the backend. As many connections as are in use can stay idle.
    let max_requests = ((files - max_connections) / 2).clamp(1, 2 * MAX_CONNECTIONS);
    let gateway = Arc::new(Gateway::new(rules, checker, upstream, max_requests));
    tokio::spawn(reload(hangups, gateway.clone()));
    let tls = match tls_cert.zip(tls_key) {
        Some((cert, key)) => {
            Some(tls_reload::watched(TlsConfig { cert, key, client_ca: None }, "tls").await?)
        }
        None => None,
    };
    let stop = stop_signal()?;
    let listener = bind(listen)?;
    let readiness = Readiness::default();
    readiness.set_phase(Phase::Serving);
    if let Some(address) = arguments.admin_listen {
        let listener = bind(address)?;
        tracing::info!("metrics, liveness and readiness on http://{}", listener.local_addr()?);
        tokio::spawn(admin::serve(
            listener,
            admin::routes(readiness.clone(), record::metrics_page),
        ));
    }
    logs::announce_address(listener.local_addr()?);

    tokio::select! {
        () = server::accept(listener, tls, max_connections, &gateway) => {}
        () = stop => {}
    }
    let stop_again = stop_signal()?;
    readiness.set_phase(Phase::Draining);
    tracing::info!("draining: open requests can finish; a second signal exits at once");
    Ok(tokio::select! {
        () = gateway.drain(arguments.drain_grace) => ExitCode::SUCCESS,
        () = stop_again => ExitCode::FAILURE,
    })
}

fn bind(address: SocketAddr) -> Result<TcpListener> {
    listener::bind(address).with_context(|| format!("cannot listen on {address}"))
}

async fn reload(mut hangups: Signal, gateway: Arc<Gateway>) {
    while hangups.recv().await.is_some() {
        match &gateway.rules.credentials {
            Some(credentials) => credentials.reload(),
            None => tracing::info!("nothing to reload without --backend-headers"),
        }
    }
}
