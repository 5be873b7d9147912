//! Three nodes and their etcd.

use std::{
    fs::{self, File},
    process::{Child, Command},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use approval_store::schema::role::ROLE;
use futures_util::future::join_all;
use reqwest::StatusCode;
use serde_json::Value;
use test_support::database::{connect, store};

use super::node::{Node, ip, log_file};

/// The address of etcd. Clients use another one on the same interface, so that a node can lose one
/// and keep the other.
pub const ETCD: &str = "10.77.0.2";
const CLIENT_ADDRESS: &str = "10.77.0.1";

/// How often we look at the cluster, and how many times: for longer than any failover takes, with a
/// new base backup for the old primary.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const MAX_POLLS: usize = 900;

/// Longer than a planned switchover takes.
const SWITCHOVER_TIMEOUT: Duration = Duration::from_secs(60);

const SERVICE: &str = "service";

pub struct Cluster {
    nodes: Vec<Node>,
    http: reqwest::Client,
    is_synchronous: AtomicBool,
    /// etcd exits when the process namespace ends.
    _etcd: Child,
}

impl Cluster {
    /// Starts everything, in the network and the `/run` that `scripts/failover` has made for it.
    pub async fn start() -> Self {
        ip("link add nodes type bridge");
        ip(&format!("addr add {CLIENT_ADDRESS}/24 dev nodes"));
        ip(&format!("addr add {ETCD}/24 dev nodes"));
        ip("link set nodes up");
        let etcd = start_etcd();
        let nodes = (1..=3).map(|number| {
            let _ = fs::remove_file(log_file(&format!("n{number}")));
            Node::start(number)
        });
        let nodes = nodes.collect();
        let http = reqwest::Client::builder().timeout(Duration::from_secs(2)).build();
        let cluster = Self { nodes, http: http.unwrap(), is_synchronous: true.into(), _etcd: etcd };
        cluster.until_healthy().await;
        cluster
    }

    /// The URL of a database on whichever node is the primary.
    pub fn url(&self, login: &str, database: &str) -> String {
        let hosts: Vec<_> = self.nodes.iter().map(|node| node.address.as_str()).collect();
        url(&hosts.join(","), login, database) + " target_session_attrs=read-write"
    }

    /// Makes a database with the schema. Returns its URL for the service.
    pub async fn deploy(&self, database: &str) -> String {
        let admin = connect(&self.url("postgres", "postgres")).await;
        admin.batch_execute(&format!("CREATE DATABASE {database}")).await.unwrap();
        store(&self.url("postgres", database)).migrate().await.unwrap();
        let login = format!(
            "DO $$ BEGIN CREATE ROLE {SERVICE} LOGIN IN ROLE {ROLE};
            EXCEPTION WHEN duplicate_object THEN NULL; END $$"
        );
        admin.batch_execute(&login).await.unwrap();
        self.url(SERVICE, database)
    }

    /// Waits until all nodes agree on a primary that both others follow. Returns it.
    pub async fn until_healthy(&self) -> &Node {
        let is_synchronous = self.is_synchronous.load(Ordering::Relaxed);
        self.until("a cluster without faults", async || {
            let views = join_all(self.nodes.iter().map(|node| self.members(node))).await;
            let primaries = views.iter().map(|members| primary(members.as_ref()?, is_synchronous));
            let primaries: Option<Vec<_>> = primaries.collect();
            let (first, others) = primaries.as_ref()?.split_first()?;
            let node = self.nodes.iter().find(|node| node.name == *first);
            node.filter(|_| others.iter().all(|other| other == first))
        })
        .await
    }

    /// Waits until another node is the primary.
    pub async fn successor(&self, old: &Node) -> &Node {
        self.until("a new primary", async || {
            for node in self.others(old) {
                let answer = self.http.get(format!("http://{}:8008/primary", node.address));
                if answer.send().await.is_ok_and(|answer| answer.status() == StatusCode::OK) {
                    return Some(node);
                }
            }
            None
        })
        .await
    }

    /// Asks Patroni to make another node the primary.
    pub async fn switch_over(&self, old: &Node) {
        let url = format!("http://{}:8008/switchover", old.address);
        let body = format!("{{\"leader\": \"{}\"}}", old.name);
        let asked = self.http.post(url).timeout(SWITCHOVER_TIMEOUT).body(body).send().await;
        let answer = asked.unwrap();
        assert_eq!(answer.status(), StatusCode::OK, "{:?}", answer.text().await);
    }

    /// Switches to PostgreSQL's default, and lets Patroni promote a standby however far it lags.
    pub async fn make_asynchronous(&self) {
        let url = format!("http://{}:8008/config", self.until_healthy().await.address);
        let body = r#"{"synchronous_mode": false, "synchronous_mode_strict": false, "maximum_lag_on_failover": 1073741824}"#;
        let answer = self.http.patch(url).body(body).send().await.unwrap();
        assert_eq!(answer.status(), StatusCode::OK, "{:?}", answer.text().await);

        self.is_synchronous.store(false, Ordering::Relaxed);
        self.until_healthy().await;
    }

    pub fn others(&self, than: &Node) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(move |node| node.name != than.name)
    }

    /// The members of the cluster, as a node sees them.
    async fn members(&self, node: &Node) -> Option<Vec<Value>> {
        let asked = self.http.get(format!("http://{}:8008/cluster", node.address)).send().await;
        let view: Value = serde_json::from_slice(&asked.ok()?.bytes().await.ok()?).ok()?;
        view["members"].as_array().cloned()
    }

    async fn until<T>(&self, what: &str, look: impl AsyncFn() -> Option<T>) -> T {
        for _ in 0..MAX_POLLS {
            if let Some(found) = look().await {
                return found;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        panic!("still not {what}; see {}", log_file("n*").display())
    }
}

/// The name of the primary, if both others follow it. In a synchronous cluster, one must do so
/// synchronously.
fn primary(members: &[Value], is_synchronous: bool) -> Option<String> {
    let with = |key: &str, value: &str| members.iter().filter(|it| it[key] == value).count();
    let whole = with("state", "streaming") == 2
        && with("role", "sync_standby") == usize::from(is_synchronous);
    let leader = members.iter().find(|it| it["role"] == "leader" && it["state"] == "running")?;
    leader["name"].as_str().filter(|_| whole).map(str::to_owned)
}

pub fn url(hosts: &str, login: &str, database: &str) -> String {
    format!("host={hosts} user={login} dbname={database} sslmode=disable")
}

fn start_etcd() -> Child {
    let etcd = std::env::var("ETCD").expect("`make failover` sets it");
    let log = File::create(log_file("etcd")).unwrap();
    let clients = format!("http://{ETCD}:2379");
    let peers = format!("http://{ETCD}:2380");
    let mut command = Command::new(etcd);
    command.args(["--name", "etcd", "--data-dir", "/run/etcd"]);
    command.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
    command.args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers]);
    command.args(["--initial-cluster", &format!("etcd={peers}")]);
    command.stdout(log.try_clone().unwrap()).stderr(log);
    command.spawn().unwrap()
}
