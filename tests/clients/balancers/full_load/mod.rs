//! The deployment that we recommend carries a platform: two servers with the chart's memory, behind
//! each example of a balancer, with PostgreSQL 2 ms away. One principal serves 500 tenants.
//!
//! With `--nocapture`, it prints how long calls take and streams need to recover.

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use approval_client::{Gate, Token};
use approval_store::postgres::{Cluster, Keep};
use futures_util::future::join_all;
use nix::sys::signal::Signal;
use test_support::{
    database::{Database, cluster_dir, deploy, installation},
    harness::{binding, request},
    notify::{Endpoint, until_followed},
    poll::eventually,
    receiver::Receiver,
    server::{Process, ServerBuilder},
};
use tokio::{
    sync::Mutex,
    task::block_in_place,
    time::{sleep, timeout},
};

use self::{
    distance::distant_url,
    subscriber::{Log, Subscriber, Topic},
    workload::{
        ClientProcess, Observations, gate_builder, request_all, start_approver, start_platform,
    },
};
use super::deployment::{self, Balancer, CHART_MEMORY_MIB, Servers};

mod distance;
mod subscriber;
mod workload;

const ROUND_TRIP: Duration = Duration::from_millis(2);

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(180);

/// The tenant with a backlog. A quarter of the streams follow one of its teams each.
const BIG_TENANT: &str = "big";
const TEAMS: usize = 500;
const BACKLOG_PER_TEAM: usize = 10;
const OTHER_TENANTS: usize = 499;

/// An action whose requests nobody decides.
const BACKLOG_ACTION: &str = "secret_write";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scene {
    RollingRestart,
    PolicyReload,
    DatabaseRestart,
    Cancellations,
    PlatformRestartWithCursors,
    PlatformRestartWithSnapshots,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs nginx, and takes minutes"]
async fn platform_survives_each_scene_behind_nginx() {
    // A principal gets 615 streams from a server, and one server is down during a restart.
    play_all_scenes("nginx", 500).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs Caddy, and takes minutes"]
async fn platform_survives_each_scene_behind_caddy() {
    play_all_scenes("caddy", 2_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs Envoy, and takes minutes"]
async fn platform_survives_each_scene_behind_envoy() {
    play_all_scenes("envoy", 2_000).await;
}

async fn play_all_scenes(balancer: &'static str, streams: usize) {
    // Each of these tests needs the whole machine. `.config/nextest.toml` says the same.
    static MACHINE: Mutex<()> = Mutex::const_new(());
    let _machine = MACHINE.lock().await;
    let mut stage = Stage::start(balancer, streams).await;

    for scene in [
        Scene::RollingRestart,
        Scene::PolicyReload,
        Scene::DatabaseRestart,
        Scene::Cancellations,
        Scene::PlatformRestartWithCursors,
        Scene::PlatformRestartWithSnapshots,
    ] {
        stage.play(scene).await;
    }

    stage.assert_nothing_is_lost_or_repeated().await;
}

fn tenant(number: usize) -> String {
    format!("tenant-{}", number % OTHER_TENANTS)
}

fn team(number: usize) -> String {
    format!("team-{number}")
}

/// The clients come first, so that they stop before the servers.
struct Stage {
    /// `None` only during a restart, like `cluster`.
    platform: Option<ClientProcess>,
    approver: ClientProcess,
    subscribers: Vec<Arc<Subscriber>>,
    seen: Arc<Observations>,
    /// Another process of the platform, which keeps running.
    worker: Gate,
    balancer: Balancer,
    running: Vec<Process>,
    servers: Servers,
    peak_kib: i64,
    webhook: Endpoint,
    receiver: Receiver,
    /// The events from before the webhook was configured.
    backlog: Log,
    database: Database,
    cluster: Option<Cluster>,
    cluster_dir: PathBuf,
}

impl Stage {
    async fn start(balancer: &'static str, streams: usize) -> Self {
        let cluster_dir = cluster_dir();
        let cluster = Cluster::start(&installation(), &cluster_dir, &[], Keep::Data).await.unwrap();
        deploy(&cluster, "approvals").await;
        let database = Database::of(&cluster, "approvals");
        let seen = Arc::new(Observations::default());
        create_backlog(&database, &seen).await;
        let backlog = Log::read(&database.owner_url).await;

        let receiver = Receiver::new().await;
        let webhook = Endpoint::audit(&receiver);
        let servers = Servers::new(&distant_url(&database.url, ROUND_TRIP)).await;
        let running = join_all([0, 1].map(|server| start_server(&servers, server, &webhook))).await;
        until_followed(&database, "audit").await;
        let balancer = Balancer::start(balancer, &servers, &servers.addresses).await;

        let teams = (0..streams / 4)
            .map(|number| Topic { tenant: BIG_TENANT.to_owned(), team: Some(team(number)) });
        let tenants = (0..).map(|number| Topic { tenant: tenant(number), team: None });
        let subscribers: Vec<_> = teams.chain(tenants).take(streams).map(Subscriber::new).collect();

        let mut stage = Self {
            platform: Some(start_platform(&balancer, &subscribers, &seen).await),
            approver: start_approver(&balancer, &seen).await,
            worker: gate_builder(&balancer, "backend").connect().await.unwrap(),
            subscribers,
            seen,
            balancer,
            running,
            servers,
            peak_kib: 0,
            webhook,
            receiver,
            backlog,
            database,
            cluster: Some(cluster),
            cluster_dir,
        };
        stage.until_streams_are_current().await;
        stage
    }

    async fn play(&mut self, scene: Scene) {
        self.seen.approver.take();
        self.seen.polls.take();
        let interruptions_before = self.interruptions();
        let start = Instant::now();

        match scene {
            Scene::RollingRestart => self.restart_servers().await,
            Scene::PolicyReload => self.reload_policy().await,
            Scene::DatabaseRestart => self.restart_database().await,
            Scene::Cancellations => self.cancel_calls().await,
            Scene::PlatformRestartWithCursors | Scene::PlatformRestartWithSnapshots => {
                self.restart_platform(scene).await;
            }
        }
        self.until_streams_are_current().await;
        let recovery = start.elapsed();
        self.until_everybody_has_worked().await;

        let interruptions = self.interruptions() - interruptions_before;
        let approver = self.seen.approver.take();
        let polls = self.seen.polls.take();
        println!(
            "{} {scene:?}: streams current after {recovery:.1?} and {interruptions} interruptions; \
             the approver's {approver:.1?}; {} of {} polls failed",
            self.balancer.name,
            polls.failures.len(),
            polls.count,
        );
        // PostgreSQL may stay down for longer than a call's deadline. And nginx makes two TLS
        // handshakes for each stream, which on a busy machine delay the approver's own.
        if scene != Scene::DatabaseRestart && self.balancer.name != "nginx" {
            assert_eq!(approver.failures, [""; 0], "{scene:?}");
        }
        if scene == Scene::Cancellations {
            assert_eq!(interruptions, 0);
        }
    }

    async fn restart_servers(&mut self) {
        for server in 0..self.running.len() {
            let old = self.running.remove(0);
            self.peak_kib = self.peak_kib.max(old.peak_kib());
            old.stop().await;
            self.running.push(start_server(&self.servers, server, &self.webhook).await);
        }
    }

    async fn reload_policy(&mut self) {
        for server in &mut self.running {
            let policy = fs::read_to_string(server.file("policy.toml")).unwrap();
            let newcomer = binding("viewer", "stranger", "workspaces = ['*']");
            server.write("policy.toml", &(policy + &newcomer));
            server.signal(Signal::SIGHUP);
            server.logs("reloaded the policy and the tokens").await;
        }
    }

    async fn restart_database(&mut self) {
        block_in_place(|| self.cluster.take().unwrap().stop());
        let cluster = Cluster::start(&installation(), &self.cluster_dir, &[], Keep::Nothing).await;
        self.cluster = Some(cluster.unwrap());
    }

    /// The platform cancels 50 waiting calls at once, three times a second.
    async fn cancel_calls(&self) {
        let backend = self.balancer.caller("backend").await;
        let mut call = request("w1", BACKLOG_ACTION);
        call.namespace = tenant(0);
        call.wait = Some(Duration::from_secs(30).try_into().unwrap());

        let mut bursts = tokio::time::interval(Duration::from_secs(1) / 3);
        for _ in 0..15 {
            bursts.tick().await;
            let cancel_soon = |_| timeout(Duration::from_millis(2), backend.ask(call.clone()));
            join_all((0..50).map(cancel_soon)).await;
        }
    }

    async fn restart_platform(&mut self, scene: Scene) {
        block_in_place(|| self.platform.take().unwrap().kill());
        if scene == Scene::PlatformRestartWithSnapshots {
            self.subscribers.iter().for_each(|subscriber| subscriber.forget_cursor());
        }
        self.platform = Some(start_platform(&self.balancer, &self.subscribers, &self.seen).await);
    }

    /// Gives every stream a new event, while it may still be reconnecting, and waits until it has
    /// caught up.
    async fn until_streams_are_current(&mut self) {
        let topics: BTreeSet<&Topic> = self.subscribers.iter().map(|it| &it.topic).collect();
        let operations = topics.into_iter().map(|Topic { tenant, team }| {
            self.seen.new_operation(tenant, team.as_deref().unwrap_or("w1"), BACKLOG_ACTION)
        });
        request_all(&self.worker, operations.collect()).await;

        let log = Log::read(&self.database.owner_url).await;
        let mut behind = self.subscribers.clone();
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            self.assert_clients_are_running();
            behind.retain(|it| !it.has_reached(log.last_revision(&it.topic)));
            let Some(example) = behind.first() else { return };
            assert!(Instant::now() < deadline, "{} streams are behind: {example:?}", behind.len());
            sleep(Duration::from_millis(100)).await;
        }
    }

    async fn until_everybody_has_worked(&mut self) {
        let runs = self.seen.runs.lock().len();
        let stops = self.seen.stops.load(Ordering::Relaxed);
        eventually("a cycle and a stop have completed", async || {
            self.assert_clients_are_running();
            self.seen.runs.lock().len() > runs && self.seen.stops.load(Ordering::Relaxed) > stops
        })
        .await;
    }

    fn assert_clients_are_running(&mut self) {
        self.approver.assert_running();
        self.platform.as_mut().unwrap().assert_running();
    }

    fn interruptions(&self) -> usize {
        self.subscribers.iter().map(|subscriber| subscriber.interruptions()).sum()
    }

    async fn assert_nothing_is_lost_or_repeated(mut self) {
        // Otherwise the streams would get ahead of the log that is read here.
        block_in_place(|| self.platform.take().unwrap().kill());
        let log = Log::read(&self.database.owner_url).await;
        let events: usize = self.subscribers.iter().map(|it| it.assert_matches(&log)).sum();

        let runs = self.seen.runs.lock().clone();
        assert_eq!(runs.iter().find(|(_, times)| **times > 1), None);

        // A webhook may get an event twice.
        let mut undelivered = &log.positions() - &self.backlog.positions();
        while !undelivered.is_empty() {
            let event = self.receiver.next().await.json();
            let tenant = event["namespace"].as_str().unwrap().to_owned();
            undelivered.remove(&(tenant, event["revision"].as_str().unwrap().parse().unwrap()));
        }

        let peak_kib = self.running.iter().map(Process::peak_kib).fold(self.peak_kib, i64::max);
        println!(
            "{}: {events} events received, {} operations run, at most {} MiB in a server",
            self.balancer.name,
            runs.len(),
            peak_kib / 1024
        );
    }
}

async fn start_server(servers: &Servers, server: usize, webhook: &Endpoint) -> Process {
    let everywhere = "namespaces = ['*']\nworkspaces = ['*']";
    let policy = deployment::policy() + &binding("viewer", "backend", everywhere);
    let builder = servers.builder(server).policy(&policy).config(&webhook.config);
    builder.max_memory_mib(CHART_MEMORY_MIB).spawn().await
}

/// Uses a server of its own, next to the database and without a webhook.
async fn create_backlog(database: &Database, seen: &Observations) {
    let server = ServerBuilder::new(&database.url).spawn().await;
    let token = Token::fixed("backend-token-for-tests").unwrap();
    let gate = Gate::builder(format!("http://{}", server.address)).token(token);

    let teams = (0..TEAMS).cycle().take(TEAMS * BACKLOG_PER_TEAM);
    let backlog = teams.map(|number| seen.new_operation(BIG_TENANT, &team(number), BACKLOG_ACTION));
    request_all(&gate.connect().await.unwrap(), backlog.collect()).await;
    server.stop().await;
}
