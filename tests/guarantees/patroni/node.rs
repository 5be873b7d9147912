//! A node: a network namespace with an address of its own, and Patroni with its PostgreSQL in it.

use std::{
    fs::{self, File},
    os::unix::fs::chown,
    path::PathBuf,
    process::{Child, Command},
};

use nix::{sys::signal::Signal, unistd::User};
use parking_lot::Mutex;
use test_support::{database::installation, processes::signal};

use super::cluster::ETCD;

/// A link address that nobody has.
const UNUSED_MAC_ADDRESS: &str = "02:00:00:00:00:99";

/// An unprivileged user that may read everything, since Python can be below a closed home
/// directory.
const AS_POSTGRES: &str = "setpriv --reuid=postgres --regid=postgres --clear-groups \
    --inh-caps=+dac_read_search --ambient-caps=+dac_read_search --";

pub struct Node {
    pub name: String,
    pub address: String,
    dir: PathBuf,
    patroni: Mutex<Option<Child>>,
}

impl Node {
    /// Makes the namespace and starts Patroni in it.
    pub fn start(number: usize) -> Self {
        let name = format!("n{number}");
        let address = format!("10.77.0.1{number}");
        ip(&format!("netns add {name}"));
        ip(&format!("link add to-{name} type veth peer name eth0 netns {name}"));
        ip(&format!("link set to-{name} master nodes up"));
        ip(&format!("-n {name} addr add {address}/24 dev eth0"));
        ip(&format!("-n {name} link set eth0 up"));
        ip(&format!("-n {name} link set lo up"));
        let dir = PathBuf::from("/run").join(&name);
        fs::create_dir(&dir).unwrap();
        let user = User::from_name("postgres").unwrap().expect("the user postgres");
        chown(&dir, Some(user.uid.as_raw()), Some(user.gid.as_raw())).unwrap();
        let node = Self { name, address, dir, patroni: Mutex::default() };
        fs::write(node.dir.join("patroni.yml"), node.configuration()).unwrap();
        node.run();
        node
    }

    /// Patroni's own limits are a `ttl` of 20 and a `retry_timeout` of 3 seconds at least.
    fn configuration(&self) -> String {
        let Self { name, address, .. } = self;
        let dir = self.dir.display();
        let programs = installation();
        let programs = programs.bin().display();
        format!(
            r#"
scope: approvals
name: {name}
restapi: {{listen: "{address}:8008", connect_address: "{address}:8008"}}
etcd3: {{host: "{ETCD}:2379"}}
bootstrap:
  dcs:
    ttl: 20
    loop_wait: 2
    retry_timeout: 3
    synchronous_mode: true
    synchronous_mode_strict: true
    primary_start_timeout: 0
    postgresql: {{use_pg_rewind: true, use_slots: true}}
  initdb: [{{encoding: UTF8}}, {{locale: C}}]
postgresql:
  listen: "{address}:5432"
  connect_address: "{address}:5432"
  data_dir: {dir}/data
  bin_dir: {programs}
  pgpass: {dir}/pgpass
  authentication:
    superuser: {{username: postgres}}
    replication: {{username: replicator}}
  parameters: {{unix_socket_directories: {dir}}}
  pg_hba: ["local all all trust", "host all all 10.77.0.0/24 trust", "host replication all 10.77.0.0/24 trust"]
  remove_data_directory_on_rewind_failure: true
  remove_data_directory_on_diverged_timelines: true
"#
        )
    }

    /// Starts Patroni, which starts PostgreSQL.
    fn run(&self) {
        let python = std::env::var("PYTHON_PATRONI").expect("`make failover` sets it");
        let log = File::options().append(true).create(true).open(log_file(&self.name));
        let log = log.unwrap();
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.name]).args(AS_POSTGRES.split_whitespace());
        command.args([&python, "-m", "patroni"]).arg(self.dir.join("patroni.yml"));
        command.current_dir("/").stdout(log.try_clone().unwrap()).stderr(log);
        let patroni = command.spawn().unwrap();
        *self.patroni.lock() = Some(patroni);
    }

    /// Kills PostgreSQL's first process. Patroni lives.
    pub fn kill_postgres(&self) {
        let file = fs::read_to_string(self.dir.join("data/postmaster.pid")).unwrap();
        let pid = file.lines().next().and_then(|line| line.parse().ok()).unwrap();
        signal(&[pid], Signal::SIGKILL);
    }

    /// The machine dies. The network goes down first, so that peers get no reset.
    pub fn die(&self) {
        self.unplug();
        signal(&self.processes(), Signal::SIGKILL);
        let mut patroni = self.patroni.lock();
        patroni.take().unwrap().wait().unwrap();
    }

    /// The machine starts again after its death.
    pub fn boot(&self) {
        let _ = fs::remove_file(self.dir.join("data/postmaster.pid"));
        self.plug();
        self.run();
    }

    pub fn freeze(&self) {
        signal(&self.processes(), Signal::SIGSTOP);
    }

    pub fn thaw(&self) {
        signal(&self.processes(), Signal::SIGCONT);
    }

    /// Nothing reaches the node, and nothing leaves it.
    pub fn unplug(&self) {
        ip(&format!("link set to-{} down", self.name));
    }

    pub fn plug(&self) {
        ip(&format!("link set to-{} up", self.name));
    }

    /// Drops the packets that the node sends to these addresses.
    pub fn lose_packets_to(&self, addresses: &[&str]) {
        for address in addresses {
            ip(&format!(
                "-n {} neigh replace {address} lladdr {UNUSED_MAC_ADDRESS} dev eth0",
                self.name
            ));
        }
    }

    pub fn send_again_to(&self, addresses: &[&str]) {
        for address in addresses {
            ip(&format!("-n {} neigh del {address} dev eth0", self.name));
        }
    }

    fn processes(&self) -> Vec<i32> {
        let pids = ip(&format!("netns pids {}", self.name));
        pids.lines().map(|pid| pid.trim().parse().unwrap()).collect()
    }
}

/// Runs `ip` and returns its output.
pub fn ip(arguments: &str) -> String {
    let output = Command::new("ip").args(arguments.split_whitespace()).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "ip {arguments}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}

/// Logs stay after a run, in `target/tmp`.
pub fn log_file(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("failover-{name}.log"))
}
