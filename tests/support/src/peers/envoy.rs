//! A real Envoy in front of a backend.

use std::{net::SocketAddr, path::Path, process::Stdio};

use prost::Message;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::{
    documents::root,
    raw_http::{Answer, send},
    reverse_proxy::ReverseProxy,
    server::{log_of, until},
    tool::tool,
};

/// The proxies that send bodies to the authority, and so share these tests.
#[derive(Clone, Copy, Debug)]
pub enum Front {
    Envoy,
    /// `approvalctl proxy`
    Builtin,
}

/// A running Envoy with the configuration of the example, or the built-in proxy in its place.
pub struct Envoy {
    pub address: SocketAddr,
    _child: Child,
    _dir: TempDir,
}

impl From<ReverseProxy> for Envoy {
    fn from(ReverseProxy { address, child, dir, .. }: ReverseProxy) -> Self {
        Self { address, _child: child, _dir: dir }
    }
}

impl Envoy {
    pub async fn start(authority: SocketAddr, backend: SocketAddr) -> Self {
        Self::with(authority, backend, &[]).await
    }

    pub async fn or_builtin(front: Front, authority: SocketAddr, backend: SocketAddr) -> Self {
        match front {
            Front::Envoy => Self::start(authority, backend).await,
            Front::Builtin => ReverseProxy::start(authority, backend).await.into(),
        }
    }

    /// Starts Envoy with parts of the configuration replaced.
    pub async fn with(authority: SocketAddr, backend: SocketAddr, edits: &[(&str, &str)]) -> Self {
        let example = Path::new(env!("CARGO_WORKSPACE_DIR")).join("examples/envoy/envoy.yaml");
        let mut config = std::fs::read_to_string(example).unwrap();
        // The authority comes before the backend, whose port may happen to be 50051.
        let ports = [
            ("port_value: 10000", "port_value: 0".to_owned()),
            ("port_value: 50051", format!("port_value: {}", authority.port())),
            ("port_value: 8081", format!("port_value: {}", backend.port())),
        ];
        let edits = edits.iter().map(|(from, to)| (*from, (*to).to_owned()));
        for (from, to) in edits.chain(ports) {
            assert!(config.contains(from), "{from}");
            config = config.replacen(from, &to, 1);
        }
        Self::with_config(&config).await
    }

    /// Starts Envoy with a configuration of the test's own. Requests go to its first listener.
    pub async fn with_config(config: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut config = config.to_owned();
        config += "admin: { address: { socket_address: { address: 127.0.0.1, port_value: 0 } } }\n";
        let file = dir.path().join("envoy.yaml");
        std::fs::write(&file, config).unwrap();

        let mut command = Command::new(tool("envoy"));
        let admin = dir.path().join("admin");
        command.args(["--disable-hot-restart", "--concurrency", "1", "-c"]).arg(&file);
        command.arg("--admin-address-path").arg(&admin);
        command.env("BACKEND", "backend-token-for-tests").kill_on_drop(true);
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let mut log = log_of(&mut child);
        until(&mut log, "starting main dispatch loop").await;
        tokio::spawn(async move { while log.recv().await.is_some() {} });
        let admin = std::fs::read_to_string(admin).unwrap();
        let listeners = send(admin.parse().unwrap(), "GET /listeners", &[], "").await;
        let (_, address) = listeners.body.split_once("::").unwrap();
        let address = address.lines().next().unwrap();
        Self { address: address.parse().unwrap(), _child: child, _dir: dir }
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
pub fn naming(backend: &str) -> (&'static str, String) {
    ("{ backend: api }", format!("{{ backend: {backend} }}"))
}

/// The descriptor set of the Envoy example.
pub fn etcd_descriptors() -> Vec<u8> {
    let set = protox::compile(["etcd.proto"], [root().join("examples/envoy")]);
    set.unwrap().encode_to_vec()
}
