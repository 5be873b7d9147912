//! A real Envoy in front of a backend that knows nothing of approvals. The backend's own log shows
//! what was executed.

use std::{fmt::Write, net::SocketAddr, path::Path, process::Stdio, sync::Arc};

use parking_lot::Mutex;
use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    process::{Child, Command},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    database::Database,
    harness::{Caller, TestServer},
    proxy::reverse_proxy::ReverseProxy,
    server::{ServerBuilder, log_of, policy_text, until},
    tool::tool,
};

mod bodies;
mod cases;
mod cells;
mod credentials;
mod frameworks;
mod graphql;
mod hidden;
mod named_backends;
mod outages;
mod outcomes;
mod path_variants;
mod real_clients;
mod tools;
mod users;
mod walkthrough;

/// Gated requests besides the tests' policy.
const ROUTES: &str = r#"
[[backends.api.routes]]
request = "DELETE /workspaces/{workspace_id}"
action = "delete_workspace"

[[backends.api.routes]]
request = "POST /idempotent/{workspace_id}"
action = "delete_workspace"
idempotent = true

[[backends.api.routes]]
request = "POST /uploads/{rest...}"
allow = true

[[backends.api.routes]]
request = "GET /{rest...}"
allow = true

[[backends.api.routes]]
request = "POST /shop.v1.Orders/Delete"
action = "delete_workspace"
workspace_id = "shop"

[backends.api.mcp]
path = "/mcp"

[[backends.api.tools]]
tool = "delete_database"
action = "delete_workspace"
workspace_id = "arguments:/project"
"#;

/// The part of a server's configuration that such a policy needs.
pub const CONFIG: &str = "[proxy]\non_behalf_of = \"nobody\"\n";

/// The [outcome](Answer::outcome) of a request that waits for an approval.
pub const HELD: &str = "403 pending_approval";

/// The tests' policy with routes.
pub fn policy() -> String {
    policy_text() + ROUTES
}

/// A policy whose backend `api` is observed. Its gated routes and tools are enforced, so no way
/// around them may open.
pub fn observed(policy: &str) -> String {
    policy.replace("\naction = ", "\nenforce = true\naction = ")
        + "\n[backends.api]\nmode = \"observe\"\n"
}

/// A backend that executes every request that reaches it, and records it.
pub struct Backend {
    pub address: SocketAddr,
    executed: Arc<Mutex<Vec<Executed>>>,
    _serving: AbortOnDropHandle<()>,
}

/// A request that reached the backend.
#[derive(Clone, Debug)]
pub struct Executed {
    /// The method and the path.
    pub line: String,
    /// The values of `x-approval-id`.
    pub approvals: Vec<String>,
    /// Whether Envoy announced a time after which it gives up on the response.
    pub has_timeout: bool,
}

impl Backend {
    pub async fn start() -> Self {
        Self::that_fails(0).await
    }

    /// The first requests get the status 503 after they were executed.
    pub async fn that_fails(times: usize) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let executed = Arc::<Mutex<Vec<Executed>>>::default();
        let record = executed.clone();
        let serving = AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                let (connection, _) = listener.accept().await.expect("a connection");
                tokio::spawn(execute(connection, record.clone(), times));
            }
        }));
        Self { address, executed, _serving: serving }
    }

    /// All requests that it has executed.
    pub fn executed(&self) -> Vec<Executed> {
        self.executed.lock().clone()
    }

    pub fn lines(&self) -> Vec<String> {
        self.executed().into_iter().map(|executed| executed.line).collect()
    }
}

/// Executes one request. Its own parser takes paths that a library would refuse.
async fn execute(
    connection: TcpStream,
    record: Arc<Mutex<Vec<Executed>>>,
    failures: usize,
) -> std::io::Result<()> {
    let mut connection = BufReader::new(connection);
    let mut line = String::new();
    let mut approvals = Vec::new();
    let mut length = 0;
    let mut has_timeout = false;
    if connection.read_line(&mut line).await? == 0 {
        return Ok(());
    }
    loop {
        let mut header = String::new();
        connection.read_line(&mut header).await?;
        match header.trim().split_once(':') {
            Some(("x-approval-id", id)) => approvals.push(id.trim().to_owned()),
            Some(("content-length", text)) => length = text.trim().parse().expect("a number"),
            Some(("x-envoy-expected-rq-timeout-ms", _)) => has_timeout = true,
            Some(_) => {}
            None => break,
        }
    }
    connection.read_exact(&mut vec![0; length]).await?;
    let line = line.trim().trim_end_matches(" HTTP/1.1").to_owned();
    let count = {
        let mut record = record.lock();
        record.push(Executed { line, approvals, has_timeout });
        record.len()
    };
    let status = if count <= failures { "503 Failed" } else { "200 OK" };
    let answer = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 4\r\n\r\ndone");
    connection.write_all(answer.as_bytes()).await
}

/// The proxies that send bodies to the authority, and so share these tests.
#[derive(Clone, Copy, Debug)]
pub enum Front {
    Envoy,
    /// `approvalctl proxy`
    Builtin,
}

/// Makes two tests of a function, one for each [`Front`].
macro_rules! with_each_front {
    ($($(#[$builtin:meta])? $name:ident),+ $(,)?) => {$(
        mod $name {
            #[tokio::test]
            #[ignore = "needs Envoy"]
            async fn envoy() {
                super::$name($crate::proxy::envoy::Front::Envoy).await;
            }

            #[tokio::test]
            $(#[$builtin])?
            async fn builtin() {
                super::$name($crate::proxy::envoy::Front::Builtin).await;
            }
        }
    )+};
}
use with_each_front;

/// A running Envoy with the configuration of the example, or the built-in proxy in its place.
pub struct Envoy {
    pub address: SocketAddr,
    _child: Child,
    _dir: TempDir,
}

/// A response through a proxy.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    /// In lower case.
    pub headers: String,
    pub body: String,
}

impl Answer {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|why| panic!("{why}: {self:?}"))
    }

    /// The HTTP status, and the status in the body if it has one: `403 denied`, or `200`.
    pub fn outcome(&self) -> String {
        let body: Value = serde_json::from_str(&self.body).unwrap_or_default();
        format!("{} {}", self.status, body["approval_status"].as_str().unwrap_or_default())
            .trim()
            .to_owned()
    }

    pub fn id(&self) -> String {
        self.json()["approval_id"].as_str().expect("an approval").to_owned()
    }
}

impl Envoy {
    pub async fn start(authority: SocketAddr, backend: SocketAddr) -> Self {
        Self::with(authority, backend, &[]).await
    }

    pub async fn or_builtin(front: Front, authority: SocketAddr, backend: SocketAddr) -> Self {
        match front {
            Front::Envoy => Self::start(authority, backend).await,
            Front::Builtin => {
                let ReverseProxy { address, child, dir, .. } =
                    ReverseProxy::start(authority, backend).await;
                Self { address, _child: child, _dir: dir }
            }
        }
    }

    /// With parts of the configuration replaced.
    pub async fn with(authority: SocketAddr, backend: SocketAddr, edits: &[(&str, &str)]) -> Self {
        let example = Path::new(env!("CARGO_WORKSPACE_DIR")).join("examples/envoy/envoy.yaml");
        let mut config = std::fs::read_to_string(example).expect("the example");
        let ports = [
            ("port_value: 10000", "port_value: 0".to_owned()),
            ("port_value: 8081", format!("port_value: {}", backend.port())),
            ("port_value: 50051", format!("port_value: {}", authority.port())),
        ];
        let edits = edits.iter().map(|(from, to)| (*from, (*to).to_owned()));
        for (from, to) in edits.chain(ports) {
            assert!(config.contains(from), "{from}");
            config = config.replacen(from, &to, 1);
        }
        Self::with_config(&config).await
    }

    /// With a configuration of the test's own. Requests go to its first listener.
    pub async fn with_config(config: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let mut config = config.to_owned();
        config += "admin: { address: { socket_address: { address: 127.0.0.1, port_value: 0 } } }\n";
        let file = dir.path().join("envoy.yaml");
        std::fs::write(&file, config).unwrap();

        let mut command = Command::new(tool("envoy"));
        let admin = dir.path().join("admin");
        command.args(["--disable-hot-restart", "--concurrency", "1", "-c"]).arg(&file);
        command.arg("--admin-address-path").arg(&admin);
        command.env("BACKEND", "backend-token-for-tests").kill_on_drop(true);
        let mut child =
            command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("an Envoy");
        let mut log = log_of(&mut child);
        until(&mut log, "starting main dispatch loop").await;
        tokio::spawn(async move { while log.recv().await.is_some() {} });
        let admin = std::fs::read_to_string(admin).expect("its address");
        let listeners = send(admin.parse().expect("an address"), "GET /listeners", &[], "").await;
        let (_, address) = listeners.body.split_once("::").expect("a listener");
        let address = address.lines().next().expect("a line");
        Self { address: address.parse().expect("an address"), _child: child, _dir: dir }
    }

    /// Names a backend of the policy in each check.
    pub async fn for_backend(name: &str, authority: SocketAddr, backend: SocketAddr) -> Self {
        let (from, to) = naming(name);
        Self::with(authority, backend, &[(from, &to)]).await
    }

    /// Sends a request exactly as it is written.
    pub async fn send(&self, line: &str, headers: &[(&str, &str)], body: &str) -> Answer {
        send(self.address, line, headers, body).await
    }

    pub async fn delete(&self, workspace: &str) -> Answer {
        self.send(&format!("DELETE /workspaces/{workspace}"), &[], "").await
    }
}

/// The edit of the example's configuration that names a backend.
fn naming(backend: &str) -> (&'static str, String) {
    ("{ backend: api }", format!("{{ backend: {backend} }}"))
}

pub async fn send(address: SocketAddr, line: &str, headers: &[(&str, &str)], body: &str) -> Answer {
    exchange(TcpStream::connect(address).await.expect("a proxy"), line, headers, body).await
}

/// Sends a request exactly as it is written, and reads the response.
pub async fn exchange(
    mut connection: impl AsyncRead + AsyncWrite + Unpin,
    line: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Answer {
    let mut request = format!("{line} HTTP/1.1\r\nhost: api\r\nconnection: close\r\n");
    for (name, value) in headers {
        write!(request, "{name}: {value}\r\n").unwrap();
    }
    let is_chunked = headers.iter().any(|(name, _)| *name == "transfer-encoding");
    if !body.is_empty() && !is_chunked {
        write!(request, "content-length: {}\r\n", body.len()).unwrap();
    }
    // One byte for each character, so that tests can send bytes that are not UTF-8.
    let mut bytes: Vec<u8> = request.chars().map(|c| c as u8).collect();
    bytes.extend(format!("\r\n{body}").bytes());
    connection.write_all(&bytes).await.expect("sent");
    let mut answer = Vec::new();
    connection.read_to_end(&mut answer).await.expect("an answer");
    let answer = String::from_utf8(answer).expect("text");
    let (head, body) =
        answer.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{line}: {answer:?}"));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    Answer { status, headers: head.to_ascii_lowercase(), body: body.to_owned() }
}

/// A server, a backend, and an Envoy between them.
pub struct Scene {
    pub envoy: Envoy,
    pub backend: Backend,
    pub server: TestServer,
    pub alice: Caller,
    pub database: Database,
}

impl Scene {
    pub async fn new() -> Self {
        Self::with(&[], 0).await
    }

    pub async fn behind(front: Front) -> Self {
        let database = Database::new().await;
        let server = ServerBuilder::new(&database.url).policy(&policy()).start().await;
        let backend = Backend::start().await;
        let envoy = Envoy::or_builtin(front, server.address, backend.address).await;
        let alice = server.caller("alice").await;
        Self { envoy, backend, server, alice, database }
    }

    /// The same gates in an [`observed`] backend.
    pub async fn observed() -> Self {
        let scene = Self::new().await;
        scene.server.reload(&observed(&policy()), &crate::server::tokens_text()).await;
        scene
    }

    /// With parts of Envoy's configuration replaced, and a backend whose first responses are
    /// failures.
    pub async fn with(edits: &[(&str, &str)], failures: usize) -> Self {
        let database = Database::new().await;
        let server = ServerBuilder::new(&database.url).policy(&policy()).start().await;
        let backend = Backend::that_fails(failures).await;
        let envoy = Envoy::with(server.address, backend.address, edits).await;
        let alice = server.caller("alice").await;
        Self { envoy, backend, server, alice, database }
    }
}
