//! The database goes away, and comes back.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use approval_api::names::{Namespace, WorkspaceId};
use approval_client::proto::{self, ApprovalState, Decision, Outcome};
use approval_core::{
    approval::{self, Operation, gate::Require},
    error::Error,
};
use approval_store::{
    approvals::listing::{Filter, Selection},
    postgres::{Cluster, Keep},
};
use futures_util::{FutureExt, future::join_all};
use tonic::{Code, Status};

use crate::{
    database::{Database, cluster_dir, deploy, installation, store},
    fixture::Fixture,
    harness::{Caller, id, refusal, request},
    poll::Wait,
    processes::FrozenCluster,
    server::ServerBuilder,
    service::{Service, call},
};

/// Longer than any call may take: the server's timeout is 10 s.
const DEADLINE: Duration = Duration::from_secs(12);

const LOCK_THE_LOG: &str =
    "SELECT FROM approval_authority.log_locks WHERE namespace = 'default' FOR UPDATE";

async fn unavailable<T: std::fmt::Debug>(call: impl Future<Output = Result<T, Status>>) {
    let began = Instant::now();
    let answer = tokio::time::timeout(DEADLINE, call).await.expect("an answer in time");
    let refused = answer.expect_err("no database, no answer that lets through");
    let expected = (Code::Unavailable, "STORE_UNAVAILABLE".to_owned());
    assert_eq!(refusal(&refused), expected, "{refused:?} after {:?}", began.elapsed());
}

/// Calls until the service has recovered.
async fn until_answered(backend: &Caller, workspace: &str) -> proto::RequireApprovalResponse {
    let began = Instant::now();
    loop {
        match backend.ask(request(workspace, "delete_workspace")).await {
            Ok(answer) => return answer,
            Err(refused) => {
                assert_eq!(refused.code(), Code::Unavailable, "{refused:?}");
                assert!(began.elapsed() < Duration::from_secs(30), "it does not recover");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_database_calls_are_unavailable_until_it_returns() {
    let dir = cluster_dir();
    let cluster = Cluster::start(&installation(), &dir, &[], Keep::Data).await.expect("started");
    let url = deploy(&cluster, "approvals").await;
    let server = ServerBuilder::new(&url).start().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let admin = server.caller("admin").await;
    let approved = id(&backend.require("w1", "delete_workspace").await);
    alice.approve(&approved).await;
    let pending = id(&backend.require("w2", "delete_workspace").await);

    cluster.stop();
    unavailable(backend.ask(request("w1", "delete_workspace"))).await;
    unavailable(backend.ask(request("w2", "delete_workspace"))).await;
    unavailable(backend.ask(request("w3", "delete_workspace"))).await;
    unavailable(alice.decide(&pending, Decision::Approve)).await;
    unavailable(alice.get(&pending)).await;
    unavailable(alice.list(proto::ListApprovalsRequest::default())).await;
    unavailable(alice.watch(proto::WatchApprovalsRequest::default())).await;
    unavailable(admin.put_workspace("w1", "")).await;
    let mut trees = admin.workspaces.clone();
    unavailable(trees.list_workspaces(proto::ListWorkspacesRequest::default())).await;
    let delete = proto::DeleteWorkspaceRequest { workspace_id: "w1".into(), ..Default::default() };
    unavailable(trees.delete_workspace(delete)).await;
    let withdraw =
        proto::WithdrawApprovalRequest { approval_id: pending.clone(), ..Default::default() };
    unavailable(backend.approvals.clone().withdraw_approval(withdraw)).await;

    let cluster = Cluster::start(&installation(), &dir, &[], Keep::Nothing).await.expect("again");
    let through = until_answered(&backend, "w1").await;
    assert_eq!((through.outcome(), id(&through)), (Outcome::Approved, approved));
    assert_eq!(id(&until_answered(&backend, "w2").await), pending);
    drop(server);
    cluster.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_database_holds_no_call_past_its_deadline() {
    let dir = cluster_dir();
    let cluster = Cluster::start(&installation(), &dir, &[], Keep::Nothing).await.expect("started");
    let url = deploy(&cluster, "approvals").await;
    let server = ServerBuilder::new(&url).start().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let approved = id(&backend.require("w1", "delete_workspace").await);
    alice.approve(&approved).await;

    // The processes are alive but unresponsive, as in a network partition.
    let frozen = FrozenCluster::of(&cluster);
    // The server responds before the caller's own deadline causes CANCELLED or DEADLINE_EXCEEDED.
    let mut ask = tonic::Request::new(request("w1", "delete_workspace"));
    ask.set_timeout(Duration::from_secs(5));
    let refused = backend.approvals.clone().require_approval(ask).await.expect_err("no answer");
    assert_eq!(refused.code(), Code::Unavailable, "{refused:?}");
    drop(frozen);

    // The abandoned call may have succeeded meanwhile. Then its approval is consumed.
    let answer = until_answered(&backend, "w1").await;
    let consumed = alice.get(&approved).await.unwrap().consume_time.is_some();
    assert_eq!(answer.outcome() == Outcome::Approved || id(&answer) != approved, consumed);
    cluster.stop();
}

/// The last statements of a batch are sent together with its COMMIT.
#[tokio::test]
async fn a_batch_is_not_committed_if_one_of_its_statements_fails_or_changes_too_little() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let held = id(&backend.require("w1", "delete_workspace").await);
    let owner = database.connect().await;
    for fault in ["RETURN NULL", "RAISE 'a fault'"] {
        let install = format!(
            "CREATE FUNCTION public.fault() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {fault}; END $$;
            CREATE TRIGGER fault BEFORE UPDATE ON approval_authority.approvals
                FOR EACH ROW EXECUTE FUNCTION public.fault()"
        );
        owner.batch_execute(&install).await.expect("installed");
        let refused = alice.decide(&held, Decision::Approve).await.expect_err("not written");
        assert_eq!(refused.code(), Code::Internal, "{fault}: {refused:?}");
        owner.batch_execute("DROP FUNCTION public.fault CASCADE").await.expect("removed");
        let approved = "SELECT count(*) FROM approval_authority.events WHERE type = 'APPROVED'";
        assert_eq!(database.count(approved).await, 0, "{fault}");
    }
    alice.approve(&held).await;
}

/// Regression: a row that another session had locked failed every command in the batch.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_locked_approval_delays_only_its_own_commands() {
    let Fixture { database, backend, alice, bob, .. } = Fixture::new().await;
    let locked = id(&backend.require("w1", "delete_workspace").await);
    let mut client = database.connect().await;
    let holder = client.transaction().await.expect("begun");
    let lock =
        format!("SELECT id FROM approval_authority.approvals WHERE id = '{locked}' FOR UPDATE");
    holder.batch_execute(&lock).await.expect("locked");

    let stuck = tokio::spawn({
        let alice = alice.clone();
        let locked = locked.clone();
        async move { alice.decide(&locked, Decision::Approve).await }
    });
    database.until_a_lock_is_waited_for().await;
    // These make the next batch, together with another verdict that meets the same lock.
    let stuck_too = tokio::spawn({
        let locked = locked.clone();
        async move { bob.decide(&locked, Decision::Approve).await }
    });
    let others = (0..4).map(|number| backend.ask(request(&format!("x{number}"), "secret_write")));
    for other in join_all(others).await {
        assert_eq!(other.expect("not held up for good").outcome(), Outcome::Pending);
    }
    for stuck in [stuck, stuck_too] {
        let refused = stuck.await.expect("no panic").expect_err("its row is held");
        assert_eq!(refused.code(), Code::Unavailable);
    }
    holder.rollback().await.expect("released");
    alice.approve(&locked).await;
}

/// Regression: an unresponsive first host kept the other hosts from being tried.
#[tokio::test]
#[ignore = "slow"]
async fn a_silent_database_host_is_skipped() {
    let database = crate::database::Database::new().await;
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = silent.local_addr().expect("an address").port();
    let (host, rest) = database.url.split_once("user=").expect("a URL");
    let socket = host.trim().trim_start_matches("host='").trim_end_matches('\'');
    let url = format!("host=127.0.0.1,{socket} port={port},5432 user={rest}");
    let nowhere = format!("host=127.0.0.1,127.0.0.1 port={port},1 user={rest}");
    let failed = store(&nowhere).schema_status().await.expect_err("none of them").to_string();
    let first = format!("127.0.0.1:{port}: the database did not respond in time; 127.0.0.1:1: ");
    assert!(failed.contains(&first), "{failed}");
    while silent.accept().now_or_never().is_some() {}
    let status = store(&url).schema_status().await.expect("the second host");
    assert_eq!(status, approval_store::schema::SchemaStatus::Compatible);
    assert!(silent.accept().now_or_never().is_some(), "it was tried");
}

/// Regression: a promoted standby was retried only after the connection to the dead host timed out.
#[tokio::test]
async fn a_database_host_is_used_again_when_it_returns() {
    let database = crate::database::Database::new().await;
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = silent.local_addr().expect("an address").port();
    let (host, rest) = database.url.split_once("user=").expect("a URL");
    let socket = host.trim().trim_start_matches("host='").trim_end_matches('\'');
    // The second host fails until its socket is there.
    let second = tempfile::tempdir().expect("a directory");
    let hosts = format!("127.0.0.1,{}", second.path().display());
    let store = store(&format!("host={hosts} port={port},5432 user={rest}"));
    let began = Instant::now();
    let status = tokio::spawn(async move { store.schema_status().await });
    let _silent = silent.accept().await.expect("it is tried");
    tokio::time::sleep(Duration::from_millis(500)).await;
    let name = ".s.PGSQL.5432";
    let linked = std::os::unix::fs::symlink(format!("{socket}/{name}"), second.path().join(name));
    linked.expect("linked");
    status.await.expect("no panic").expect("the second host");
    assert!(began.elapsed() < Duration::from_secs(3), "not after {:?}", began.elapsed());
}

/// The backend of a closed connection keeps waiting for its lock, so each retry would add another.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_statement_that_timed_out_is_cancelled_in_the_database() {
    let service = Service::new().await;
    service.pending().await;
    let mut other = service.database.connect().await;
    let held = other.transaction().await.expect("begun");
    let lock = "LOCK TABLE approval_authority.approvals IN ACCESS EXCLUSIVE MODE";
    held.execute(lock, &[]).await.expect("locked");
    let waited_for = service.database.until_a_lock_is_waited_for();
    let (answer, ()) = tokio::join!(service.require(call()), waited_for);
    assert!(matches!(answer, Err(Error::StoreUnavailable)), "{answer:?}");
    let until = Instant::now() + DEADLINE;
    let wait = Wait::until("the statement is cancelled");
    while service.database.waiting_for_locks().await > 0 {
        assert!(Instant::now() < until, "it waits on");
        wait.pause().await;
    }
}

/// Regression: a batch whose log was locked was split, and its commands took all connections to
/// wait for the lock, which starved other namespaces.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_locked_log_occupies_one_connection() {
    let service = Service::new().await;
    service.pending().await;
    let mut other = service.database.connect().await;
    let held = other.transaction().await.expect("begun");
    held.execute(LOCK_THE_LOG, &[]).await.expect("locked");
    let in_workspace = |number: usize| {
        let call = call();
        let workspace = WorkspaceId::parse(format!("x{number}")).expect("a name");
        let Operation { action, context, requested_by, .. } = call.operation;
        Require {
            operation: Operation::new(workspace, action, context, requested_by, None),
            ..call
        }
    };
    let mut held_up = pin!(join_all((0..40).map(|number| service.require(in_workspace(number)))));
    let mut most = 0;
    let answers = loop {
        tokio::select! {
            answers = &mut held_up => break answers,
            waiting = service.database.waiting_for_locks() => most = most.max(waiting),
        }
    };
    for answer in answers {
        assert!(matches!(answer, Err(Error::StoreUnavailable)), "{answer:?}");
    }
    assert_eq!(most, 1, "at once");
}

/// Regression: the statements of a list shared one timeout, so slow statements closed every
/// connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn each_statement_of_a_list_has_its_own_timeout() {
    const LOCK_DURATION: Duration = Duration::from_millis(3500);
    let service = Service::new().await;
    service.pending().await;
    let mut one = service.database.connect().await;
    let mut two = service.database.connect().await;
    let mut held = Vec::new();
    for (client, table) in [(&mut one, "logs"), (&mut two, "approvals")] {
        let lock = format!("LOCK TABLE approval_authority.{table} IN ACCESS EXCLUSIVE MODE");
        let transaction = client.transaction().await.expect("begun");
        transaction.batch_execute(&lock).await.expect("locked");
        held.push(transaction);
    }
    let all = Filter { workspaces: Selection::All, ..Filter::default() };
    let namespace = Namespace::default_namespace();
    let list = service.store.approvals(&namespace, &all, None, 10);
    let releases = async {
        for transaction in held {
            service.database.until_a_lock_is_waited_for().await;
            tokio::time::sleep(LOCK_DURATION).await;
            transaction.rollback().await.expect("released");
        }
    };
    let (listed, ()) = tokio::join!(list, releases);
    assert_eq!(listed.expect("a list").approvals.len(), 1);
}

/// Regression: a call that was cancelled while the log was locked still consumed its approval.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_call_consumes_no_approval() {
    tokio::join!(gone(None), gone(Some(60)));
}

/// The call's wait in seconds, if any.
async fn gone(wait: Option<i64>) {
    let database = Database::new().await;
    let server = ServerBuilder::new(&database.url).start().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let approved = id(&backend.require("w1", "delete_workspace").await);
    alice.approve(&approved).await;
    backend.require("w2", "delete_workspace").await;
    let mut client = database.connect().await;
    let holder = client.transaction().await.expect("begun");
    holder.execute(LOCK_THE_LOG, &[]).await.expect("locked");
    let cancelled = tokio::spawn({
        let backend = backend.clone();
        let wait = wait.map(|seconds| prost_types::Duration { seconds, nanos: 0 });
        let ask = proto::RequireApprovalRequest { wait, ..request("w1", "delete_workspace") };
        async move { backend.ask(ask).await }
    });
    database.until_a_lock_is_waited_for().await;
    cancelled.abort();
    // These calls need no log. They share the connection, so the server reads them after the
    // cancellation.
    for _ in 0..3 {
        assert_eq!(backend.require("w2", "delete_workspace").await.outcome(), Outcome::Pending);
    }
    holder.rollback().await.expect("released");
    // This queues behind the first call, if that still runs.
    backend.require("w3", "delete_workspace").await;
    assert_eq!(alice.state(&approved).await, ApprovalState::Approved);
    assert_eq!(backend.require("w1", "delete_workspace").await.outcome(), Outcome::Approved);
}

/// Regression: lists and reconnecting subscribers delayed decisions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_do_not_delay_decisions() {
    let service = Service::new().await;
    let held = service.pending().await;
    let mut readers = Vec::new();
    let a_while = Duration::from_millis(500);
    while let Ok(reader) = tokio::time::timeout(a_while, service.store.log_reader()).await {
        readers.push(reader.expect("begun"));
    }
    assert!(!readers.is_empty());
    let namespace = Namespace::default_namespace();
    let found = service.store.approval(&namespace, held);
    let found = tokio::time::timeout(DEADLINE, found).await.expect("in time").expect("read");
    assert!(found.is_some());
    let root = WorkspaceId::parse("w1").expect("a name");
    let path = service.store.path(&namespace, &root);
    let path = tokio::time::timeout(DEADLINE, path).await.expect("in time").expect("read");
    assert_eq!(path[..], [root]);
    service.decide(held, approval::Decision::Approve).await.expect("approved");
}
