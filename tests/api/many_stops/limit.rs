//! A principal has at most 1,000 active stops, but can always stop everything that its role covers.

use std::fmt::Debug;

use approval_limits::Limit;
use test_support::{
    database::Database,
    fixture::Fixture,
    harness::{Caller, assert_error, binding, request},
    poll::eventually,
    program::Person,
    refusals::{assert_refusal_is_named, message_of},
    server::{ServerBuilder, policy_text},
};
use tonic::{Code, Status};

use super::{StoredStops, stop_another_namespace, stop_with_reason};

const LIMIT: usize = 1_000;

/// The subject whose role covers only `tree`.
const LEAD: &str = "tree-approver";

/// A server on which a subject has so many active stops. `w1` is below `tree`.
async fn with_active_stops(count: usize, subject: &str) -> (Fixture, Caller) {
    let policy = policy_text() + &binding("admin", "alice", "workspaces = ['*']");
    let fixture = Fixture::with_policy(&policy).await;
    fixture.admin.put_workspace("tree", "").await.unwrap();
    fixture.admin.put_workspace("w1", "tree").await.unwrap();
    stop_another_namespace(&fixture.bob).await;
    StoredStops::active(count, subject, "tree").insert(&fixture.database).await;

    let caller = fixture.server.caller(subject).await;
    (fixture, caller)
}

#[track_caller]
fn assert_too_many<T: Debug>(result: Result<T, Status>) {
    assert_error(result, Code::FailedPrecondition, "TOO_MANY_STOPS");
}

#[tokio::test]
async fn stop_beyond_the_limit_is_refused() {
    let (_fixture, lead) = with_active_stops(LIMIT - 1, LEAD).await;

    lead.stop("w1", "sam").await.unwrap();

    assert_too_many(lead.stop("w1", "kim").await);
}

#[tokio::test]
async fn resuming_frees_a_place() {
    let (_fixture, lead) = with_active_stops(LIMIT - 1, LEAD).await;
    let last = lead.stop("w1", "sam").await.unwrap();

    lead.resume(&last).await.unwrap();

    lead.stop("w1", "kim").await.unwrap();
}

#[tokio::test]
async fn limit_is_separate_for_each_principal_and_namespace() {
    let (Fixture { bob, .. }, alice) = with_active_stops(LIMIT, "alice").await;

    bob.stop("w1", "sam").await.unwrap();
    alice.in_namespace("acme").stop("w1", "sam").await.unwrap();
}

#[tokio::test]
async fn active_stop_can_be_repeated_at_the_limit() {
    let (_fixture, lead) = with_active_stops(LIMIT - 1, LEAD).await;
    let first = lead.stop("w1", "sam").await.unwrap();

    let repeated = lead.stop("w1", "sam").await.unwrap();

    assert_eq!(repeated, first);
}

#[tokio::test]
async fn approver_at_the_limit_can_stop_everything_that_their_role_covers() {
    for (subject, widest) in [(LEAD, "tree"), ("alice", "")] {
        let (Fixture { backend, .. }, approver) = with_active_stops(LIMIT, subject).await;

        approver.stop(widest, "").await.unwrap();

        let call = backend.ask(request("w1", "delete_workspace")).await;
        assert_error(call, Code::FailedPrecondition, "STOPPED");
    }
}

#[tokio::test]
async fn only_the_widest_stop_is_exempt_from_the_limit() {
    for (subject, widest, narrower) in [(LEAD, "tree", "w1"), ("alice", "", "tree")] {
        let (_fixture, approver) = with_active_stops(LIMIT, subject).await;

        assert_too_many(approver.stop(widest, "sam").await);
        assert_too_many(approver.stop(narrower, "").await);
    }
}

#[tokio::test]
async fn new_reason_adds_no_stop_beyond_the_limit() {
    let (_fixture, lead) = with_active_stops(LIMIT, LEAD).await;
    let first = stop_with_reason(&lead, "tree", "first").await.unwrap();

    let second = stop_with_reason(&lead, "tree", "second").await.unwrap();

    assert_eq!(second, first);
}

#[tokio::test]
async fn new_reason_adds_a_stop_below_the_limit() {
    let (_fixture, lead) = with_active_stops(0, LEAD).await;
    let first = stop_with_reason(&lead, "tree", "first").await.unwrap();

    let second = stop_with_reason(&lead, "tree", "second").await.unwrap();

    assert_ne!(second.id, first.id);
}

/// Its creator could resume it at any time.
#[tokio::test]
async fn stop_of_another_principal_does_not_replace_the_widest_stop() {
    let (Fixture { alice, .. }, lead) = with_active_stops(LIMIT, LEAD).await;
    let alices = alice.stop("tree", "").await.unwrap();

    let own = lead.stop("tree", "").await.unwrap();

    assert_ne!(own, alices);
}

#[tokio::test]
async fn resumed_stop_does_not_replace_the_widest_stop() {
    let (_fixture, lead) = with_active_stops(LIMIT, LEAD).await;
    let resumed = lead.stop("tree", "").await.unwrap();
    lead.resume(&resumed).await.unwrap();

    let active = lead.stop("tree", "").await.unwrap();

    assert_ne!(active, resumed);
}

#[tokio::test]
async fn loop_of_stops_and_resumes_cannot_outrun_the_sweeps() {
    let database = Database::new().await;
    let unswept = StoredStops { is_swept: false, ..StoredStops::resumed(LIMIT, LEAD, "tree") };
    unswept.insert(&database).await;
    // These locks keep the server from finishing any sweep.
    let session = database.connect().await;
    session.batch_execute("BEGIN; SELECT FROM approval_authority.stops FOR UPDATE").await.unwrap();
    let server = ServerBuilder::new(&database.url).start().await;
    let lead = server.caller(LEAD).await;

    let stop_id = lead.stop("tree", "").await.unwrap();

    eventually("the server has read the new stop", async || {
        server.caller("backend").await.ask(request("tree", "unlisted")).await.is_err()
    })
    .await;
    assert_error(lead.resume(&stop_id).await, Code::ResourceExhausted, "TOO_MANY_CALLS");
    assert_refusal_is_named(Limit::ResumedStops, Some(LEAD), async || {
        message_of(Limit::ResumedStops, &lead.resume(&stop_id).await.unwrap_err())
    })
    .await;

    session.batch_execute("ROLLBACK").await.unwrap();
    eventually("the sweeps have caught up", async || lead.resume(&stop_id).await.is_ok()).await;
}

#[tokio::test]
async fn backlog_of_sweeps_does_not_delay_resuming_a_swept_stop() {
    let database = Database::new().await;
    let unswept = StoredStops { is_swept: false, ..StoredStops::resumed(LIMIT, LEAD, "tree") };
    unswept.insert(&database).await;
    StoredStops::active(1, LEAD, "tree").insert(&database).await;
    let session = database.connect().await;
    let block_sweeps = "BEGIN; SELECT FROM approval_authority.stops WHERE NOT is_swept FOR UPDATE";
    session.batch_execute(block_sweeps).await.unwrap();
    let server = ServerBuilder::new(&database.url).start().await;
    let alice = server.caller("alice").await;
    let swept = alice.stops().await.pop().unwrap();

    alice.resume(&swept.id).await.unwrap();
}

#[tokio::test]
async fn swept_stops_do_not_count_once_they_are_resumed() {
    let (Fixture { database, .. }, lead) = with_active_stops(0, LEAD).await;
    StoredStops::resumed(LIMIT, LEAD, "tree").insert(&database).await;

    lead.stop("w1", "sam").await.unwrap();
}

#[tokio::test]
async fn move_at_the_limit_still_carries_its_stop() {
    let (Fixture { backend, .. }, alice) = with_active_stops(LIMIT, "alice").await;

    alice.put_workspace("w1", "").await.unwrap();

    let call = backend.ask(request("w1", "delete_workspace")).await;
    assert_error(call, Code::FailedPrecondition, "STOPPED");
}

#[tokio::test]
async fn stop_that_a_move_carries_counts() {
    let (_fixture, alice) = with_active_stops(LIMIT - 1, "alice").await;

    alice.put_workspace("w1", "").await.unwrap();

    assert_too_many(alice.stop("w2", "sam").await);
}

#[tokio::test]
async fn two_servers_cannot_both_take_the_last_place() {
    let (Fixture { database, .. }, alice) = with_active_stops(LIMIT - 1, "alice").await;
    let other_server = ServerBuilder::new(&database.url).start().await;
    let alice_elsewhere = other_server.caller("alice").await;
    let session = database.connect().await;
    let lock = "BEGIN; SELECT FROM approval_authority.log_locks FOR UPDATE";
    session.batch_execute(lock).await.unwrap();

    let unlock = async {
        database.until_waiting_for_locks(2).await;
        session.batch_execute("ROLLBACK").await.unwrap();
    };
    let (first, second, ()) =
        tokio::join!(alice.stop("w1", "sam"), alice_elsewhere.stop("w1", "kim"), unlock);

    assert_ne!(first.is_ok(), second.is_ok(), "{first:?} {second:?}");
    assert_too_many(first.and(second));
}

#[tokio::test]
async fn terminal_reports_the_limit_without_retrying() {
    let (Fixture { server, .. }, _) = with_active_stops(LIMIT, "alice").await;
    let terminal = Person::of("alice", server.address);

    let output = terminal.runs(&["stop", "--requester", "sam", "--reason", "a leak"]).await;

    assert_eq!(output.code, Some(5), "{}", output.err);
    assert!(output.err.contains("resume some"), "{}", output.err);
    assert!(!output.err.contains("retrying"), "{}", output.err);
}
