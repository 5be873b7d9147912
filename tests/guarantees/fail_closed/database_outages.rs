//! The database fails, and recovers.

use std::{
    fmt::Debug,
    time::{Duration, Instant},
};

use approval_client::proto::{
    Decision, ListApprovalsRequest, ListWorkspacesRequest, Outcome, RequireApprovalResponse,
    WatchApprovalsRequest,
};
use approval_store::{
    postgres::{Cluster, Keep},
    schema::SchemaStatus,
};
use futures_util::FutureExt;
use test_support::{
    database::{Database, cluster_dir, deploy, installation, store},
    fixture::Fixture,
    harness::{Caller, assert_error, id},
    poll::until_some,
    processes::FrozenCluster,
    requests::delete_workspace,
    server::ServerBuilder,
};
use tokio::{
    net::TcpListener,
    time::{sleep, timeout},
};
use tonic::{Code, Request, Status};

use crate::support::COUNT_EVENTS;

/// Longer than any call may take, because the server's timeout is 10 s.
pub const CALL_DEADLINE: Duration = Duration::from_secs(12);

const RECOVERY_DEADLINE: Duration = Duration::from_secs(30);

async fn assert_unavailable<T: Debug>(call: impl Future<Output = Result<T, Status>>) {
    let result = timeout(CALL_DEADLINE, call).await.expect("the server should answer in time");
    assert_error(result, Code::Unavailable, "STORE_UNAVAILABLE");
}

/// Retries a deletion until the server has reconnected to the database.
async fn response_after_recovery(backend: &Caller, workspace: &str) -> RequireApprovalResponse {
    let retries = until_some("the server has recovered", async || {
        let result = backend.ask(delete_workspace(workspace)).await;
        result.inspect_err(|error| assert_eq!(error.code(), Code::Unavailable, "{error:?}")).ok()
    });
    timeout(RECOVERY_DEADLINE, retries).await.expect("the server should recover in time")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_are_unavailable_until_the_database_returns() {
    let dir = cluster_dir();
    let cluster = Cluster::start(&installation(), &dir, &[], Keep::Data).await.unwrap();
    let server = ServerBuilder::new(&deploy(&cluster, "approvals").await).start().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let mut admin = server.caller("admin").await;
    let approved_id = backend.obtain_approval(&alice, delete_workspace("approved")).await;
    let pending_id = backend.require_pending(delete_workspace("pending")).await.id;

    cluster.stop();

    assert_unavailable(backend.ask(delete_workspace("approved"))).await;
    assert_unavailable(backend.ask(delete_workspace("pending"))).await;
    assert_unavailable(backend.ask(delete_workspace("new"))).await;
    assert_unavailable(alice.decide(&pending_id, Decision::Approve)).await;
    assert_unavailable(alice.get(&pending_id)).await;
    assert_unavailable(alice.list(ListApprovalsRequest::default())).await;
    assert_unavailable(alice.watch(WatchApprovalsRequest::default())).await;
    assert_unavailable(admin.put_workspace("approved", "")).await;
    assert_unavailable(admin.workspaces.list_workspaces(ListWorkspacesRequest::default())).await;
    assert_unavailable(admin.delete_workspace("approved", false)).await;
    assert_unavailable(backend.withdraw(&pending_id)).await;

    // None of the failed calls has changed anything.
    let cluster = Cluster::start(&installation(), &dir, &[], Keep::Nothing).await.unwrap();
    let response = response_after_recovery(&backend, "approved").await;
    assert_eq!(response.outcome(), Outcome::Approved);
    assert_eq!(id(&response), approved_id);
    let response = response_after_recovery(&backend, "pending").await;
    assert_eq!(response.outcome(), Outcome::Pending);
    assert_eq!(id(&response), pending_id);

    drop(server);
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unresponsive_database_holds_no_call_past_its_deadline() {
    let cluster =
        Cluster::start(&installation(), &cluster_dir(), &[], Keep::Nothing).await.unwrap();
    let server = ServerBuilder::new(&deploy(&cluster, "approvals").await).start().await;
    let mut backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let approval_id = backend.obtain_approval(&alice, delete_workspace("w1")).await;

    // The processes are alive but unresponsive, as in a network partition.
    let frozen = FrozenCluster::of(&cluster);
    let mut call = Request::new(delete_workspace("w1"));
    call.set_timeout(Duration::from_secs(5));
    let error = backend.approvals.require_approval(call).await.unwrap_err();
    drop(frozen);

    // The server responded before the deadline caused CANCELLED or DEADLINE_EXCEEDED.
    assert_eq!(error.code(), Code::Unavailable, "{error:?}");

    // The abandoned call may have consumed the approval meanwhile. If not, the retry does.
    let retry = response_after_recovery(&backend, "w1").await;
    let is_allowed_or_new = retry.outcome() == Outcome::Approved || id(&retry) != approval_id;
    let is_consumed = alice.get(&approval_id).await.unwrap().consume_time.is_some();
    assert_eq!(is_allowed_or_new, is_consumed, "{retry:?}");
    cluster.stop();
}

/// The last statements of a batch are sent together with its COMMIT.
#[tokio::test]
async fn batch_is_not_committed_if_a_statement_fails_or_changes_too_few_rows() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let request_id = backend.require_pending(delete_workspace("w1")).await.id;
    let count_approved = format!("{COUNT_EVENTS} WHERE type = 'APPROVED'");

    for fault in ["RETURN NULL", "RAISE 'a fault'"] {
        let install_fault = format!(
            "CREATE FUNCTION public.fault() RETURNS trigger LANGUAGE plpgsql
                AS $$ BEGIN {fault}; END $$;
            CREATE TRIGGER fault BEFORE UPDATE ON approval_authority.approvals
                FOR EACH ROW EXECUTE FUNCTION public.fault()"
        );
        database.execute(&install_fault).await;

        let result = alice.decide(&request_id, Decision::Approve).await;

        assert_error(result, Code::Internal, "INTERNAL");
        database.execute("DROP FUNCTION public.fault CASCADE").await;
        assert_eq!(database.count(&count_approved).await, 0, "{fault}");
    }

    alice.approve(&request_id).await;
}

/// A host that accepts connections and never responds, with its port.
async fn unresponsive_host() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

/// Splits a database's connection string into its socket directory, and its settings from `user=`.
fn socket_and_login(database: &Database) -> (&str, &str) {
    let (host, login) = database.url.split_at(database.url.find("user=").unwrap());
    (host.trim().trim_start_matches("host='").trim_end_matches('\''), login)
}

/// Regression: an unresponsive first host kept the other hosts from being tried.
#[tokio::test]
#[ignore = "slow"]
async fn unresponsive_database_host_is_skipped() {
    let database = Database::new().await;
    let (socket, login) = socket_and_login(&database);
    let (unresponsive, port) = unresponsive_host().await;
    let store = store(&format!("host=127.0.0.1,{socket} port={port},5432 {login}"));

    let status = store.schema_status().await.unwrap();

    assert_eq!(status, SchemaStatus::Compatible);
    assert!(unresponsive.accept().now_or_never().is_some(), "the first host was not tried");
}

#[tokio::test]
#[ignore = "slow"]
async fn error_names_each_database_host_that_failed() {
    let database = Database::new().await;
    let (_, login) = socket_and_login(&database);
    let (_unresponsive, port) = unresponsive_host().await;
    let store = store(&format!("host=127.0.0.1,127.0.0.1 port={port},1 {login}"));

    let error = store.schema_status().await.unwrap_err().to_string();

    let expected = format!("127.0.0.1:{port}: the database did not respond in time; 127.0.0.1:1: ");
    assert!(error.contains(&expected), "{error}");
}

/// Regression: a promoted standby was retried only after the connection to the dead host timed out.
#[tokio::test]
async fn database_host_is_used_as_soon_as_it_returns() {
    const SOCKET_NAME: &str = ".s.PGSQL.5432";
    let database = Database::new().await;
    let (socket, login) = socket_and_login(&database);
    let (unresponsive, port) = unresponsive_host().await;
    let second_host = tempfile::tempdir().unwrap();
    let hosts = format!("127.0.0.1,{}", second_host.path().display());
    let store = store(&format!("host={hosts} port={port},5432 {login}"));

    // The second host refuses connections at first, because its directory has no socket.
    let start = Instant::now();
    let status = tokio::spawn(async move { store.schema_status().await });
    let _connection = unresponsive.accept().await.unwrap();
    sleep(Duration::from_millis(500)).await;
    let link = second_host.path().join(SOCKET_NAME);
    std::os::unix::fs::symlink(format!("{socket}/{SOCKET_NAME}"), link).unwrap();

    status.await.unwrap().unwrap();
    assert!(start.elapsed() < Duration::from_secs(3), "it took {:?}", start.elapsed());
}
