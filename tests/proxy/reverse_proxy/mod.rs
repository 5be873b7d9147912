//! `approvalctl proxy`, as a process between raw sockets and a backend that records what it
//! gets. The tests of ways around the gate are in `envoy`, and run through this proxy, too.

use std::net::SocketAddr;

use test_support::{
    database::Database,
    fixture::Fixture,
    harness::Caller,
    http_backend::Backend,
    reverse_proxy::ReverseProxy,
    server::{Process, policy_text},
};
use tokio::{
    io::AsyncReadExt,
    net::{TcpListener, TcpStream},
    process::Command,
};
use tokio_util::task::AbortOnDropHandle;

use crate::envoy::HELD;

mod clients;
mod credentials;
mod forwarding;
mod grpc;
mod http2;
mod lifecycle;
mod limits;
mod observing;
mod response_ends;
mod results;
mod secrets;
mod status_url;
mod users;
pub mod waiting;
mod websockets;

const ROUTES: &str = r#"
[actions.refund]
fields = { amount = "number" }
cases = [{ when = "context.amount <= 20", allow = true }]

[[backends.api.routes]]
request = "DELETE /workspaces/{workspace_id}"
action = "delete_workspace"

[[backends.api.routes]]
request = "DELETE /idempotent/{workspace_id}"
action = "delete_workspace"
idempotent = true

[[backends.api.routes]]
request = "DELETE /waiting/{workspace_id}"
action = "delete_workspace"
wait = "50s"

[[backends.api.routes]]
request = "POST /refunds/{workspace_id}"
action = "refund"
context = { amount = "query:amount" }

[[backends.api.routes]]
request = "PUT /files/{rest...}"
allow = true

[[backends.api.routes]]
request = "GET /search"
allow = true

[[backends.api.routes]]
request = "GET /{rest...}"
allow = true
"#;

const DELETE: &str = "DELETE /workspaces/w1";

/// Reads until the text has arrived, and returns all of it.
async fn read_until(connection: &mut TcpStream, text: &str) -> String {
    let mut read = Vec::new();
    while !String::from_utf8_lossy(&read).contains(text) {
        let count = connection.read_buf(&mut read).await.unwrap();
        assert!(count > 0, "no {text:?} in {:?}", String::from_utf8_lossy(&read));
    }
    String::from_utf8(read).unwrap()
}

/// A backend whose responses a test writes itself.
struct RawBackend(TcpListener);

impl RawBackend {
    async fn start() -> Self {
        Self(TcpListener::bind("127.0.0.1:0").await.unwrap())
    }

    fn address(&self) -> SocketAddr {
        self.0.local_addr().unwrap()
    }

    /// The next connection, and what it has sent up to this text.
    async fn accept(&self, text: &str) -> (TcpStream, String) {
        let (mut connection, _) = self.0.accept().await.unwrap();
        let request = read_until(&mut connection, text).await;
        (connection, request)
    }
}

/// A request without a body, which keeps its connection open.
fn request(line: &str) -> String {
    format!("{line} HTTP/1.1\r\nhost: api\r\n\r\n")
}

/// Waits until the other side has closed a connection, and returns what it has sent.
async fn read_to_close(connection: &mut TcpStream) -> String {
    let mut rest = Vec::new();
    // A reset closes it, too.
    let _ = connection.read_to_end(&mut rest).await;
    String::from_utf8(rest).unwrap()
}

/// An authority without `proxy.on_behalf_of`, and a backend.
struct ReverseProxyApi {
    server: Process,
    backend: Backend,
    alice: Caller,
    database: Database,
}

impl ReverseProxyApi {
    async fn new() -> Self {
        Self::with(&(policy_text() + ROUTES), "").await
    }

    async fn with(policy: &str, config: &str) -> Self {
        let Fixture { database, server, alice, .. } =
            Fixture::spawn_with(|server| server.policy(policy).config(config)).await;
        let backend = Backend::start(None).await;
        Self { server, backend, alice, database }
    }

    /// Starts a proxy for the backend `api`, and the user `agent`.
    async fn proxy(&self) -> ReverseProxy {
        self.proxy_to(self.backend.address, &["--user", "agent"]).await
    }

    async fn proxy_to(&self, backend: SocketAddr, more: &[&str]) -> ReverseProxy {
        let to = format!("http://{backend}");
        let arguments = ["--backend", "api", "--to", to.as_str()];
        ReverseProxy::with(self.server.address, &[&arguments[..], more].concat()).await
    }

    /// Sends a request that is held, and approves it.
    async fn approve(&self, proxy: &ReverseProxy, line: &str) -> String {
        let held = proxy.send(line, &[], "").await;
        assert_eq!(held.outcome(), HELD, "{held:?}");
        self.alice.approve(&held.id()).await.id
    }
}
