//! Locked logs cost other tenants neither their connections nor repeated waits.

use approval_client::proto::{PutWorkspaceRequest, RequireApprovalRequest, Workspace};
use approval_core::{approval::Decision, error::Error};
use test_support::{
    database::Database,
    fixture::Fixture,
    harness::{assert_stopped, request},
    relay::Relay,
    requests::in_namespace,
    server::ServerBuilder,
    service::Service,
};
use tokio::task::JoinSet;
use uuid::Uuid;

const LOCK: &str =
    "BEGIN; SELECT FROM approval_authority.log_locks WHERE namespace LIKE 't%' FOR UPDATE";

fn deletion(tenant: usize, workspace: &str) -> RequireApprovalRequest {
    in_namespace(&format!("t{tenant}"), request(workspace, "delete_workspace"))
}

#[tokio::test]
async fn few_connections_wait_however_many_logs_are_locked() {
    let Fixture { database, backend, alice, admin, .. } = Fixture::new().await;
    for tenant in 0..24 {
        backend.ask(deletion(tenant, "w1")).await.unwrap();
    }
    let holder = database.connect().await;
    holder.batch_execute(LOCK).await.unwrap();
    let mut calls = JoinSet::new();
    for tenant in 0..24 {
        let [backend, alice, mut admin] = [&backend, &alice, &admin].map(Clone::clone);
        let namespace = format!("t{tenant}");
        calls.spawn(async move {
            match tenant % 3 {
                0 => backend.ask(deletion(tenant, "w2")).await.map(drop),
                1 => alice.in_namespace(&namespace).stop("", "").await.map(drop),
                _ => {
                    let workspace =
                        Some(Workspace { namespace, id: "w3".to_owned(), ..Default::default() });
                    admin
                        .workspaces
                        .put_workspace(PutWorkspaceRequest { workspace })
                        .await
                        .map(drop)
                }
            }
        });
    }
    // Longer than the shared batch waits. An `object` lock can belong to another test's NOTIFY.
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()
        AND wait_event_type = 'Lock' AND wait_event <> 'object'
        AND query_start < now() - interval '500 milliseconds'";
    database.until_count(waiting, 3..).await;
    backend.require("w1", "delete_workspace").await;
    alice.stop("", "").await.unwrap();
    assert_stopped(backend.ask(request("w1", "ungated")).await);
    assert!(database.count(waiting).await <= 3);

    drop(holder);
    for result in calls.join_all().await {
        result.expect("work without a permit is retried");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn shared_batch_waits_only_once_for_a_stuck_log() {
    let database = Database::new().await;
    let relay = Relay::to_database(&database.url).await;
    let server = ServerBuilder::new(&relay.url).start().await;
    let backend = server.caller("backend").await;
    backend.ask(deletion(0, "w1")).await.unwrap();
    let holder = database.connect().await;
    holder.batch_execute(LOCK).await.unwrap();
    let before = relay.statement_timeouts();
    for workspace in ["w2", "w3"] {
        backend.ask(deletion(0, workspace)).await.unwrap_err();
        assert_eq!(relay.statement_timeouts() - before, 1);
    }
    drop(holder);
    backend.ask(deletion(0, "w4")).await.unwrap();
}

#[tokio::test]
async fn unknown_approval_is_reported_without_a_permit_to_wait() {
    let service = Service::new().await;
    let mut permits = Vec::new();
    while let Some(permit) = service.store.lock_wait().permit().await {
        permits.push(permit);
    }
    let decided = service.decide(Uuid::new_v4(), Decision::Approve).await;
    assert_eq!(decided.unwrap_err(), Error::ApprovalNotFound);
}
