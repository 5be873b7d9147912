//! A real nginx and a real Caddy ask at `/check`, with the configurations of the examples. The
//! backend's own log shows what was executed.

use std::process::Stdio;

use tempfile::TempDir;
use tokio::{
    net::UnixStream,
    process::{Child, Command},
};

mod outages;
mod outcomes;
mod path_variants;
mod protocol;
mod traefik;
mod waiting;

const ROUTES: &str = r#"
[[backends.api.routes]]
request = "DELETE /workspaces/{workspace_id}"
action = "delete_workspace"

[[backends.api.routes]]
request = "POST /secrets/{workspace_id}"
action = "secret_write"
context = { name = "body:/name" }

# The configurations of the proxies do not know this route.
[[backends.api.routes]]
request = "DELETE /projects/{workspace_id}"
action = "delete_workspace"

[[backends.api.routes]]
request = "POST /uploads"
allow = true

[[backends.api.routes]]
request = "GET /{rest...}"
allow = true

[[backends.files.routes]]
request = "DELETE /workspaces/{workspace_id}"
action = "deprovision_workspace"
"#;

const CONFIG: &str = r#"
[proxy]
on_behalf_of = "nobody"
request_id = "X-Request-Id"
"#;

const DELETE: &str = "DELETE /workspaces/w1";

fn policy() -> String {
    policy_text() + ROUTES
}

#[derive(Clone, Copy, Debug)]
enum ProxyKind {
    Nginx,
    Caddy,
}

/// A running proxy. It listens on a Unix socket, because nginx cannot choose a free port.
struct Proxy {
    _child: Child,
    dir: TempDir,
}

impl Proxy {
    async fn send(&self, line: &str, headers: &[(&str, &str)], body: &str) -> Answer {
        let connection = UnixStream::connect(self.dir.path().join("socket")).await;
        exchange(connection.unwrap(), line, headers, body).await
    }
}

/// A server and a backend.
struct ForwardAuthApi {
    backend: Backend,
    server: Process,
    alice: Caller,
}

impl ForwardAuthApi {
    async fn new() -> (Database, Self) {
        let database = Database::new().await;
        let api = Self::on(&database.url, CONFIG).await;
        (database, api)
    }

    async fn on(url: &str, config: &str) -> Self {
        let server = ServerBuilder::new(url).policy(&policy()).config(config).spawn().await;
        Self { backend: Backend::start(None).await, alice: server.caller("alice").await, server }
    }

    /// Starts an example, with parts of its configuration replaced.
    async fn proxy(&self, kind: ProxyKind, edits: &[(&str, &str)]) -> Proxy {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("socket").display().to_string();
        let (name, files, arguments, ready): (_, &[&str], &[&str], _) = match kind {
            ProxyKind::Nginx => (
                "nginx",
                &["nginx.conf", "headers.conf", "no_body.conf"],
                &["-p", ".", "-c", "nginx.conf", "-g", "master_process off;"],
                "getrlimit",
            ),
            ProxyKind::Caddy => {
                ("caddy", &["Caddyfile"], &["run"], "serving initial configuration")
            }
        };
        let texts: Vec<_> =
            files.iter().map(|file| read(&format!("examples/{name}/{file}"))).collect();
        assert!(edits.iter().all(|(from, _)| texts.concat().contains(from)), "{edits:?}");
        for (file, text) in files.iter().zip(texts) {
            let text = edits.iter().fold(text, |text, (from, to)| text.replace(from, to));
            let text = text
                .replace("listen 127.0.0.1:10000", &format!("listen unix:{socket}"))
                .replace("bind 127.0.0.1", &format!("bind unix/{socket}"))
                .replace("127.0.0.1:50051", &self.server.address.to_string())
                .replace("127.0.0.1:8081", &self.backend.address.to_string())
                // The machine may be busy.
                .replace("timeout 2s", "timeout 30s");
            std::fs::write(dir.path().join(file), text).unwrap();
        }
        let token = "backend-token-for-tests";
        let header = format!("proxy_set_header Authorization \"Bearer {token}\";");
        std::fs::write(dir.path().join("token.conf"), header).unwrap();

        let mut command = Command::new(tool(name));
        // nginx reads the variable NGINX as a list of sockets.
        command.env_clear().env("HOME", dir.path()).env("BACKEND", token);
        command.args(arguments).current_dir(dir.path()).kill_on_drop(true);
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        until(&mut log_of(&mut child), ready).await;
        Proxy { _child: child, dir }
    }

    /// Sends a request that is held, and approves it.
    async fn approve(&self, proxy: &Proxy, line: &str, headers: &[(&str, &str)]) -> String {
        let held = proxy.send(line, headers, "").await;
        assert_eq!(held.outcome(), "403 pending_approval", "{held:?}");
        self.alice.approve(&held.id()).await.id
    }
}

/// Makes two tests of a function, one for each proxy.
macro_rules! with_each_proxy {
    ($($name:ident),+ $(,)?) => {$(
        mod $name {
            #[tokio::test]
            #[ignore = "needs nginx"]
            async fn nginx() {
                super::$name(super::ProxyKind::Nginx).await;
            }

            #[tokio::test]
            #[ignore = "needs Caddy"]
            async fn caddy() {
                super::$name(super::ProxyKind::Caddy).await;
            }
        }
    )+};
}
use test_support::{
    database::Database,
    documents::read,
    harness::Caller,
    http_backend::Backend,
    raw_http::{Answer, exchange},
    server::{Process, ServerBuilder, log_of, policy_text, until},
    tool::tool,
};
use with_each_proxy;
