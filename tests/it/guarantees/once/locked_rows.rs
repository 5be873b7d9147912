//! Another session has locked an approval, as `erase` does. It must never look absent, and nobody
//! may wait for it while holding the log.

use approval_client::proto::{ApprovalState, Decision, Outcome};
use tokio_postgres::Client;

use crate::{
    database::Database,
    fixture::Fixture,
    harness::{id, refusal, request},
    requests::{for_person, with_key},
};

const DELETE: &str = "delete_workspace";

async fn lock(database: &Database, id: &str) -> Client {
    let holder = database.connect().await;
    let lock =
        format!("BEGIN; SELECT FROM approval_authority.approvals WHERE id = '{id}' FOR UPDATE");
    holder.batch_execute(&lock).await.unwrap();
    holder
}

async fn until_waiting_for_a_row(database: &Database, count: i64) {
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()
        AND wait_event_type = 'Lock' AND query LIKE '%wait_for_approval%'";
    database.until_count(waiting, count..).await;
}

/// Runs a call that must wait for an approval, and then unlocks that.
async fn once_unlocked<T>(database: &Database, id: &str, call: impl Future<Output = T>) -> T {
    let holder = lock(database, id).await;
    let unlock = async {
        until_waiting_for_a_row(database, 1).await;
        holder.batch_execute("ROLLBACK").await.unwrap();
        std::future::pending().await
    };
    tokio::select! {
        answer = call => {
            let is_locked = "SELECT pg_current_xact_id_if_assigned() IS NOT NULL";
            assert!(!holder.query_one(is_locked, &[]).await.unwrap().get::<_, bool>(0), "no wait");
            answer
        }
        never = unlock => never,
    }
}

#[tokio::test]
async fn stop_commits_while_a_verdict_and_a_move_wait_for_a_locked_approval() {
    let Fixture { database, backend, alice, admin, .. } = Fixture::new().await;
    for (workspace, parent) in [("root", ""), ("other", ""), ("w1", "root")] {
        admin.put_workspace(workspace, parent).await.unwrap();
    }
    let held = id(&backend.require("w1", DELETE).await);
    let holder = lock(&database, &held).await;
    let stop_meanwhile = async {
        until_waiting_for_a_row(&database, 2).await;
        alice.stop("other", "agent-7").await.unwrap();
        assert_eq!(database.waiting_for_locks().await, 2, "both are still waiting");
        holder.batch_execute("ROLLBACK").await.unwrap();
    };
    let (decided, moved, ()) = tokio::join!(
        alice.decide(&held, Decision::Approve),
        admin.put_workspace("w1", "other"),
        stop_meanwhile,
    );
    moved.unwrap();
    // The move cancels the request, before or after the verdict.
    assert!(decided.err().is_none_or(|status| refusal(&status).1 == "NOT_PENDING"));
    assert!(alice.get(&held).await.unwrap().cancellation.is_some());
}

#[tokio::test]
async fn locked_approval_is_never_taken_for_an_absent_one() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let attempt = with_key("attempt-1", request("w1", DELETE));
    let held = id(&backend.ask(attempt.clone()).await.unwrap());
    once_unlocked(&database, &held, alice.approve(&held)).await;
    let used = once_unlocked(&database, &held, backend.ask(attempt.clone())).await.unwrap();
    assert_eq!((used.outcome(), used.replayed), (Outcome::Approved, false));
    assert!(once_unlocked(&database, &held, backend.ask(attempt)).await.unwrap().replayed);

    // A denial has to revoke the approval of another requester.
    let for_sam = for_person("sam", request("w2", DELETE));
    let duplicate = alice.approve(&id(&backend.ask(for_sam.clone()).await.unwrap())).await.id;
    let denied = id(&backend.require("w2", DELETE).await);
    once_unlocked(&database, &duplicate, alice.deny(&denied)).await;
    assert!(alice.state(&duplicate).await == ApprovalState::Revoked);

    // This is the first call for Kim, so it goes into a batch, which cannot lock the denial.
    let _holder = lock(&database, &denied).await;
    let for_kim = for_person("kim", for_sam);
    assert_eq!(backend.ask(for_kim).await.unwrap().outcome(), Outcome::Denied);
}
