//! Calls of `RequireApproval` that wait for a decision.

use std::time::{Duration, Instant};

use approval_client::proto::{
    ApprovalState, Outcome, RequireApprovalRequest, RequireApprovalResponse,
};
use approval_service::server::Drained;
use futures_util::future::{join_all, select_all};
use test_support::{
    database::Database,
    fixture::Fixture,
    harness::{Caller, assert_error, id},
    requests::{delete_workspace, in_namespace, with_wait},
    server::ServerBuilder,
    waiting::join_and_wait,
};
use tokio::{task::JoinHandle, time::timeout};
use tonic::{Code, Request, Status};
use tonic_types::StatusExt;

use crate::support::{COUNT_APPROVALS, COUNT_TRANSACTIONS};

/// Longer than any of these tests.
const WAIT_SECONDS: i64 = 60;

/// Half of the wait. A call that takes longer was not woken.
const WAKE_TIMEOUT: Duration = Duration::from_secs(30);

type WaitingCall = JoinHandle<Result<RequireApprovalResponse, Status>>;

fn start_waiting(caller: &Caller, call: RequireApprovalRequest) -> WaitingCall {
    caller.ask_in_background(with_wait(WAIT_SECONDS, call))
}

/// Asserts that a call returns with this outcome, long before its wait is over.
async fn assert_woken(call: WaitingCall, outcome: Outcome) -> RequireApprovalResponse {
    let result = timeout(WAKE_TIMEOUT, call).await.expect("the call should have been woken");
    let response = result.unwrap().unwrap();
    assert_eq!(response.outcome(), outcome);
    response
}

#[tokio::test]
async fn waiting_call_is_woken_by_an_approval_on_another_server() {
    let Fixture { database, backend, .. } = Fixture::new().await;
    let other_server = ServerBuilder::new(&database.url).start().await;
    let alice = other_server.caller("alice").await;
    let request_id = backend.require_pending(delete_workspace("w1")).await.id;
    let call = join_and_wait(&backend, &request_id, delete_workspace("w1")).await;

    alice.approve(&request_id).await;

    let approval = assert_woken(call, Outcome::Approved).await.approval.unwrap();
    assert_eq!(approval.id, request_id);
    assert_eq!(approval.state(), ApprovalState::Consumed);
}

#[tokio::test]
async fn waiting_call_is_woken_by_a_denial_on_another_server() {
    let Fixture { database, backend, .. } = Fixture::new().await;
    let other_server = ServerBuilder::new(&database.url).start().await;
    let alice = other_server.caller("alice").await;
    let request_id = backend.require_pending(delete_workspace("w1")).await.id;
    let call = join_and_wait(&backend, &request_id, delete_workspace("w1")).await;

    alice.deny(&request_id).await;

    let response = assert_woken(call, Outcome::Denied).await;
    assert!(response.retry_after.is_some());
    let denial = response.approval.unwrap();
    assert_eq!(denial.id, request_id);
    assert_eq!(denial.state(), ApprovalState::Denied);
}

/// Each round has its own namespace, so the feed begins to follow it while the verdict arrives.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verdict_between_the_request_and_the_wait_is_not_missed() {
    let Fixture { backend, alice, .. } = Fixture::new().await;

    let rounds = (0..60).map(async |round: usize| {
        let namespace = format!("round-{round}");
        let call = in_namespace(&namespace, delete_workspace("w1"));
        let request_id = backend.require_pending(call.clone()).await.id;

        let call = start_waiting(&backend, call);
        alice.in_namespace(&namespace).approve(&request_id).await;

        assert_woken(call, Outcome::Approved).await;
    });
    join_all(rounds).await;
}

#[tokio::test]
async fn second_of_two_waiting_calls_needs_its_own_approval() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let first_id = backend.require_pending(delete_workspace("w1")).await.id;
    let calls = [
        start_waiting(&backend, delete_workspace("w1")),
        start_waiting(&backend, delete_workspace("w1")),
    ];

    // One of the calls consumes the approval.
    alice.approve(&first_id).await;
    let (winner, _, mut still_waiting) = select_all(calls).await;
    let winner = winner.unwrap().unwrap();
    assert_eq!(winner.outcome(), Outcome::Approved);
    assert_eq!(id(&winner), first_id);

    // The other one waits for a new request.
    let second_id = backend.require_pending(delete_workspace("w1")).await.id;
    assert_ne!(second_id, first_id);
    alice.approve(&second_id).await;
    let response = assert_woken(still_waiting.remove(0), Outcome::Approved).await;
    assert_eq!(id(&response), second_id);
}

#[tokio::test]
async fn denial_of_the_same_operation_for_another_requester_ends_the_wait() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let other_backend = server.caller("backend-2").await;
    let request_id = backend.require_pending(delete_workspace("w1")).await.id;
    let others_id = other_backend.require_pending(delete_workspace("w1")).await.id;
    let call = join_and_wait(&backend, &request_id, delete_workspace("w1")).await;

    alice.deny(&others_id).await;

    let response = assert_woken(call, Outcome::Denied).await;
    assert_eq!(id(&response), others_id);
}

/// Regression: the call created a new request for the operation that its requester had just
/// withdrawn.
#[tokio::test]
async fn withdrawal_ends_the_wait_and_creates_no_new_request() {
    let Fixture { database, server, backend, .. } = Fixture::new().await;
    let call = start_waiting(&backend, delete_workspace("w1"));
    database.until_count(COUNT_APPROVALS, 1..).await;
    let request_id = backend.require_pending(delete_workspace("w1")).await.id;

    // Another requester's withdrawal must not wake the call. If the call asked the gate again now,
    // it could miss its own withdrawal.
    let other_backend = server.caller("backend-2").await;
    let others_id = other_backend.require_pending(delete_workspace("w1")).await.id;
    other_backend.withdraw(&others_id).await.unwrap();
    backend.withdraw(&request_id).await.unwrap();

    let error = assert_error(call.await.unwrap(), Code::FailedPrecondition, "NOT_APPROVED");
    assert_eq!(error.get_details_error_info().unwrap().metadata["state"], "WITHDRAWN");
    assert_eq!(database.count(COUNT_APPROVALS).await, 2, "one for each requester");
}

#[tokio::test]
async fn call_without_a_decision_is_held_when_its_wait_is_over() {
    let Fixture { backend, .. } = Fixture::new().await;
    let wait = Duration::from_millis(300);
    let call = RequireApprovalRequest { wait: wait.try_into().ok(), ..delete_workspace("w1") };

    let start = Instant::now();
    backend.require_pending(call).await;

    assert!(start.elapsed() >= wait);
}

#[tokio::test]
#[ignore = "slow"]
async fn wait_ends_before_the_callers_deadline() {
    let Fixture { mut backend, .. } = Fixture::new().await;
    let without_wait = backend.ask(delete_workspace("w1")).await.unwrap();
    let mut call = Request::new(with_wait(WAIT_SECONDS, delete_workspace("w1")));
    call.set_timeout(Duration::from_secs(3));

    let response = backend.approvals.require_approval(call).await.unwrap().into_inner();

    assert_eq!(response.outcome(), Outcome::Pending);
    assert_eq!(response, without_wait);
}

#[tokio::test]
async fn wait_that_is_negative_or_over_a_minute_is_refused() {
    let Fixture { backend, .. } = Fixture::new().await;

    for seconds in [-1, 61] {
        let result = backend.ask(with_wait(seconds, delete_workspace("w1"))).await;
        assert_error(result, Code::InvalidArgument, "FIELD_INVALID");
    }
}

#[tokio::test]
async fn draining_server_ends_waiting_calls() {
    let Fixture { database, server, backend, .. } = Fixture::new().await;
    let calls: Vec<_> =
        (0..50).map(|n| start_waiting(&backend, delete_workspace(&format!("w{n}")))).collect();
    database.until_count(COUNT_APPROVALS, 50..).await;

    let drained = server.drain().await;

    assert_eq!(drained, Drained::Completely);
    for call in calls {
        assert_woken(call, Outcome::Pending).await;
    }
}

/// While calls wait, only background jobs and the feed use the database.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn thousands_of_waiting_calls_do_not_use_the_database() {
    const WAITING_CALLS: usize = 3_000;
    const WORKSPACES: usize = 50;
    /// A connection takes 1,024 streams.
    const CONNECTIONS: usize = 12;
    // In one namespace, each of the two principals may wait with an eighth of these calls.
    let settings = [
        ("LIMITS__CONNECTIONS", "16000"),
        ("LIMITS__CALLS", "16000"),
        ("LIMITS__CALLS_PER_PRINCIPAL", "16000"),
    ];
    let Fixture { database, server, backend, alice, .. } =
        Fixture::spawn_with(|server| server.settings(&settings)).await;
    let callers = (0..CONNECTIONS).map(|n| server.caller(["backend", "backend-2"][n % 2]));
    let callers = join_all(callers).await;
    let deletion = |number: usize| delete_workspace(&format!("w{}", number % WORKSPACES));
    let requests = join_all((0..WORKSPACES).map(|n| backend.require_pending(deletion(n)))).await;

    // The calls start in groups, because more at once would wait too long on a busy machine.
    let mut calls = Vec::new();
    while calls.len() < WAITING_CALLS {
        for number in calls.len()..calls.len() + WAITING_CALLS / 20 {
            calls.push(start_waiting(&callers[number % CONNECTIONS], deletion(number)));
        }
        // The response to a later call on a connection shows that the server has read the others.
        for caller in &callers {
            caller.require_pending(deletion(0)).await;
        }
    }

    let transactions = transactions_in_quietest_second(&database).await;
    assert!(transactions < 50, "{transactions} transactions a second");
    let count_sessions = "SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND pid <> pg_backend_pid()";
    let sessions = database.count(count_sessions).await;
    assert!(sessions <= 9, "{sessions} sessions are more than the pool and the one that listens");
    assert!(calls.iter().all(|call| !call.is_finished()));

    // A denial still wakes all calls for its workspace.
    alice.deny(&requests[0].id).await;
    for (number, call) in calls.into_iter().enumerate() {
        if number % WORKSPACES == 0 {
            assert_woken(call, Outcome::Denied).await;
        } else {
            call.abort();
        }
    }
}

/// The last calls may still be creating requests, so this observes four seconds.
async fn transactions_in_quietest_second(database: &Database) -> i64 {
    let mut fewest = i64::MAX;
    for _ in 0..4 {
        let before = database.count(COUNT_TRANSACTIONS).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        fewest = fewest.min(database.count(COUNT_TRANSACTIONS).await - before);
    }
    fewest
}
