//! Two servers behind nginx, Caddy and Envoy, with the configurations of the guide.

use std::{fs, net::SocketAddr, path::PathBuf, time::Duration};

use rcgen::SanType;
use tempfile::TempDir;
use tokio::{
    net::TcpStream,
    process::{Child, Command},
};

use crate::{
    certificates::{Authority, Certified},
    documents::read,
    hook::actions,
    poll::eventually,
    port::unused_address,
    relay::Relay,
    server::{Process, ServerBuilder, policy_text},
    tool::{listening, tool},
};

/// The name in the certificates of the clients.
pub const CLIENT_NAME: &str = "backend.test";

const TOOLS: &str = "
[backends.tools.mcp]
path = '/mcp'

[[backends.tools.tools]]
tool = 'delete'
action = 'delete_workspace'
workspace_id = 'arguments:/workspace'
";

pub fn policy() -> String {
    format!("{}\n{}{TOOLS}", policy_text(), actions())
}

/// The servers, which keep their addresses when they restart.
pub struct Servers {
    database_url: String,
    certificate: Certified,
    pub ca: Authority,
    addresses: [SocketAddr; 2],
    /// Between the balancers and each server.
    pub relays: [Relay; 2],
}

impl Servers {
    pub async fn new(database_url: &str) -> Self {
        let ca = Authority::new("deployment");
        let certificate = ca.certify_with(&["approvals.example.com"], |params| {
            params.subject_alt_names.push(SanType::IpAddress([127, 0, 0, 1].into()));
        });
        let addresses = [unused_address(), unused_address()];
        let relay = |server: usize| Relay::new(addresses[server], Duration::ZERO);
        let relays = [relay(0).await, relay(1).await];
        Self { database_url: database_url.to_owned(), certificate, ca, addresses, relays }
    }

    pub async fn start(&self, server: usize) -> Process {
        ServerBuilder::new(&self.database_url)
            .policy(&policy())
            .certificates(&self.certificate, &self.ca, ("requester", CLIENT_NAME))
            .settings(&[("SERVER__LISTEN", &self.addresses[server].to_string())])
            .spawn()
            .await
    }
}

/// A balancer that terminates TLS.
pub struct Balancer {
    pub name: &'static str,
    pub address: SocketAddr,
    /// Words of its answer while no server is running.
    pub outage: &'static str,
    _process: Child,
}

pub struct Balancers {
    pub http: Vec<Balancer>,
    /// Envoy's listener that passes TLS through.
    pub tcp: SocketAddr,
    dir: TempDir,
}

impl Balancers {
    pub async fn start(servers: &Servers) -> Self {
        let dir = tempfile::tempdir().unwrap();
        servers.certificate.write(dir.path());
        fs::write(dir.path().join("ca.pem"), servers.ca.pem()).unwrap();
        let tcp = unused_address();
        let mut http = Vec::new();
        let nginx = ["-p", ".", "-g", "daemon off; master_process off;", "-c"];
        let envoy = ["--disable-hot-restart", "--concurrency", "1", "-l", "error", "-c"];
        for (name, arguments, file, outage) in [
            ("nginx", &nginx[..], "nginx.conf", "502"),
            ("caddy", &["run", "--config"], "Caddyfile", "502"),
            ("envoy", &envoy, "envoy.yaml", "upstream connect error"),
        ] {
            let address = unused_address();
            let mut config = read(&format!("examples/load-balancers/{file}"));
            let [one, two] = servers.relays.each_ref().map(|relay| relay.address.port());
            for separator in [":", ", port_value: "] {
                for (host, port, local) in [
                    ("10.0.0.1", 50051, one),
                    ("10.0.0.2", 50051, two),
                    ("0.0.0.0", 443, address.port()),
                    ("0.0.0.0", 8443, tcp.port()),
                ] {
                    let example = format!("{host}{separator}{port}");
                    config = config.replace(&example, &format!("127.0.0.1{separator}{local}"));
                }
            }
            let config = config.replace("//:443", &format!("//:{}", address.port()));
            fs::write(dir.path().join(file), config.replace("0.0.0.0", "127.0.0.1")).unwrap();
            let mut command = Command::new(tool(name));
            // nginx reads the variable NGINX as a list of sockets.
            command.env_clear().env("HOME", dir.path()).current_dir(dir.path());
            let process = listening(command.args(arguments).arg(file), address).await;
            http.push(Balancer { name, address, outage, _process: process });
        }
        eventually("the TCP balancer listens", async || TcpStream::connect(tcp).await.is_ok())
            .await;
        Self { http, tcp, dir }
    }

    /// A file next to the configurations, such as `ca.pem`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }
}
