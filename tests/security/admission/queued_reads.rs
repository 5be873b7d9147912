//! Reads that wait for a turn leave room for the principal's other calls.

use approval_client::proto::ListApprovalsRequest;
use approval_limits::{Limit, Permit};
use approval_service::transport::limits::Limits;
use test_support::{
    fixture::Fixture,
    harness::{Caller, assert_error, binding, request},
    held_lock::HeldLock,
    poll::eventually,
    requests::{in_namespace, with_wait},
    server::{LIMITS, policy_text},
};
use tokio::task::JoinSet;
use tonic::Code;

use super::AliceTurns;

/// Alice, who is also a requester, can have 16 calls, or half of those that others leave free.
async fn start() -> (Fixture, AliceTurns, Vec<Permit>) {
    let everywhere = "namespaces = ['*']\nworkspaces = ['*']";
    let policy = policy_text() + &binding("requester", "alice", everywhere);
    let limits = Limits { calls: 32, calls_per_principal: 16, ..LIMITS };
    let fixture = Fixture::start_with(|server| server.policy(&policy).limits(limits)).await;

    let turns = AliceTurns(fixture.server.service().await);
    let held = turns.hold(&[Limit::Reads]).await;
    (fixture, turns, held)
}

/// Starts lists that must succeed, and returns once they all wait for a turn.
async fn queue_reads(alice: &Caller, turns: &AliceTurns, count: usize) -> JoinSet<usize> {
    let mut reads = JoinSet::new();
    for _ in 0..count {
        let alice = alice.clone();
        reads.spawn(async move { alice.listed().await.len() });
    }
    turns.until_waiting(count).await;
    reads
}

/// Starts calls that wait for a decision, each in a namespace of its own.
async fn wait_for_decisions(fixture: &Fixture, requester: &Caller, count: usize) -> JoinSet<()> {
    let mut calls = JoinSet::new();
    for number in 0..count {
        let namespace = format!("tenant-{number}");
        let call = in_namespace(&namespace, with_wait(60, request("w1", "delete_workspace")));
        let requester = requester.clone();
        calls.spawn(async move { drop(requester.ask(call).await) });

        let viewer = fixture.viewer.in_namespace(&namespace);
        eventually("the request is pending", async || viewer.listed().await.len() == 1).await;
    }
    calls
}

async fn assert_read_is_refused(caller: &Caller) {
    let listed = caller.list(ListApprovalsRequest::default()).await;
    assert_error(listed, Code::ResourceExhausted, "TOO_MANY_CALLS");
}

#[tokio::test]
async fn queued_reads_leave_half_of_the_calls_for_the_gate_and_stops() {
    let (Fixture { alice, .. }, turns, _held) = start().await;
    let _reads = queue_reads(&alice, &turns, 8).await;

    assert_read_is_refused(&alice).await;
    alice.require_pending(request("w1", "delete_workspace")).await;
    alice.stop("", "").await.unwrap();
}

/// Long reads queue again between their chunks, and must not use up the principal's calls.
#[tokio::test]
async fn read_that_has_queued_keeps_its_place_while_it_runs() {
    let (Fixture { database, alice, .. }, turns, held) = start().await;
    let _reads = queue_reads(&alice, &turns, 8).await;
    let _lock = HeldLock::on_table(&database, "approvals").await;

    drop(held);
    turns.until_waiting(6).await;

    assert_read_is_refused(&alice).await;
}

#[tokio::test]
async fn finished_reads_give_their_places_back() {
    let (Fixture { alice, .. }, turns, held) = start().await;
    let reads = queue_reads(&alice, &turns, 8).await;
    drop(held);
    reads.join_all().await;

    let held = turns.hold(&[Limit::Reads]).await;
    let reads = queue_reads(&alice, &turns, 8).await;
    drop(held);

    assert_eq!(reads.join_all().await.len(), 8);
}

#[tokio::test]
async fn reads_fill_only_three_quarters_together_with_waiting_calls() {
    let (fixture, turns, _held) = start().await;
    let _calls = wait_for_decisions(&fixture, &fixture.alice, 8).await;

    let _reads = queue_reads(&fixture.alice, &turns, 4).await;

    assert_read_is_refused(&fixture.alice).await;
}

#[tokio::test]
async fn waiting_calls_fill_only_three_quarters_together_with_reads() {
    let (fixture, turns, _held) = start().await;
    let _reads = queue_reads(&fixture.alice, &turns, 8).await;
    let _calls = wait_for_decisions(&fixture, &fixture.alice, 4).await;

    // If this call waited, the reads would time out long before it returns.
    fixture.alice.require_pending(with_wait(60, request("w1", "delete_workspace"))).await;

    assert_eq!(turns.0.limiter().waiting(), 8);
}

#[tokio::test]
async fn share_of_reads_shrinks_while_others_fill_the_server() {
    let (fixture, turns, _held) = start().await;
    let _calls = wait_for_decisions(&fixture, &fixture.backend, 8).await;

    // 24 calls are free, so Alice can have 12.
    let _reads = queue_reads(&fixture.alice, &turns, 6).await;

    assert_read_is_refused(&fixture.alice).await;
}

#[tokio::test]
async fn pool_of_32_gives_a_principal_8_reads_at_once() {
    let fixture = Fixture::start_with(|server| server.pool_size(32)).await;
    let turns = AliceTurns(fixture.server.service().await);

    let mut held = turns.hold(&[Limit::Reads]).await;
    assert_eq!(held.len(), 8);

    let ninth = queue_reads(&fixture.alice, &turns, 1).await;
    drop(held.pop());
    assert_eq!(ninth.join_all().await, [0]);
}
