//! Failovers to an asynchronous standby that lacks the latest uses of approvals. No server survives
//! to remember them.

use std::collections::BTreeMap;

use approval_client::proto::Outcome;

use super::cluster::Cluster;
use crate::{
    database::connect, guarantees::support::COUNT_APPROVALS, harness::Caller, poll::until_some,
    replication::until_positive, requests::delete_workspace, server::ServerBuilder,
};

const FAILOVERS: usize = 2;

/// How many operations are approved before each failover. Half of them run before it.
const OPERATIONS: usize = 20;

/// Returns a violation for each operation that was approved once, and allowed more often.
pub async fn fail_over_asynchronously(cluster: &Cluster) -> Vec<String> {
    cluster.make_asynchronous().await;
    let url = cluster.deploy("asynchronous").await;
    let mut runs = BTreeMap::new();

    for number in 0..FAILOVERS {
        let primary = cluster.until_healthy().await;
        let workspaces: Vec<_> = (0..OPERATIONS).map(|it| format!("w{number}-{it}")).collect();
        let server = ServerBuilder::new(&url).spawn().await;
        let backend = server.caller("backend").await;
        let alice = server.caller("alice").await;
        for workspace in &workspaces {
            backend.obtain_approval(&alice, delete_workspace(workspace)).await;
        }

        let owner_url = cluster.url("postgres", "asynchronous");
        let replicated = "SELECT (count(*) = 2)::integer::bigint FROM pg_stat_replication
            WHERE replay_lsn >= pg_current_wal_flush_lsn()";
        until_positive(&connect(&owner_url).await, replicated).await;
        let standbys: Vec<_> = cluster.others(primary).map(|node| node.address.as_str()).collect();
        primary.lose_packets_to(&standbys);
        run_each(&backend, &workspaces[..OPERATIONS / 2], &mut runs).await;

        drop(server);
        primary.die();
        let next = cluster.successor(primary).await;
        primary.send_again_to(&standbys);
        primary.boot();
        cluster.until_healthy().await;

        let count_approved = format!("{COUNT_APPROVALS} WHERE state = 'APPROVED'");
        let row = connect(&owner_url).await.query_one(&count_approved, &[]).await.unwrap();
        let lost = row.get::<_, i64>(0) - (OPERATIONS / 2) as i64;
        println!("asynchronous standby: {} -> {}, {lost} uses lost", primary.name, next.name);
        assert!(lost > 0, "no use was lost, so this failover tested nothing");

        let server = ServerBuilder::new(&url).spawn().await;
        run_each(&server.caller("backend").await, &workspaces, &mut runs).await;
    }

    runs.retain(|_, count| *count > 1);
    runs.iter().map(|(workspace, count)| format!("{workspace} was deleted {count} times")).collect()
}

/// Asks for each operation, and counts those that are allowed.
async fn run_each(backend: &Caller, workspaces: &[String], runs: &mut BTreeMap<String, usize>) {
    for workspace in workspaces {
        let ask = async || backend.ask(delete_workspace(workspace)).await.ok();
        if until_some("the gate answers", ask).await.outcome() == Outcome::Approved {
            *runs.entry(workspace.clone()).or_default() += 1;
        }
    }
}
