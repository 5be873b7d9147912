//! `approvalctl proxy`, as a process between raw sockets and a backend that records what it
//! gets. The tests of ways around the gate are in `envoy`, and run through this proxy, too.

use std::{net::SocketAddr, sync::Arc};

use approval_client::proto;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite},
    net::{TcpListener, TcpStream},
    process::Command,
};
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;
use tonic::codegen::Bytes;

use crate::{
    database::Database,
    harness::Caller,
    poll::Wait,
    proxy::envoy::HELD,
    reverse_proxy::ReverseProxy,
    server::{Process, ServerBuilder, policy_text},
};

mod clients;
mod credentials;
mod forwarding;
mod grpc;
mod http2;
mod lifecycle;
mod limits;
mod observing;
mod results;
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
        let count = connection.read_buf(&mut read).await.expect("readable");
        assert!(count > 0, "no {text:?} in {:?}", String::from_utf8_lossy(&read));
    }
    String::from_utf8(read).expect("text")
}

/// A backend whose responses a test writes itself.
struct RawBackend(TcpListener);

impl RawBackend {
    async fn start() -> Self {
        Self(TcpListener::bind("127.0.0.1:0").await.expect("a port"))
    }

    fn address(&self) -> SocketAddr {
        self.0.local_addr().expect("an address")
    }

    /// The next connection, and what it has sent up to this text.
    async fn accept(&self, text: &str) -> (TcpStream, String) {
        let (mut connection, _) = self.0.accept().await.expect("a connection");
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
    String::from_utf8(rest).expect("text")
}

/// Records each request. A path that ends with a number gets that status, and for one that ends
/// with `broken` it closes the connection.
struct Backend {
    address: SocketAddr,
    executed: Executed,
    _serving: AbortOnDropHandle<()>,
}

type Executed = Arc<Mutex<Vec<Request<Bytes>>>>;

impl Backend {
    async fn start(tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let executed = Executed::default();
        let log = executed.clone();
        let serving = AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                let (socket, _) = listener.accept().await.expect("a connection");
                match &tls {
                    None => drop(tokio::spawn(execute(socket, log.clone()))),
                    Some(tls) => {
                        let Ok(stream) = tls.accept(socket).await else { continue };
                        tokio::spawn(execute(stream, log.clone()));
                    }
                }
            }
        }));
        Self { address, executed, _serving: serving }
    }

    fn last(&self) -> Request<Bytes> {
        self.executed.lock().last().expect("a request").clone()
    }

    fn count(&self) -> usize {
        self.executed.lock().len()
    }
}

async fn execute(stream: impl AsyncRead + AsyncWrite + Unpin, log: Executed) {
    let service = service_fn(move |request: Request<Incoming>| {
        let log = log.clone();
        async move {
            let (head, body) = request.into_parts();
            let last = head.uri.path().rsplit('/').next().unwrap_or_default().to_owned();
            let body = body.collect().await.map_err(|_| "the body ends early")?;
            assert!(body.trailers().is_none(), "nobody has checked them");
            log.lock().push(Request::from_parts(head, body.to_bytes()));
            let response = Response::builder().status(last.parse::<u16>().unwrap_or(200));
            let response = response.header("location", "/moved").header("set-cookie", "session=1");
            let response = response.body("done".to_owned()).expect("a response");
            if last == "broken" { Err("broken") } else { Ok(response) }
        }
    });
    let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}

/// An authority without `proxy.on_behalf_of`, and a backend.
struct Scene {
    server: Process,
    backend: Backend,
    alice: Caller,
    database: Database,
}

impl Scene {
    async fn new() -> Self {
        Self::with(&(policy_text() + ROUTES), "").await
    }

    async fn with(policy: &str, config: &str) -> Self {
        let database = Database::new().await;
        let server = ServerBuilder::new(&database.url).policy(policy).config(config).spawn().await;
        let backend = Backend::start(None).await;
        let alice = server.caller("alice").await;
        Self { server, backend, alice, database }
    }

    /// For the backend `api`, and the user `agent`.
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

    /// Waits for the report.
    async fn result(&self, id: &str) -> proto::OperationResult {
        let reported = async {
            let wait = Wait::until("the result is reported");
            loop {
                match self.alice.get(id).await.expect("the approval").result() {
                    proto::OperationResult::Unspecified => wait.pause().await,
                    result => return result,
                }
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(60), reported).await.expect("a report")
    }
}
