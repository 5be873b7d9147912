//! `proxy`: a reverse proxy for one backend, which asks the authority about each request.
//!
//! ```text
//! client ──▶ server ──▶ request ──▶ gateway ──▶ upstream ──▶ backend
//!                                    │   ▲
//!                              Check ▼   │ pass, or the response
//!                                  authority
//! ```
//!
//! It decides nothing itself, and changes nothing after the check except as the authority says.

use std::{net::SocketAddr, path::PathBuf, process::ExitCode, sync::Arc};

use anyhow::{Context, Result};
use approval_api::names::{BackendName, OnBehalfOf};
use approval_cli::{authority::ConnectionArgs, exit::exit_code};
use clap::ArgGroup;
use http::HeaderName;
use tokio::net::TcpListener;

use self::{
    gateway::Gateway,
    request::User,
    upstream::{Origin, Upstream},
};
use super::serve::{certificates, open_files, stop_signal};
use crate::config::TlsConfig;

mod body;
mod gateway;
mod rejection;
mod request;
mod server;
mod upstream;

/// Each connection can hold 256 KiB of a body. Further clients wait until one closes.
const MAX_CONNECTIONS: usize = 4096;

#[derive(clap::Args)]
#[command(group = ArgGroup::new("sender").required(true).multiple(true))]
#[command(after_help = "\
The policy's routes define which requests need approval. Give the proxy a requester's token; it \
never uses the token from `login`. It does not authenticate clients. Make sure that they cannot \
reach the backend directly.

Examples:
  approval-authority proxy --backend gitea --to http://127.0.0.1:3000 --user agent-7 --token-file backend.token")]
pub(super) struct ProxyArgs {
    /// The policy's backend whose routes apply [default: the top-level routes]
    #[arg(long, value_name = "NAME", value_parser = |name: &str| BackendName::parse(name))]
    backend: Option<BackendName>,
    /// The backend's URL, without a path.
    #[arg(long, value_name = "URL", value_parser = Origin::parse)]
    to: Origin,
    /// The CA certificates that verify an https:// backend, in PEM [default: the system's]
    #[arg(long, value_name = "FILE")]
    to_ca: Option<PathBuf>,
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
    #[command(flatten)]
    connection: ConnectionArgs,
}

pub(super) async fn run(arguments: ProxyArgs) -> Result<ExitCode> {
    let ProxyArgs { backend, to, to_ca, listen, user, user_header, tls_cert, tls_key, connection } =
        arguments;
    let authority = match connection.open_for_agent().await {
        Ok(authority) => authority,
        Err(failure) => return Ok(exit_code(Err(failure))),
    };
    let user = match user {
        Some(name) => User::Fixed(name, user_header),
        None => User::Header(user_header.context("--user or --user-header is required")?),
    };
    let upstream = Upstream::new(to, to_ca.as_deref())?;
    let tls = match tls_cert.zip(tls_key) {
        Some((cert, key)) => {
            Some(certificates::watched(TlsConfig { cert, key, client_ca: None }, "tls").await?)
        }
        None => None,
    };
    // A client's connection can need another one to the backend.
    let max_connections = open_files(0)?.div_ceil(2).min(MAX_CONNECTIONS);
    let stop = stop_signal()?;
    let listener = TcpListener::bind(listen).await;
    let listener = listener.with_context(|| format!("cannot listen on {listen}"))?;
    print_line!("listening on {}", listener.local_addr()?);

    let gateway = Arc::new(Gateway::new(authority, backend, user, upstream));
    tokio::select! {
        () = server::accept(listener, tls, max_connections, &gateway) => {}
        () = stop => {}
    }
    let stop_again = stop_signal()?;
    tracing::info!("draining: open requests can finish; a second signal exits at once");
    Ok(tokio::select! {
        () = gateway.drain() => ExitCode::SUCCESS,
        () = stop_again => ExitCode::FAILURE,
    })
}
