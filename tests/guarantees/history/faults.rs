//! The faults of a run: servers are killed and started again, or stopped for a while; COMMITs and
//! their responses are lost; the database crashes.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use approval_store::postgres::{Cluster, Keep};
use fastrand::Rng;
use nix::sys::signal::Signal;
use test_support::{
    database::{cluster_dir, installation},
    history::{client::Address, outcome::Figures},
    processes::{processes, signal},
    relay::{CommitAction, Relay},
    server::{Process, ServerBuilder},
};
use tokio::sync::watch;

/// One in so many COMMITs loses its response, or does not arrive.
const RESPONSE_LOST_ONE_IN: u64 = 30;
const COMMIT_LOST_ONE_IN: u64 = 60;

/// Faults in a run, beside lost COMMITs. Every sixth crashes the database.
const FAULTS: usize = 18;
const CRASH_EVERY: usize = 6;

/// A PostgreSQL that can crash.
pub struct Postgres {
    dir: PathBuf,
    pub cluster: Cluster,
}

impl Postgres {
    pub async fn start() -> Self {
        let dir = cluster_dir();
        let cluster = run(&dir, Keep::Data).await;
        Self { dir, cluster }
    }

    /// The servers retry after a deadlock, so only the log shows it. Each start empties the log.
    pub fn assert_no_deadlock(&self) {
        let log = std::fs::read_to_string(self.dir.join("postgres.log")).unwrap();
        assert!(!log.contains("deadlock detected"), "{log}");
    }

    /// Does what `pg_ctl stop -m immediate` does, and starts it again. The last start removes the
    /// data at the end.
    async fn crash(self, keep: Keep) -> Self {
        self.assert_no_deadlock();
        let Self { dir, cluster } = self;
        signal(&processes(&cluster)[..1], Signal::SIGQUIT);
        while cluster.pid().is_some() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        cluster.stop();
        let cluster = run(&dir, keep).await;
        Self { dir, cluster }
    }
}

async fn run(dir: &Path, keep: Keep) -> Cluster {
    Cluster::start(&installation(), dir, &[], keep).await.unwrap()
}

/// A server behind a proxy.
pub struct Replica {
    proxy: Relay,
    process: tokio::sync::Mutex<Process>,
    address: watch::Sender<Option<SocketAddr>>,
}

impl Replica {
    pub async fn start(url: &str, policy: &str, mut rng: Rng) -> Self {
        let proxy = Relay::to_database(url).await;
        let process = ServerBuilder::new(&proxy.url).policy(policy).spawn().await;
        proxy.each(move || match rng.u64(..) {
            chance if chance % RESPONSE_LOST_ONE_IN == 0 => CommitAction::AnswerLost,
            chance if chance % COMMIT_LOST_ONE_IN == 1 => CommitAction::Lost,
            _ => CommitAction::Passed,
        });
        let address = watch::Sender::new(Some(process.address));
        Self { proxy, process: process.into(), address }
    }

    pub fn address(&self) -> Address {
        self.address.subscribe()
    }

    /// How many COMMITs, or their responses, were lost.
    pub fn lost(&self) -> usize {
        self.proxy.disrupted()
    }

    /// Returns when the server applies this policy.
    pub async fn reload(&self, policy: &str) {
        let mut process = self.process.lock().await;
        process.write("policy.toml", policy);
        process.signal(Signal::SIGHUP);
        process.logs("reloaded the policy and the tokens").await;
    }

    async fn kill_and_restart(&self, dead_for: Duration) {
        let mut process = self.process.lock().await;
        let policy = std::fs::read_to_string(process.file("policy.toml")).unwrap();
        process.child.kill().await.unwrap();
        self.address.send_replace(None);
        tokio::time::sleep(dead_for).await;
        *process = ServerBuilder::new(&self.proxy.url).policy(&policy).spawn().await;
        self.address.send_replace(Some(process.address));
    }

    async fn stop_for_a_while(&self, time: Duration) {
        let process = self.process.lock().await;
        process.signal(Signal::SIGSTOP);
        tokio::time::sleep(time).await;
        process.signal(Signal::SIGCONT);
    }
}

/// Causes one fault after the other, with pauses between them. Returns the restarted database.
pub async fn inject(
    replicas: &[Replica],
    mut postgres: Postgres,
    mut rng: Rng,
    figures: &mut Figures,
) -> Postgres {
    for fault in 1..=FAULTS {
        tokio::time::sleep(Duration::from_millis(rng.u64(200..800))).await;
        let replica = rng.choice(replicas).unwrap();
        if fault % CRASH_EVERY == 0 {
            let keep = if fault == FAULTS { Keep::Nothing } else { Keep::Data };
            postgres = postgres.crash(keep).await;
            figures.crashes += 1;
        } else if fault % 2 == 0 {
            replica.kill_and_restart(Duration::from_millis(rng.u64(0..500))).await;
            figures.kills += 1;
        } else {
            replica.stop_for_a_while(Duration::from_millis(rng.u64(1000..3000))).await;
            figures.stops += 1;
        }
    }
    postgres
}
