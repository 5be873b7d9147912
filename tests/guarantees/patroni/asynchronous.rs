//! Failovers to an asynchronous standby that lacks the latest uses of approvals. No server survives
//! to remember them. Pipelines wait through each failover.

use std::collections::BTreeMap;

use approval_api::ask_again::NOTICE;
use approval_client::proto::{ApprovalState, Outcome};
use test_support::{
    database::connect,
    harness::Caller,
    poll::until_some,
    port::unused_address,
    program::{Person, Terminal},
    replication::until_positive,
    requests::delete_workspace,
    server::ServerBuilder,
};

use super::cluster::Cluster;
use crate::support::COUNT_APPROVALS;

const FAILOVERS: usize = 2;

/// How many operations are approved before each failover. Half of them run before it.
const OPERATIONS: usize = 20;

/// Returns a violation for each operation that was approved once, and allowed more often.
pub async fn fail_over_asynchronously(cluster: &Cluster) -> Vec<String> {
    cluster.make_asynchronous().await;
    let url = cluster.deploy("asynchronous").await;
    let mut runs = BTreeMap::new();
    let address = unused_address();
    let listen = address.to_string();
    let variables = [("APPROVAL_AUTHORITY_SERVER__LISTEN", listen.as_str())];
    let serve = || ServerBuilder::new(&url).variables(&variables).spawn();
    let runner = Person::of("backend", address);

    for number in 0..FAILOVERS {
        let primary = cluster.until_healthy().await;
        let workspaces: Vec<_> = (0..OPERATIONS).map(|it| format!("w{number}-{it}")).collect();
        let mut server = serve().await;
        let backend = server.caller("backend").await;
        let alice = server.caller("alice").await;
        for workspace in &workspaces {
            backend.obtain_approval(&alice, delete_workspace(workspace)).await;
        }
        let cancelled = Pipeline::start(&runner, format!("cancelled-{number}")).await;

        let owner_url = cluster.url("postgres", "asynchronous");
        let replicated = "SELECT (count(*) = 2)::integer::bigint FROM pg_stat_replication
            WHERE replay_lsn >= pg_current_wal_flush_lsn()";
        until_positive(&connect(&owner_url).await, replicated).await;
        let standbys: Vec<_> = cluster.others(primary).map(|node| node.address.as_str()).collect();
        primary.lose_packets_to(&standbys);
        run_each(&backend, &workspaces[..OPERATIONS / 2], &mut runs).await;
        let lost_pipeline = Pipeline::start(&runner, format!("lost-{number}")).await;

        server.child.kill().await.unwrap();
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

        let mut server = serve().await;
        run_each(&server.caller("backend").await, &workspaces, &mut runs).await;
        let alice = server.caller("alice").await;
        for pipeline in [cancelled, lost_pipeline] {
            pipeline.approve_and_finish(&alice, &mut runs).await;
        }
        // The next server needs the address.
        server.child.kill().await.unwrap();
    }

    runs.retain(|_, count| *count > 1);
    runs.iter().map(|(workspace, count)| format!("{workspace} was deleted {count} times")).collect()
}

/// An `approvalctl run` that waits for its approval.
struct Pipeline {
    workspace: String,
    terminal: Terminal,
}

impl Pipeline {
    async fn start(runner: &Person, workspace: String) -> Self {
        let terminal = runner.starts_pipeline(&workspace).await;
        Self { workspace, terminal }
    }

    /// Approves the request that it makes after the failover, and counts its runs.
    async fn approve_and_finish(self, approver: &Caller, runs: &mut BTreeMap<String, usize>) {
        let Self { workspace, terminal } = self;
        let request = until_some("the pipeline asks again", async || {
            let mut listed = approver.listed().await.into_iter();
            listed
                .find(|one| one.workspace_id == workspace && one.state() == ApprovalState::Pending)
        });
        approver.approve(&request.await.id).await;

        let (code, screen) = terminal.ends().await;
        let count = screen.lines().filter(|line| line.trim() == "ran").count();
        assert!(code == Some(0) && count > 0 && screen.contains(NOTICE), "{code:?}: {screen}");
        println!("pipeline {workspace}: asked again, and ran {count} time(s)");
        runs.insert(workspace, count);
    }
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
