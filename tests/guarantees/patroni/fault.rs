//! The ways in which a primary fails.

use std::time::Duration;

use test_support::database::connect;

use super::{
    cluster::{Cluster, ETCD, url},
    node::Node,
};
use crate::nothing_is_lost::failover::CANCEL;

/// How long a replaced primary keeps running beside the new one.
const OVERLAP_DURATION: Duration = Duration::from_secs(3);

/// How long COMMITs are cancelled.
const CANCEL_DURATION: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    SwitchedOver,
    PostgresKilled,
    MachineDead,
    MachineFrozen,
    MachineCutOff,
    /// The other nodes and etcd do not get its packets, but clients do.
    NodesCutOff,
    /// COMMITs that wait for the standby are cancelled. Then the machine dies, and they are lost.
    CommitsCancelled,
}

impl Fault {
    pub const ALL: [Self; 7] = [
        Self::SwitchedOver,
        Self::PostgresKilled,
        Self::MachineDead,
        Self::MachineFrozen,
        Self::MachineCutOff,
        Self::NodesCutOff,
        Self::CommitsCancelled,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::SwitchedOver => "planned switchover",
            Self::PostgresKilled => "PostgreSQL killed",
            Self::MachineDead => "machine dead",
            Self::MachineFrozen => "machine frozen for a while",
            Self::MachineCutOff => "machine cut off from all",
            Self::NodesCutOff => "machine cut off from other nodes",
            Self::CommitsCancelled => "COMMITs cancelled, machine dead",
        }
    }

    /// Lets the primary fail, waits for another one, and repairs the old one. Returns how many
    /// COMMITs were cancelled.
    pub async fn inject(self, cluster: &Cluster, primary: &Node) -> i64 {
        let nodes: Vec<_> = cluster.others(primary).map(|node| node.address.as_str()).collect();
        let all = [&nodes[..], &[ETCD]].concat();
        let mut cancelled = 0;
        match self {
            Self::SwitchedOver => cluster.switch_over(primary).await,
            Self::PostgresKilled => primary.kill_postgres(),
            Self::MachineDead => primary.die(),
            Self::MachineFrozen => primary.freeze(),
            Self::MachineCutOff => primary.unplug(),
            Self::NodesCutOff => primary.lose_packets_to(&all),
            Self::CommitsCancelled => {
                primary.lose_packets_to(&nodes);
                cancelled = cancel_commits(primary).await;
                primary.die();
            }
        }
        cluster.successor(primary).await;
        tokio::time::sleep(OVERLAP_DURATION).await;
        match self {
            Self::SwitchedOver | Self::PostgresKilled => {}
            Self::MachineDead => primary.boot(),
            Self::MachineFrozen => primary.thaw(),
            Self::MachineCutOff => primary.plug(),
            Self::NodesCutOff => primary.send_again_to(&all),
            Self::CommitsCancelled => {
                primary.send_again_to(&nodes);
                primary.boot();
            }
        }
        cancelled
    }
}

/// Cancels COMMITs that wait for the standby. The primary keeps their changes.
async fn cancel_commits(primary: &Node) -> i64 {
    let admin = connect(&url(&primary.address, "postgres", "postgres")).await;
    let mut cancelled = 0;
    let until = tokio::time::Instant::now() + CANCEL_DURATION;
    while tokio::time::Instant::now() < until {
        cancelled += admin.query_one(CANCEL, &[]).await.unwrap().get::<_, i64>(0);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cancelled
}
