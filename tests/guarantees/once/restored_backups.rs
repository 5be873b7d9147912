//! A backup contains approvals that were consumed after it was made. So a restore has two steps:
//! `migrate --new-history` cancels the open approvals and stops everything, and then the owner
//! resumes that stop.

use std::{path::Path, process::Output};

use approval_api::names::Principal;
use approval_client::proto::{ApprovalState, WatchStart};
use approval_core::approval::stop::Stop;
use test_support::{
    database::Database,
    fixture::Fixture,
    harness::assert_error,
    held_lock::HeldLock,
    poll::eventually,
    program::{Person, RESUME_RESTORE, refuses},
    requests::{delete_workspace, in_namespace, ungated, with_key},
    server::{ServerBuilder, program, run_as_owner, write_deployment},
    watch,
};
use tokio::process::Command;
use tonic::Code;
use uuid::Uuid;

use crate::support::COUNT_APPROVALS;

fn migrate(database: &Database, dir: &Path, flag: &str) -> Command {
    let config = write_deployment(dir, &database.owner_url, "");
    let mut migrate = program();
    migrate.arg("migrate").arg("--config").arg(config).arg(flag);
    migrate
}

async fn try_begin_restore(database: &Database) -> Output {
    let dir = tempfile::tempdir().unwrap();
    migrate(database, dir.path(), "--new-history").output().await.unwrap()
}

/// Runs `migrate --new-history`, and returns what it printed.
async fn begin_restore(database: &Database) -> String {
    let output = try_begin_restore(database).await;
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

async fn complete_restore(database: &Database) {
    run_as_owner(&database.owner_url, RESUME_RESTORE).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn approvals_consumed_after_the_backup_are_not_restored() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let approved_id = backend.obtain_approval(&alice, delete_workspace("w1")).await;
    let pending_id = backend.require_pending(delete_workspace("w2")).await.id;
    server.drain().await;
    let backup = database.copy().await;
    let original = database.copy().await;

    // The approval is consumed after the backup.
    let server = ServerBuilder::new(&original.url).start().await;
    server.caller("backend").await.require_approved(delete_workspace("w1")).await;

    // Most backups are older than an approval lasts.
    backup.set_clock_offset("2 hours").await;
    let printed = begin_restore(&backup).await;
    complete_restore(&backup).await;
    let summary = "a new history in every namespace; open approvals cancelled: 2\n";
    assert!(printed.contains(summary), "{printed}");

    // The operation needs a new approval.
    let server = ServerBuilder::new(&backup.url).start().await;
    let new_request = server.caller("backend").await.require_pending(delete_workspace("w1")).await;
    assert_ne!(new_request.id, approved_id);

    // Approvers see that the old ones were cancelled, and why.
    let alice = server.caller("alice").await;
    assert_eq!(alice.state(&approved_id).await, ApprovalState::Cancelled);
    assert_eq!(alice.state(&pending_id).await, ApprovalState::Cancelled);
    let shown = Person::of("alice", server.address).runs(&["show", &pending_id]).await;
    assert!(shown.out.contains("the database was restored or failed over"), "{shown:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn subscribers_must_start_over_after_a_restore() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    backend.obtain_approval(&alice, delete_workspace("w1")).await;
    backend.require_pending(delete_workspace("w2")).await;
    let mut stream = alice.watch(watch::from(WatchStart::Unspecified)).await.unwrap();
    let old_cursor = watch::next(&mut stream).await.cursor;
    drop(stream);
    server.drain().await;

    begin_restore(&database).await;
    complete_restore(&database).await;

    let server = ServerBuilder::new(&database.url).start().await;
    let alice = server.caller("alice").await;
    let resumed = alice.watch(watch::after(&old_cursor)).await;
    assert_error(resumed, Code::FailedPrecondition, "HISTORY_CHANGED");

    // The log has the three old events, two cancellations that name no person, and new events.
    server.caller("backend").await.require_pending(delete_workspace("w1")).await;
    let events = watch::events(&alice, watch::from(WatchStart::Oldest), 6).await;
    for cancellation in &events[3..5] {
        assert_eq!(cancellation.actor, "");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn restore_is_refused_while_a_server_runs() {
    let Fixture { database, server, backend, .. } = Fixture::new().await;
    backend.require_pending(delete_workspace("w1")).await;

    let output = try_begin_restore(&database).await;

    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(error.contains("stop the servers first"), "{error}");
    assert!(error.contains("as service, pid"), "{error}");

    server.drain().await;
    assert!(begin_restore(&database).await.contains("cancelled: 1\n"));
}

#[tokio::test]
#[ignore = "slow"]
async fn second_restore_cancels_only_the_requests_since_the_first() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    backend.obtain_approval(&alice, delete_workspace("w1")).await;
    server.drain().await;
    begin_restore(&database).await;
    complete_restore(&database).await;
    let server = ServerBuilder::new(&database.url).start().await;
    server.caller("backend").await.require_pending(delete_workspace("w1")).await;
    server.drain().await;

    let printed = begin_restore(&database).await;
    complete_restore(&database).await;

    assert!(printed.contains("cancelled: 1\n"), "{printed}");
}

/// The backup's tree may still give a former approver their role.
#[tokio::test]
async fn denial_cannot_be_lifted_until_the_restore_is_complete() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let denied_id = backend.require_pending(delete_workspace("w1")).await.id;
    alice.deny(&denied_id).await;
    server.drain().await;

    begin_restore(&database).await;
    let server = ServerBuilder::new(&database.url).start().await;
    let alice = server.caller("alice").await;
    assert_error(alice.lift(&denied_id).await, Code::FailedPrecondition, "STOPPED");

    // An ordinary stop is no obstacle.
    alice.stop("", "").await.unwrap();
    complete_restore(&database).await;
    alice.lift(&denied_id).await.unwrap();
}

/// The workspace may have left the approver's subtree after the backup.
#[tokio::test]
async fn stop_cannot_be_resumed_until_the_restore_is_complete() {
    let Fixture { database, server, .. } = Fixture::new().await;
    let stop_id = server.caller("tree-approver").await.stop("tree", "agent-7").await.unwrap();
    server.drain().await;

    begin_restore(&database).await;
    let server = ServerBuilder::new(&database.url).start().await;
    let approver = server.caller("tree-approver").await;
    assert_error(approver.resume(&stop_id).await, Code::FailedPrecondition, "STOPPED");

    complete_restore(&database).await;
    approver.resume(&stop_id).await.unwrap();
}

/// The execution may have finished after the backup, so its key must not allow it again.
#[tokio::test]
async fn no_idempotency_key_survives_a_restore_despite_narrower_stops() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let call = with_key("execution-1", delete_workspace("w1"));
    backend.obtain_approval(&alice, call.clone()).await;
    backend.require_approved(call.clone()).await;
    alice.stop("w2", "").await.unwrap();
    alice.stop("", "agent-7").await.unwrap();
    server.drain().await;

    // A thief of the service's password can create stops in the owner's name. The restore must not
    // mistake them for its own stop.
    let store = database.store();
    for narrow_stop in store.active_stops().await.unwrap() {
        let stopped_by = Principal::parse("database:authority").unwrap();
        store.stop(Stop { id: Uuid::new_v4(), stopped_by, ..narrow_stop }).await.unwrap();
    }

    begin_restore(&database).await;
    complete_restore(&database).await;

    let server = ServerBuilder::new(&database.url).start().await;
    let retry = server.caller("backend").await.ask(call).await;
    assert_error(retry, Code::FailedPrecondition, "STOPPED_AFTER_USE");
}

#[tokio::test]
async fn service_login_cannot_resume_the_stop_of_a_restore() {
    let Fixture { database, server, backend, .. } = Fixture::new().await;
    backend.require_pending(delete_workspace("w1")).await;
    server.drain().await;
    begin_restore(&database).await;
    let store = database.store();
    let stop = store.active_stops().await.unwrap().into_iter().find(Stop::is_from_restore).unwrap();

    let result = store.resume(&stop, &stop.stopped_by, &[], stop.reason.clone()).await;

    result.unwrap_err();
    assert!(store.active_stops().await.unwrap().contains(&stop));
}

/// Regression: if `migrate --new-history` was killed halfway, some namespaces kept their open
/// approvals, and servers still started.
#[tokio::test]
#[ignore = "slow"]
async fn interrupted_restore_keeps_servers_from_starting() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    for namespace in ["acme", "default"] {
        backend.obtain_approval(&alice, in_namespace(namespace, delete_workspace("w1"))).await;
    }
    server.drain().await;
    let count_approved = format!("{COUNT_APPROVALS} WHERE state = 'APPROVED'");

    // The command is killed while it waits for a log's lock.
    let lock = HeldLock::on_log(&database, "default").await;
    let dir = tempfile::tempdir().unwrap();
    let mut interrupted = migrate(&database, dir.path(), "--new-history").spawn().unwrap();
    database.until_a_lock_is_waited_for().await;
    interrupted.kill().await.unwrap();
    lock.release().await;
    assert_eq!(database.count(&count_approved).await, 2);

    // `serve` and `migrate --status` both fail.
    write_deployment(dir.path(), &database.url, "");
    let error = refuses(dir.path()).await;
    assert!(error.contains("migrate --new-history"), "{error}");
    assert!(error.contains("is unfinished"), "{error}");
    let status = migrate(&database, dir.path(), "--status").output().await.unwrap();
    assert_eq!(status.status.code(), Some(1), "{status:?}");

    // Running the command again finishes the work.
    let printed = begin_restore(&database).await;
    complete_restore(&database).await;
    let summary = "a new history in every namespace; open approvals cancelled: 2\n";
    assert!(printed.contains(summary), "{printed}");
    assert_eq!(database.count(&count_approved).await, 0);
    let server = ServerBuilder::new(&database.url).start().await;
    server.caller("backend").await.require_pending(delete_workspace("w1")).await;
}

#[tokio::test]
async fn running_server_refuses_calls_while_a_new_history_is_unfinished() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let request_id = backend.require_pending(delete_workspace("w1")).await.id;

    // Gated calls fail at once, and ungated calls once the server has noticed the marker.
    database.execute("INSERT INTO approval_authority.new_history DEFAULT VALUES").await;
    let gated = backend.ask(delete_workspace("w2")).await;
    assert_error(gated, Code::Unavailable, "STORE_UNAVAILABLE");
    eventually("ungated calls fail", async || backend.ask(ungated("w2")).await.is_err()).await;

    database.execute("DELETE FROM approval_authority.new_history").await;
    eventually("calls succeed", async || backend.ask(delete_workspace("w2")).await.is_ok()).await;
    alice.approve(&request_id).await;
}
