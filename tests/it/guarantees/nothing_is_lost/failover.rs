//! A primary that fails before its synchronous standby has its commits.

use std::{net::SocketAddr, time::Duration};

use approval_client::proto::{ApprovalState, DecideRequest, Decision, Outcome, WatchStart};
use axum::http::StatusCode;
use futures_util::FutureExt;
use tokio::task::JoinHandle;
use tokio_postgres::Client;
use tonic::Code;

use crate::{
    database::{Database, connect, service_url},
    guarantees::fail_closed::timeouts::{deletion, fails_by_deadline, verdict},
    harness::{id, outcome_and_state, refusal, request},
    metrics::numbers,
    notify::{Endpoint, until_followed},
    poll::Wait,
    processes::FrozenCluster,
    receiver::Receiver,
    replication::{Pair, until_positive},
    server::ServerBuilder,
    watch::{after, from, next, revision},
};

/// Cancels the COMMITs that wait for the standby, and counts them.
pub const CANCEL: &str =
    "SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

/// Cancels every COMMIT that waits for the standby, until a call has its answer.
async fn cancelling<T>(admin: &Client, call: JoinHandle<T>) -> (T, i64) {
    let mut cancelled = 0;
    let wait = Wait::until("the call has ended");
    while !call.is_finished() {
        cancelled += admin.query_one(CANCEL, &[]).await.expect("cancelled").get::<_, i64>(0);
        wait.pause().await;
    }
    (call.await.expect("no panic"), cancelled)
}

/// The number of unconfirmed COMMITs by outcome: committed, rolled back, unresolved.
async fn unknown_commits(page: SocketAddr) -> [f64; 3] {
    let numbers = numbers(page).await;
    ["committed", "rolled_back", "unresolved"].map(|outcome| {
        numbers[&format!("approval_authority_unconfirmed_commits_total{{outcome=\"{outcome}\"}}")]
    })
}

/// Makes a call whose commit stays in doubt until its deadline. Returns the error's reason.
fn call_in_doubt(
    server: SocketAddr,
    subject: &'static str,
    call: (&'static str, serde_json::Value),
) -> JoinHandle<String> {
    let deadline = Duration::from_secs(8);
    tokio::spawn(async move { fails_by_deadline(server, subject, call, deadline).await.0 })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_without_the_standbys_confirmation_are_not_acknowledged() {
    let pair = Pair::start().await;
    let mut server = ServerBuilder::new(&service_url(&pair.primary, "approvals")).spawn().await;
    let page = server.admin().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let approved = id(&backend.require("w1", "delete_workspace").await);
    alice.approve(&approved).await;
    // In another namespace, so that the two have nothing to wait for but the standby.
    let mut elsewhere = request("w2", "delete_workspace");
    elsewhere.namespace = "acme".to_owned();
    let pending = id(&backend.ask(elsewhere).await.expect("held"));

    let frozen_standby = FrozenCluster::of(&pair.standby);
    let admin = connect(&pair.primary.url("postgres")).await;
    let consume = call_in_doubt(server.address, "backend", deletion("w1"));
    let decide = DecideRequest {
        namespace: "acme".to_owned(),
        approval_id: pending.clone(),
        decision: Decision::Approve.into(),
        ..Default::default()
    };
    let deciding = call_in_doubt(server.address, "alice", verdict("acme", &pending));
    let (consumed, cancelled) = cancelling(&admin, consume).await;
    assert_eq!(consumed, "OUTCOME_UNKNOWN");
    assert!(cancelled > 0, "a COMMIT was cancelled");
    assert_eq!(cancelling(&admin, deciding).await.0, "OUTCOME_UNKNOWN");
    assert_eq!(numbers(page).await["approval_authority_unknown_outcomes_total"], 2.0);
    let state = format!(
        "SELECT count(*) FROM approval_authority.approvals
        WHERE id = '{approved}' AND state = 'CONSUMED'"
    );
    let primary = connect(&pair.primary.url("approvals")).await;
    let there = primary.query_one(&state, &[]).await.expect("a count").get::<_, i64>(0);
    assert_eq!(there, 1, "the primary has it, and would have said so");
    drop(server);

    let (dead, promoted) = pair.fail_over().await;
    drop(frozen_standby);
    let server = ServerBuilder::new(&service_url(&promoted, "approvals")).start().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let decided = alice.approvals.clone().decide(decide).await.expect("decided").into_inner();
    assert_eq!(decided.approval.unwrap().version, 2, "the verdict was lost, and is given again");
    let first = backend.require("w1", "delete_workspace").await;
    assert_eq!(
        outcome_and_state(&first),
        (Outcome::Approved, ApprovalState::Consumed),
        "for the first time"
    );
    let second = backend.require("w1", "delete_workspace").await;
    assert_eq!(second.outcome(), Outcome::Pending, "and the last");
    promoted.stop();
    drop(dead);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn changes_that_the_standby_confirms_late_are_acknowledged() {
    let pair = Pair::start().await;
    let mut server = ServerBuilder::new(&service_url(&pair.primary, "approvals")).spawn().await;
    let page = server.admin().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let approved = id(&backend.require("w1", "delete_workspace").await);
    alice.approve(&approved).await;

    // A COMMIT is cancelled while the standby is unresponsive. Once it responds, the executor
    // resolves the outcome.
    let frozen_standby = FrozenCluster::of(&pair.standby);
    let admin = connect(&pair.primary.url("approvals")).await;
    let consume = tokio::spawn({
        let backend = backend.clone();
        async move { backend.ask(request("w1", "delete_workspace")).await }
    });
    // One cancellation is not enough: it can hit another COMMIT, or come too late. The consumed
    // approval becomes visible when the right COMMIT is cancelled.
    let cancelled = format!(
        "SELECT count(*), ({CANCEL}) FROM approval_authority.approvals WHERE state = 'CONSUMED'"
    );
    until_positive(&admin, &cancelled).await;
    drop(frozen_standby);
    let through = consume.await.expect("no panic").expect("found out");
    assert_eq!(outcome_and_state(&through), (Outcome::Approved, ApprovalState::Consumed));
    assert_eq!(unknown_commits(page).await, [1.0, 0.0, 0.0], "it was committed");

    let (dead, promoted) = pair.fail_over().await;
    let server = ServerBuilder::new(&service_url(&promoted, "approvals")).start().await;
    let again = server.caller("backend").await.require("w1", "delete_workspace").await;
    assert_eq!(again.outcome(), Outcome::Pending, "what was acknowledged survived");
    promoted.stop();
    drop(dead);
}

/// Regression: a repeated verdict was acknowledged without waiting for the standby. The denial was
/// lost with the primary, and the operation was allowed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_repeated_verdict_waits_for_the_standby_too() {
    let pair = Pair::start().await;
    let server = ServerBuilder::new(&service_url(&pair.primary, "approvals")).start().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let held = id(&backend.require("w1", "delete_workspace").await);

    let frozen_standby = FrozenCluster::of(&pair.standby);
    let admin = connect(&pair.primary.url("postgres")).await;
    for attempt in ["the first", "a repeated"] {
        let (method, mut denial) = verdict("default", &held);
        (denial["decision"], denial["reason"]) = ("DECISION_DENY".into(), "as discussed".into());
        let deny = call_in_doubt(server.address, "alice", (method, denial));
        let (reason, cancelled) = cancelling(&admin, deny).await;
        assert_eq!(reason, "OUTCOME_UNKNOWN", "{attempt}");
        assert!(cancelled > 0, "{attempt} denial waits for the standby");
    }
    drop(frozen_standby);
    let denied = alice.deny(&held).await;
    assert_eq!(denied.state(), ApprovalState::Denied);

    let (dead, promoted) = pair.fail_over().await;
    let server = ServerBuilder::new(&service_url(&promoted, "approvals")).start().await;
    let refused = server.caller("backend").await.require("w1", "delete_workspace").await;
    assert_eq!(refused.outcome(), Outcome::Denied, "no is no");
    promoted.stop();
    drop(dead);
}

/// Regression: a call joined a request whose COMMIT had been cancelled, and the next failover lost
/// it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_call_joins_only_what_survives_a_failover() {
    let pair = Pair::start().await;
    let server = ServerBuilder::new(&service_url(&pair.primary, "approvals")).start().await;
    let backend = server.caller("backend").await;
    backend.require("w1", "delete_workspace").await;

    let frozen_standby = FrozenCluster::of(&pair.standby);
    let admin = connect(&pair.primary.url("postgres")).await;
    for (attempt, reason) in [
        ("the call that requests", "OUTCOME_UNKNOWN"),
        ("the call that joins", "STORE_UNAVAILABLE"),
    ] {
        let ask = call_in_doubt(server.address, "backend", deletion("w2"));
        let (refusal, cancelled) = cancelling(&admin, ask).await;
        assert_eq!(refusal, reason, "{attempt}");
        assert!(cancelled > 0, "{attempt} waits for the standby");
    }
    drop(frozen_standby);
    let joined = id(&backend.require("w2", "delete_workspace").await);

    let (dead, promoted) = pair.fail_over().await;
    let server = ServerBuilder::new(&service_url(&promoted, "approvals")).start().await;
    let again = server.caller("backend").await.require("w2", "delete_workspace").await;
    assert_eq!(id(&again), joined);
    promoted.stop();
    drop(dead);
}

/// Regression: subscribers received a verdict whose COMMIT had been cancelled, and the next
/// failover lost it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn subscribers_get_only_events_that_survive_a_failover() {
    let pair = Pair::start().await;
    let server = ServerBuilder::new(&service_url(&pair.primary, "approvals")).start().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let held = id(&backend.require("w1", "delete_workspace").await);
    let mut stream = alice.watch(from(WatchStart::Oldest)).await.expect("a stream");
    // A bookmark can precede the tailer's first read. Cancelling that read would end the stream.
    assert_eq!(revision(&next(&mut stream).await), 0);
    let last = next(&mut stream).await;
    assert_eq!(revision(&last), 1);

    let frozen_standby = FrozenCluster::of(&pair.standby);
    let admin = connect(&pair.primary.url("postgres")).await;
    let approve = call_in_doubt(server.address, "alice", verdict("default", &held));
    assert_eq!(cancelling(&admin, approve).await.0, "OUTCOME_UNKNOWN");
    assert_eq!(alice.state(&held).await, ApprovalState::Approved);
    let confirms = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    until_positive(&admin, confirms).await;
    assert!(stream.message().now_or_never().is_none(), "the standby does not have it");
    drop(server);

    let (dead, promoted) = pair.fail_over().await;
    drop(frozen_standby);
    let server = ServerBuilder::new(&service_url(&promoted, "approvals")).start().await;
    let alice = server.caller("alice").await;
    assert_eq!(alice.state(&held).await, ApprovalState::Pending);
    let mut stream = alice.watch(after(&last.cursor)).await.expect("the cursor holds");
    alice.deny(&held).await;
    while revision(&next(&mut stream).await) < 2 {}
    promoted.stop();
    drop(dead);
}

/// Regression: a frozen primary that was replaced refused newer cursors for ever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_replaced_primary_reports_newer_cursors_as_unavailable() {
    let pair = Pair::start().await;
    let database = Database::of(&pair.primary, "approvals");
    let mut receiver = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let server = endpoint.server(&database.url).await;
    until_followed(&database, "audit").await;
    receiver.answers(StatusCode::SERVICE_UNAVAILABLE, None);
    server.caller("backend").await.require("w1", "delete_workspace").await;
    receiver.next().await;
    server.stop().await;
    let frozen = FrozenCluster::of(&pair.primary);
    let (replaced, promoted) = pair.promote().await;
    receiver.answers(StatusCode::OK, None);
    let server = endpoint.server(&service_url(&promoted, "approvals")).await;
    server.caller("backend").await.require("w2", "delete_workspace").await;
    // The cursors of notifications survive the failover, too.
    for workspace in ["w1", "w2"] {
        assert_eq!(receiver.next_taken().await.json()["approval"]["workspaceId"], workspace);
    }
    let mut stream =
        server.caller("alice").await.watch(from(WatchStart::Unspecified)).await.unwrap();
    let last = next(&mut stream).await;
    assert_eq!(revision(&last), 2);

    drop(frozen);
    let server = ServerBuilder::new(&database.url).start().await;
    let refused = server.caller("alice").await.watch(after(&last.cursor)).await.expect_err("late");
    assert_eq!(refusal(&refused), (Code::Unavailable, "STORE_UNAVAILABLE".to_owned()));
    promoted.stop();
    drop(replaced);
}
