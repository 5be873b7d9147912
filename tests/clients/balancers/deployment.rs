//! Two servers behind nginx, Caddy and Envoy, with the configurations of the guide.

use std::{fs, net::SocketAddr, path::PathBuf, time::Duration};

use rcgen::SanType;
use tempfile::{NamedTempFile, TempDir};
use test_support::{
    certificates::{Authority, Certified},
    documents::read,
    harness::Caller,
    hook::actions,
    poll::eventually,
    port::unused_address,
    relay::Relay,
    server::{Process, ServerBuilder, policy_text},
    tool::{listening, tool},
};
use tokio::{
    net::TcpStream,
    process::{Child, Command},
};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};

/// The name in the certificates of the clients.
pub const CLIENT_NAME: &str = "backend.test";

/// `resources.limits.memory` in the Helm chart.
pub const CHART_MEMORY_MIB: u64 = 512;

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
    pub addresses: [SocketAddr; 2],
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
        self.builder(server).spawn().await
    }

    pub fn builder(&self, server: usize) -> ServerBuilder {
        ServerBuilder::new(&self.database_url)
            .policy(&policy())
            .certificates(&self.certificate, &self.ca, ("requester", CLIENT_NAME))
            .settings(&[("SERVER__LISTEN", &self.addresses[server].to_string())])
    }
}

/// A balancer that terminates TLS.
pub struct Balancer {
    pub name: &'static str,
    pub address: SocketAddr,
    /// Envoy's listener that passes TLS through. The others don't listen there.
    tcp: SocketAddr,
    /// Words of its answer while no server is running.
    pub outage: &'static str,
    _process: Child,
    _log: Log,
    dir: TempDir,
}

/// A balancer's log, which has a line for each failed call. A failing test prints its end.
struct Log(NamedTempFile);

impl Drop for Log {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read_to_string(&self.0).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("{}", lines[lines.len().saturating_sub(10)..].join("\n"));
        }
    }
}

impl Balancer {
    /// Starts `nginx`, `caddy` or `envoy` with its example, in which only the servers' addresses
    /// change. There are one or two.
    pub async fn start(name: &'static str, servers: &Servers, upstreams: &[SocketAddr]) -> Self {
        let nginx = ["-p", ".", "-g", "daemon off; master_process off;", "-c"];
        let envoy = ["--disable-hot-restart", "--concurrency", "1", "-l", "error", "-c"];
        let (arguments, file, outage) = match name {
            "nginx" => (&nginx[..], "nginx.conf", "502"),
            "caddy" => (&["run", "--config"][..], "Caddyfile", "502"),
            "envoy" => (&envoy[..], "envoy.yaml", "upstream connect error"),
            _ => panic!("no example for {name}"),
        };

        let address = unused_address();
        let tcp = unused_address();
        let mut config = read(&format!("examples/load-balancers/{file}"));
        if upstreams.len() == 1 {
            // Envoy would keep separate connections for an address that it has twice.
            let without_second = config.replace(" https://10.0.0.2:50051", "");
            config = without_second
                .split_inclusive('\n')
                .filter(|it| !it.contains("10.0.0.2"))
                .collect();
        }
        for separator in [":", ", port_value: "] {
            for (host, port, local) in [
                ("10.0.0.1", 50051, upstreams[0].port()),
                ("10.0.0.2", 50051, upstreams[upstreams.len() - 1].port()),
                ("0.0.0.0", 443, address.port()),
                ("0.0.0.0", 8443, tcp.port()),
            ] {
                let example = format!("{host}{separator}{port}");
                config = config.replace(&example, &format!("127.0.0.1{separator}{local}"));
            }
        }
        let config = config.replace("//:443", &format!("//:{}", address.port()));

        let dir = tempfile::tempdir().unwrap();
        servers.certificate.write(dir.path());
        fs::write(dir.path().join("ca.pem"), servers.ca.pem()).unwrap();
        fs::write(dir.path().join(file), config.replace("0.0.0.0", "127.0.0.1")).unwrap();

        // The balancer inherits the higher limit, which a service manager would give it.
        approval_runtime::process::open_files(0).unwrap();
        let log = Log(NamedTempFile::new().unwrap());
        let mut command = Command::new(tool(name));
        // nginx reads the variable NGINX as a list of sockets.
        command.env_clear().env("HOME", dir.path()).current_dir(dir.path());
        command.args(arguments).arg(file).stderr(log.0.reopen().unwrap());
        let process = listening(&mut command, address).await;
        Self { name, address, tcp, outage, _process: process, _log: log, dir }
    }

    /// A file next to the configuration, such as `ca.pem`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A new connection for the generated client, which hides no error behind a retry.
    pub async fn connect(&self) -> Channel {
        let ca = Certificate::from_pem(fs::read(self.file("ca.pem")).unwrap());
        let endpoint = Endpoint::from_shared(format!("https://{}", self.address)).unwrap();
        let endpoint = endpoint.tls_config(ClientTlsConfig::new().ca_certificate(ca)).unwrap();
        endpoint.connect().await.unwrap()
    }

    /// One of the tests' subjects, on a connection of its own.
    pub async fn caller(&self, subject: &str) -> Caller {
        Caller::over(self.connect().await, format!("Bearer {subject}-token-for-tests").parse().ok())
    }
}

/// All three balancers, in front of the servers' relays.
pub struct Balancers {
    pub http: Vec<Balancer>,
    /// Envoy's listener that passes TLS through.
    pub tcp: SocketAddr,
}

impl Balancers {
    pub async fn start(servers: &Servers) -> Self {
        let relays = servers.relays.each_ref().map(|relay| relay.address);
        let mut http = Vec::new();
        for name in ["envoy", "nginx", "caddy"] {
            http.push(Balancer::start(name, servers, &relays).await);
        }

        let tcp = http[0].tcp;
        eventually("the TCP balancer listens", async || TcpStream::connect(tcp).await.is_ok())
            .await;
        Self { http, tcp }
    }

    /// A file next to Envoy's configuration, such as `ca.pem`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.http[0].file(name)
    }
}
