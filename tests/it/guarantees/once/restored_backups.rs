//! A database that was restored from a backup.

use approval_api::names::Principal;
use approval_client::proto::{
    ApprovalState, DecideRequest, Decision, Outcome, RequireApprovalRequest, WatchApprovalsRequest,
    WatchStart,
};
use approval_core::approval::stop::Stop;
use tokio::process::Command;
use tonic::Code;
use uuid::Uuid;

use crate::{
    database::Database,
    fixture::Fixture,
    harness::{Caller, id, refusal, request},
    poll::eventually,
    program::{Person, RESUME_RESTORE, refuses},
    requests::with_key,
    server::{ServerBuilder, program, run_as_owner, write_deployment},
};

async fn end_of_log(caller: &Caller) -> String {
    let mut stream = caller.watch(WatchApprovalsRequest::default()).await.expect("a stream");
    stream.message().await.expect("a message").expect("no end").cursor
}

fn migrate(database: &Database, dir: &std::path::Path, flag: &str) -> Command {
    let config = write_deployment(dir, &database.owner_url, "");
    let mut migrate = program();
    migrate.arg("migrate").arg("--config").arg(config).arg(flag);
    migrate
}

async fn begin_history(database: &Database) -> std::process::Output {
    let dir = tempfile::tempdir().expect("a directory");
    migrate(database, dir.path(), "--new-history").output().await.expect("the program")
}

/// Also ends its stops.
async fn new_history(database: &Database) -> String {
    let output = begin_history(database).await;
    assert!(output.status.success(), "{output:?}");
    run_as_owner(&database.owner_url, RESUME_RESTORE).await;
    String::from_utf8(output.stdout).expect("text")
}

/// Without a new history, approvals consumed after the backup could be used again, as the first
/// half shows.
#[tokio::test]
#[ignore = "slow"]
async fn approvals_consumed_after_the_backup_are_not_restored() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let approved = id(&backend.require("w1", "delete_workspace").await);
    alice.approve(&approved).await;
    let pending = id(&backend.require("w2", "delete_workspace").await);
    let cursor = end_of_log(&alice).await;
    server.drain().await;
    let as_it_was = database.copy().await;
    let restored = database.copy().await;

    let server = ServerBuilder::new(&as_it_was.url).start().await;
    let backend = server.caller("backend").await;
    assert_eq!(backend.require("w1", "delete_workspace").await.outcome(), Outcome::Approved);

    // Most backups are older than an approval lasts.
    restored.move_clock("2 hours").await;
    let printed = new_history(&restored).await;
    assert!(
        printed.contains("a new history in every namespace; open approvals cancelled: 2\n"),
        "{printed}"
    );
    let server = ServerBuilder::new(&restored.url).start().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let asked = backend.require("w1", "delete_workspace").await;
    assert_eq!(asked.outcome(), Outcome::Pending, "people are asked anew");
    assert_ne!(id(&asked), approved);
    let state = async |id: &str| alice.state(id).await;
    assert_eq!(state(&approved).await, ApprovalState::Cancelled);
    assert_eq!(state(&pending).await, ApprovalState::Cancelled);
    let shown = Person::of("alice", server.address).runs(&["show", &pending]).await;
    assert!(shown.out.contains("the database was restored from a backup"), "{shown:?}");

    let resume = WatchApprovalsRequest { after_cursor: cursor, ..Default::default() };
    let refused = alice.watch(resume).await.expect_err("a cursor of the history before");
    assert_eq!(refusal(&refused), (Code::FailedPrecondition, "HISTORY_CHANGED".to_owned()));
    let oldest = WatchApprovalsRequest { start: WatchStart::Oldest.into(), ..Default::default() };
    let received = crate::watch::events(&alice, oldest, 6).await;
    assert!(received[3..5].iter().all(|event| event.actor.is_empty()), "the authority did it");

    let too_early = begin_history(&restored).await;
    assert_eq!(too_early.status.code(), Some(1), "{too_early:?}");
    let why = String::from_utf8(too_early.stderr).expect("text");
    assert!(why.contains("stop the servers first") && why.contains("as service, pid"), "{why}");
    server.drain().await;
    assert!(new_history(&restored).await.contains("cancelled: 1\n"), "only the new request");
}

/// The backup's tree may still give a former approver their role.
#[tokio::test]
async fn denial_cannot_be_lifted_until_the_restore_is_complete() {
    let Fixture { database, server, backend, .. } = Fixture::new().await;
    let held = id(&backend.require("w1", "delete_workspace").await);
    server.caller("alice").await.deny(&held).await;
    server.drain().await;
    assert!(begin_history(&database).await.status.success());
    let server = ServerBuilder::new(&database.url).start().await;
    let alice = server.caller("alice").await;
    let refused = alice.lift(&held).await.unwrap_err();
    assert_eq!(refusal(&refused), (Code::FailedPrecondition, "STOPPED".to_owned()));
    alice.stop("", "").await.unwrap();
    run_as_owner(&database.owner_url, RESUME_RESTORE).await;
    alice.lift(&held).await.expect("an ordinary stop is no obstacle");
}

/// The attempt may have finished after the backup, so its key must not allow it again.
#[tokio::test]
async fn no_idempotency_key_survives_a_restore_despite_narrower_stops() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let attempt = with_key("attempt-1", request("w1", "delete_workspace"));
    alice.approve(&id(&backend.ask(attempt.clone()).await.unwrap())).await;
    assert_eq!(backend.ask(attempt.clone()).await.unwrap().outcome(), Outcome::Approved);
    alice.stop("w2", "").await.unwrap();
    alice.stop("", "agent-7").await.unwrap();
    server.drain().await;
    // A thief of the service's password can create stops in the owner's name.
    let store = database.store();
    for narrow in store.active_stops().await.unwrap() {
        let stopped_by = Principal::parse("database:authority").unwrap();
        store.stop(Stop { id: Uuid::new_v4(), stopped_by, ..narrow }).await.unwrap();
    }

    new_history(&database).await;
    let server = ServerBuilder::new(&database.url).start().await;
    let refused = server.caller("backend").await.ask(attempt).await.unwrap_err();
    assert_eq!(refusal(&refused), (Code::FailedPrecondition, "STOPPED_AFTER_USE".to_owned()));

    server.drain().await;
    assert!(begin_history(&database).await.status.success());
    let restore =
        store.active_stops().await.unwrap().into_iter().find(Stop::is_from_restore).unwrap();
    let resumed = store.resume(&restore, &restore.stopped_by, &[], restore.reason.clone()).await;
    resumed.expect_err("the service's login cannot end it");
    assert!(store.active_stops().await.unwrap().contains(&restore));
}

/// The workspace may have left the approver's subtree after the backup.
#[tokio::test]
async fn approvers_resume_nothing_until_the_restore_is_complete() {
    let Fixture { database, server, .. } = Fixture::new().await;
    let stop_id = server.caller("tree-approver").await.stop("tree", "agent-7").await.unwrap();
    server.drain().await;
    assert!(begin_history(&database).await.status.success());

    let server = ServerBuilder::new(&database.url).start().await;
    let lead = server.caller("tree-approver").await;
    let refused = lead.resume(&stop_id).await.unwrap_err();
    assert_eq!(refusal(&refused), (Code::FailedPrecondition, "STOPPED".to_owned()));
    run_as_owner(&database.owner_url, RESUME_RESTORE).await;
    lead.resume(&stop_id).await.unwrap();
}

/// Regression: if it was killed halfway, some namespaces kept their open approvals, and
/// servers still started.
#[tokio::test]
#[ignore = "slow"]
async fn an_interrupted_new_history_keeps_servers_from_starting() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    for namespace in ["acme", "default"] {
        let namespace = namespace.to_owned();
        let ask = RequireApprovalRequest {
            namespace: namespace.clone(),
            ..request("w1", "delete_workspace")
        };
        let approval_id = id(&backend.ask(ask).await.expect("held"));
        let decision = Decision::Approve.into();
        let approve =
            DecideRequest { namespace, approval_id, decision, ..DecideRequest::default() };
        alice.approvals.clone().decide(approve).await.expect("approved");
    }
    server.drain().await;

    let mut client = database.connect().await;
    let holder = client.transaction().await.expect("begun");
    let lock = "SELECT FROM approval_authority.log_locks WHERE namespace = 'default' FOR UPDATE";
    holder.batch_execute(lock).await.expect("locked");
    let dir = tempfile::tempdir().expect("a directory");
    let mut interrupted = migrate(&database, dir.path(), "--new-history").spawn().unwrap();
    database.until_a_lock_is_waited_for().await;
    interrupted.kill().await.expect("killed");
    holder.rollback().await.expect("released");
    let alive = "SELECT count(*) FROM approval_authority.approvals WHERE state = 'APPROVED'";
    assert_eq!(database.count(alive).await, 2);

    write_deployment(dir.path(), &database.url, "");
    let why = refuses(dir.path()).await;
    assert!(why.contains("migrate --new-history") && why.contains("is unfinished"), "{why}");
    let status = migrate(&database, dir.path(), "--status").output().await.unwrap();
    assert_eq!(status.status.code(), Some(1), "{status:?}");
    assert!(
        new_history(&database)
            .await
            .contains("a new history in every namespace; open approvals cancelled: 2\n")
    );
    assert_eq!(database.count(alive).await, 0);
    ServerBuilder::new(&database.url)
        .start()
        .await
        .caller("backend")
        .await
        .require("w1", "delete_workspace")
        .await;
}

#[tokio::test]
async fn a_running_server_does_not_write_until_the_new_history_is_complete() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let held = backend.require("w1", "delete_workspace").await;
    let owner = database.connect().await;
    let mark = "INSERT INTO approval_authority.new_history DEFAULT VALUES";
    owner.batch_execute(mark).await.expect("marked");
    let refused = backend.ask(request("w2", "delete_workspace")).await.expect_err("marked");
    eventually("the server refuses calls", async || {
        backend.ask(request("w2", "ungated")).await.is_err()
    })
    .await;
    assert_eq!(refusal(&refused), (Code::Unavailable, "STORE_UNAVAILABLE".to_owned()));
    owner.batch_execute("DELETE FROM approval_authority.new_history").await.expect("ended");
    eventually("the server accepts calls", async || {
        backend.ask(request("w2", "delete_workspace")).await.is_ok()
    })
    .await;
    alice.approve(&id(&held)).await;
}
