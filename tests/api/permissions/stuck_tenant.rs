//! Makes every call of the permission matrix while another tenant is stuck.

use std::time::Duration;

use approval_client::proto::{
    ApprovalState, Outcome, PutWorkspaceRequest, RequireApprovalRequest, StopRequest, Workspace,
};
use axum::http::StatusCode;
use test_support::{
    database::Database,
    edit::{Edit, inline},
    harness::{Caller, binding, request},
    metrics::until_waiting,
    notify::{Endpoint, until_followed},
    receiver::Receiver,
    requests::in_namespace,
    server::{ServerBuilder, policy_text},
};
use tokio::{task::JoinSet, time::timeout};

use super::matrix::{CALLS, ROUTE, RoleHolder, attempt};

const CONFIG: &str = r#"
[proxy]
on_behalf_of = "nobody"
[limits]
calls_per_principal = 64
"#;

/// A quarter of the principal's calls.
const MAX_WAITING_CALLS: u8 = 16;

/// More than the server has connections.
const WRITERS_OF_EACH_KIND: usize = 10;

/// The commands, the changes of the tree and the stops of a namespace each wait on one connection.
const MAX_BLOCKED_CONNECTIONS: i64 = 3;

/// Repeats three kinds of writes in `acme`, which all fail.
async fn keep_writing(mut platform: Caller, mut approver: Caller, id: String) {
    let namespace = "acme".to_owned();
    let stop =
        StopRequest { namespace: namespace.clone(), reason: id.clone(), ..Default::default() };
    let call = in_namespace("acme", request(&id, "delete_workspace"));
    let put =
        PutWorkspaceRequest { workspace: Some(Workspace { namespace, id, ..Default::default() }) };
    tokio::join!(
        async { while platform.approvals.require_approval(call.clone()).await.is_err() {} },
        async { while platform.workspaces.put_workspace(put.clone()).await.is_err() {} },
        async { while approver.approvals.stop(stop.clone()).await.is_err() {} },
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_call_works_beside_a_locked_log_a_failing_webhook_and_waits_at_the_limit() {
    let database = Database::new().await;
    let mut receiver = Receiver::new().await;
    receiver.rejects_text(Some(("acme", StatusCode::INTERNAL_SERVER_ERROR)));
    let endpoint = Endpoint::audit(&receiver);
    // One principal acts for both tenants.
    let everywhere = r#"
        namespaces = ["*"]
        workspaces = ["*"]
"#;
    let policy = policy_text()
        + ROUTE
        + &binding("admin", "backend-2", everywhere)
        + &binding("approver", "backend-2", &everywhere.add_key("actions", inline("['*']")));
    let builder = ServerBuilder::new(&database.url).policy(&policy);
    let mut server = builder.config(CONFIG).config(&endpoint.config).spawn().await;
    let metrics = server.admin().await;
    until_followed(&database, "audit").await;
    let platform = server.caller("backend-2").await;
    let alice = server.caller("alice").await;

    platform.ask(in_namespace("acme", request("w1", "delete_workspace"))).await.unwrap();
    assert_eq!(receiver.next().await.status, StatusCode::INTERNAL_SERVER_ERROR);

    let wait = Some(prost_types::Duration { seconds: 60, nanos: 0 });
    let waiting =
        RequireApprovalRequest { wait, ..in_namespace("acme", request("w1", "delete_workspace")) };
    let mut stuck = JoinSet::new();
    for _ in 0..MAX_WAITING_CALLS {
        let platform = platform.clone();
        let waiting = waiting.clone();
        stuck.spawn(async move { while platform.ask(waiting.clone()).await.is_ok() {} });
    }
    until_waiting(metrics, MAX_WAITING_CALLS).await;
    let beyond = timeout(Duration::from_secs(50), platform.ask(waiting)).await;
    assert_eq!(beyond.expect("it does not wait").unwrap().outcome(), Outcome::Pending);

    let session = database.connect().await;
    let lock =
        "BEGIN; SELECT FROM approval_authority.log_locks WHERE namespace = 'acme' FOR UPDATE";
    session.batch_execute(lock).await.unwrap();
    let bob = server.caller("bob").await;
    for number in 0..WRITERS_OF_EACH_KIND {
        stuck.spawn(keep_writing(platform.clone(), bob.clone(), format!("new-{number}")));
    }
    database.until_waiting_for_locks(MAX_BLOCKED_CONNECTIONS).await;

    platform.put_workspace("here", "").await.unwrap();
    let actor = RoleHolder::new(server.address, "backend-2".to_owned()).await;
    for call in CALLS {
        let expected = match call {
            // The matrix makes these fail on purpose. Two have another row, and `Resume` follows.
            "WithdrawApproval" | "ReportResult" | "Resume" => continue,
            "WatchApprovals" | "ListApprovals" | "ListWorkspaces" => "here",
            _ => "ok",
        };
        assert_eq!(attempt(call, &actor, "").await, expected, "{call}");
        assert!(database.waiting_for_locks().await <= MAX_BLOCKED_CONNECTIONS, "{call}");
    }

    let held = platform.require_pending_id("w2", "delete_workspace").await;
    let waiting = RequireApprovalRequest { wait, ..request("w2", "delete_workspace") };
    let (answer, _) = tokio::join!(platform.ask(waiting), async {
        until_waiting(metrics, MAX_WAITING_CALLS + 1).await;
        alice.approve(&held).await
    });
    assert_eq!(answer.unwrap().outcome(), Outcome::Approved);

    let held = platform.require_pending_id("w3", "delete_workspace").await;
    let stopped = alice.stop("w3", "").await.unwrap();
    alice.until_state(&held, ApprovalState::Cancelled).await;
    platform.resume(&stopped).await.unwrap();
    let delivered = async { while receiver.next().await.json()["approval"]["id"] != held {} };
    timeout(Duration::from_secs(60), delivered).await.expect("the webhook gets the other's events");
    assert!(stuck.try_join_next().is_none(), "acme was stuck all the time");
}

async fn put_root(platform: &Caller, namespace: &str) -> bool {
    platform.in_namespace(namespace).put_workspace("root", "").await.is_ok()
}

#[tokio::test]
async fn locked_logs_leave_a_turn_for_other_tenants_tree_changes() {
    let database = Database::new().await;
    let everywhere = r#"
        namespaces = ["*"]
        workspaces = ["*"]
"#;
    let policy = policy_text() + &binding("admin", "backend-2", everywhere);
    let server = ServerBuilder::new(&database.url).policy(&policy).spawn().await;
    let platform = server.caller("backend-2").await;
    let locked = ["acme", "globex", "initech", "umbrella"];
    for namespace in locked {
        assert!(put_root(&platform, namespace).await);
    }
    let session = database.connect().await;
    let lock = "BEGIN; SELECT FROM approval_authority.log_locks FOR UPDATE";
    session.batch_execute(lock).await.unwrap();
    let mut stuck = JoinSet::new();
    for namespace in locked {
        let platform = platform.clone();
        stuck.spawn(async move { while !put_root(&platform, namespace).await {} });
    }
    database.until_waiting_for_locks(2).await;

    for _ in 0..10 {
        assert!(put_root(&platform, "newcomer").await);
        assert!(database.waiting_for_locks().await <= 2);
    }
    assert!(stuck.try_join_next().is_none(), "no tree changes without its log's lock");
    session.batch_execute("ROLLBACK").await.unwrap();
    while let Some(put) = stuck.join_next().await {
        put.unwrap();
    }
}
