//! A PostgreSQL with a standby.

use std::{
    os::unix::{fs::MetadataExt, process::CommandExt},
    path::{Path, PathBuf},
    process::Command,
};

use approval_store::postgres::{Cluster, Keep};
use nix::sys::signal::Signal;
use tokio_postgres::Client;

use crate::{
    database::{cluster_dir, connect, deploy, installation},
    poll::eventually,
    processes::{processes, signal},
};

/// A primary and its synchronous standby.
pub struct Pair {
    pub primary: Cluster,
    pub standby: Cluster,
    standby_dir: PathBuf,
}

impl Pair {
    pub async fn start() -> Self {
        let pair = Self::start_asynchronous().await;
        let admin = connect(&pair.primary.url("postgres")).await;
        let synchronous = "ALTER SYSTEM SET synchronous_standby_names = '*'";
        admin.batch_execute(synchronous).await.unwrap();
        admin.batch_execute("SELECT pg_reload_conf()").await.unwrap();
        let follows = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'sync'";
        until_positive(&admin, follows).await;
        pair
    }

    pub async fn start_asynchronous() -> Self {
        let dir = cluster_dir();
        let primary = Cluster::start(&installation(), &dir, &[], Keep::Nothing).await.unwrap();
        deploy(&primary, "approvals").await;

        // Within the primary's directory, and so removed with it.
        let standby_dir = dir.join("standby");
        base_backup(&dir, &standby_dir);
        let standby = Cluster::start(&installation(), &standby_dir, &[], Keep::Data).await.unwrap();
        Self { primary, standby, standby_dir }
    }

    /// Waits until the standby has replayed every commit so far.
    pub async fn until_replicated(&self) {
        let primary = connect(&self.primary.url("postgres")).await;
        let row = primary.query_one("SELECT pg_current_wal_flush_lsn()::text", &[]).await.unwrap();
        let end: &str = row.get(0);
        let replayed = format!("SELECT count(*) WHERE pg_last_wal_replay_lsn() >= '{end}'");
        until_positive(&connect(&self.standby.url("postgres")).await, &replayed).await;
    }

    /// The primary's machine dies, its WAL senders too.
    pub fn lose_primary(&self) {
        signal(&processes(&self.primary), Signal::SIGKILL);
    }

    /// The primary's machine dies, and the WAL that the standby has not written is lost. Then the
    /// standby is promoted.
    pub async fn fail_over(self) -> (Cluster, Cluster) {
        self.lose_primary();
        self.promote().await
    }

    /// Promotes the standby with the changes that it has.
    pub async fn promote(self) -> (Cluster, Cluster) {
        signal(&processes(&self.standby), Signal::SIGKILL);
        drop(self.standby);
        let promoted =
            Cluster::start(&installation(), &self.standby_dir, &[], Keep::Data).await.unwrap();
        let admin = connect(&promoted.url("postgres")).await;
        admin.batch_execute("SELECT pg_promote()").await.unwrap();
        (self.primary, promoted)
    }
}

fn base_backup(primary: &Path, standby: &Path) {
    let owner = std::fs::metadata(primary).unwrap();
    let mut command = Command::new(installation().bin().join("pg_basebackup"));
    command.arg("-h").arg(primary.join("socket")).args([
        "-U",
        "authority",
        "-R",
        "-c",
        "fast",
        "-D",
    ]);
    command.arg(standby.join("data")).current_dir("/");
    if nix::unistd::geteuid().is_root() {
        command.uid(owner.uid()).gid(owner.gid());
    }
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

pub async fn until_positive(client: &Client, query: &str) {
    eventually(&format!("this is positive: {query}"), async || {
        client.query_one(query, &[]).await.unwrap().get::<_, i64>(0) > 0
    })
    .await;
}
