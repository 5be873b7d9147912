//! Another session has locked an approval, as `erase` does. The approval must never look absent,
//! and no call may wait for it while holding the log's lock.

use approval_client::proto::{ApprovalState, Decision, Outcome};
use test_support::{
    database::Database,
    fixture::Fixture,
    harness::assert_error,
    held_lock::HeldLock,
    requests::{delete_workspace, for_person, with_key},
};
use tonic::Code;

async fn until_calls_wait_for_an_approval(database: &Database, count: i64) {
    let count_waiting = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()
        AND wait_event_type = 'Lock' AND query LIKE '%wait_for_approval%'";
    database.until_count(count_waiting, count..).await;
}

/// Locks an approval, starts a call, and releases the lock once the call waits for it. Panics if
/// the call ends without waiting.
async fn assert_waits_for<T>(database: &Database, id: &str, call: impl Future<Output = T>) -> T {
    let lock = HeldLock::on_approval(database, id).await;
    let release = async {
        until_calls_wait_for_an_approval(database, 1).await;
        lock.release().await;
        std::future::pending().await
    };

    let result = tokio::select! {
        result = call => result,
        never = release => never,
    };

    let query = "SELECT pg_current_xact_id_if_assigned() IS NULL";
    let is_released: bool = lock.session.query_one(query, &[]).await.unwrap().get(0);
    assert!(is_released, "the call did not wait for the lock");
    result
}

#[tokio::test]
async fn stop_commits_while_a_verdict_and_a_move_wait_for_a_locked_approval() {
    let Fixture { database, backend, alice, admin, .. } = Fixture::new().await;
    admin.put_tree(&[("root", ""), ("other", ""), ("w1", "root")]).await;
    let request_id = backend.require_pending(delete_workspace("w1")).await.id;
    let lock = HeldLock::on_approval(&database, &request_id).await;

    let stop_and_release = async {
        until_calls_wait_for_an_approval(&database, 2).await;
        alice.stop("other", "agent-7").await.unwrap();
        assert_eq!(database.waiting_for_locks().await, 2, "both are still waiting");
        lock.release().await;
    };
    let (verdict, moved, ()) = tokio::join!(
        alice.decide(&request_id, Decision::Approve),
        admin.put_workspace("w1", "other"),
        stop_and_release,
    );

    // The move cancels the request, before or after the verdict.
    moved.unwrap();
    assert!(alice.get(&request_id).await.unwrap().cancellation.is_some());
    if verdict.is_err() {
        assert_error(verdict, Code::FailedPrecondition, "NOT_PENDING");
    }
}

#[tokio::test]
async fn verdict_call_and_retry_each_wait_for_their_locked_approval() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let call = with_key("execution-1", delete_workspace("w1"));
    let id = backend.require_pending(call.clone()).await.id;

    assert_waits_for(&database, &id, alice.approve(&id)).await;

    let response = assert_waits_for(&database, &id, backend.ask(call.clone())).await.unwrap();
    assert_eq!(response.outcome(), Outcome::Approved);
    assert!(!response.replayed);

    let retry = assert_waits_for(&database, &id, backend.ask(call)).await.unwrap();
    assert!(retry.replayed);
}

#[tokio::test]
async fn denial_waits_for_the_locked_approval_that_it_must_revoke() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let sams_id = backend.obtain_approval(&alice, for_person("sam", delete_workspace("w1"))).await;
    let request_id = backend.require_pending(delete_workspace("w1")).await.id;

    assert_waits_for(&database, &sams_id, alice.deny(&request_id)).await;

    assert_eq!(alice.state(&sams_id).await, ApprovalState::Revoked);
}

#[tokio::test]
async fn locked_denial_still_refuses_the_operation() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let denied_id = backend.require_pending(delete_workspace("w1")).await.id;
    alice.deny(&denied_id).await;

    let _lock = HeldLock::on_approval(&database, &denied_id).await;

    // This is the first call for Kim, so it goes into a batch, which cannot lock the denial.
    backend.require_denied(for_person("kim", delete_workspace("w1"))).await;
}
