//! Calls of RequireApproval that wait for a decision.

use std::time::{Duration, Instant};

use approval_client::proto::{
    ApprovalState, Outcome, RequireApprovalRequest, RequireApprovalResponse,
};
use approval_service::server::Drained;
use futures_util::future::join_all;
use tokio::task::JoinHandle;
use tonic::{Code, Request, Status};
use tonic_types::StatusExt;

use crate::{
    fixture::Fixture,
    harness::{Caller, id, outcome_and_state, request},
    server::ServerBuilder,
};

/// Longer than any of these tests: a call that returns later was not woken.
const LONG_WAIT: Duration = Duration::from_secs(60);

fn waiting(workspace: &str, wait: Duration) -> RequireApprovalRequest {
    let wait = prost_types::Duration::try_from(wait).expect("a duration");
    RequireApprovalRequest { wait: Some(wait), ..request(workspace, "delete_workspace") }
}

type Call = JoinHandle<Result<RequireApprovalResponse, Status>>;

fn call(caller: &Caller, request: RequireApprovalRequest) -> Call {
    let caller = caller.clone();
    tokio::spawn(async move { caller.ask(request).await })
}

async fn answer(call: Call) -> RequireApprovalResponse {
    let answer = tokio::time::timeout(LONG_WAIT / 2, call).await.expect("it was woken");
    answer.expect("no panic").expect("an answer of the gate's")
}

#[tokio::test]
async fn waiting_call_is_woken_by_a_decision_on_any_server() {
    let Fixture { database, backend, .. } = Fixture::new().await;
    let other = ServerBuilder::new(&database.url).start().await;
    let alice = other.caller("alice").await;
    let approved = id(&backend.require("w1", "delete_workspace").await);
    let denied = id(&backend.require("w2", "delete_workspace").await);
    let one = waiting("w1", LONG_WAIT);
    let two = waiting("w2", LONG_WAIT);
    let one = call(&backend, one);
    let two = call(&backend, two);
    alice.approve(&approved).await;
    alice.deny(&denied).await;
    let one = answer(one).await;
    assert_eq!(
        (outcome_and_state(&one), id(&one)),
        ((Outcome::Approved, ApprovalState::Consumed), approved)
    );
    let two = answer(two).await;
    assert_eq!(
        (outcome_and_state(&two), id(&two)),
        ((Outcome::Denied, ApprovalState::Denied), denied)
    );
    assert!(two.retry_after.is_some());
}

/// Each round has its own namespace, so the feed begins to follow it while the verdict arrives.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_verdict_between_the_request_and_the_wait_is_not_missed() {
    const ROUNDS: usize = 60;
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let rounds = (0..ROUNDS).map(|round| {
        let backend = backend.clone();
        let alice = alice.clone();
        async move {
            let namespace = format!("round-{round}");
            let ask = RequireApprovalRequest { namespace, ..waiting("w", LONG_WAIT) };
            let held = RequireApprovalRequest { wait: None, ..ask.clone() };
            let held = backend.ask(held).await.expect("held");
            let verdict = approval_client::proto::DecideRequest {
                namespace: ask.namespace.clone(),
                approval_id: id(&held),
                decision: approval_client::proto::Decision::Approve.into(),
                ..Default::default()
            };
            let call = call(&backend, ask);
            alice.approvals.clone().decide(verdict).await.expect("approved");
            assert_eq!(answer(call).await.outcome(), Outcome::Approved, "round {round}");
        }
    });
    join_all(rounds).await;
}

#[tokio::test]
async fn of_two_calls_that_wait_for_one_approval_one_consumes_it_and_the_other_requests_again() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let first = id(&backend.require("w1", "delete_workspace").await);
    let calls = [(); 2].map(|()| call(&backend, waiting("w1", LONG_WAIT)));
    alice.approve(&first).await;
    let [mut one, mut two] = calls;
    let (through, held) = tokio::select! {
        through = &mut one => (through, two),
        through = &mut two => (through, one),
    };
    let through = through.expect("no panic").expect("let through");
    assert_eq!((through.outcome(), id(&through)), (Outcome::Approved, first.clone()));
    let second = id(&backend.require("w1", "delete_workspace").await);
    assert_ne!(second, first);
    alice.approve(&second).await;
    let held = answer(held).await;
    assert_eq!((held.outcome(), id(&held)), (Outcome::Approved, second));
}

#[tokio::test]
async fn a_denial_of_the_same_operation_for_another_requester_ends_the_wait() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    backend.require("w1", "delete_workspace").await;
    let others = id(&server.caller("backend-2").await.require("w1", "delete_workspace").await);
    let call = call(&backend, waiting("w1", LONG_WAIT));
    alice.deny(&others).await;
    let refused = answer(call).await;
    assert_eq!((refused.outcome(), id(&refused)), (Outcome::Denied, others));
}

/// The call once created a new request at once, for an operation that its requester had just
/// withdrawn.
#[tokio::test]
async fn a_withdrawal_ends_the_wait_and_creates_no_new_request() {
    let Fixture { database, server, backend, .. } = Fixture::new().await;
    let asked = "SELECT count(*) FROM approval_authority.approvals";
    let call = call(&backend, waiting("w1", LONG_WAIT));
    database.until_count(asked, 1..).await;
    let held = id(&backend.require("w1", "delete_workspace").await);
    let others = id(&server.caller("backend-2").await.require("w1", "delete_workspace").await);
    // Another requester's request must not wake the call. If it asked again now, it could miss its
    // own withdrawal.
    server.caller("backend-2").await.withdraw(&others).await.expect("withdrawn");
    backend.withdraw(&held).await.expect("withdrawn");
    assert_eq!(closed_state(call).await, "WITHDRAWN");
    assert_eq!(database.count(asked).await, 2);
}

/// The state in a call's `NOT_APPROVED` error, which makes clients raise `Closed`.
async fn closed_state(call: Call) -> String {
    let info = call.await.unwrap().unwrap_err().get_details_error_info().unwrap();
    assert_eq!(info.reason, "NOT_APPROVED");
    info.metadata["state"].clone()
}

#[tokio::test]
#[ignore = "slow"]
async fn wait_ends_at_its_timeout_or_before_the_callers_deadline() {
    let Fixture { backend, .. } = Fixture::new().await;
    let began = Instant::now();
    let short = backend.ask(waiting("w1", Duration::from_millis(300))).await.expect("held");
    assert_eq!(short.outcome(), Outcome::Pending);
    assert!(began.elapsed() >= Duration::from_millis(300), "it waited");

    let mut hurried = Request::new(waiting("w1", LONG_WAIT));
    hurried.set_timeout(Duration::from_secs(3));
    let held = backend.approvals.clone().require_approval(hurried).await.expect("in time");
    assert_eq!(held.into_inner(), short);

    for wrong in [
        prost_types::Duration { seconds: 61, nanos: 0 },
        prost_types::Duration { seconds: -1, nanos: 0 },
    ] {
        let ask = RequireApprovalRequest { wait: Some(wrong), ..request("w1", "secret_write") };
        let refused = backend.ask(ask).await.expect_err("out of bounds");
        assert_eq!(refused.code(), Code::InvalidArgument);
    }
}

#[tokio::test]
async fn a_draining_server_ends_waiting_calls() {
    let Fixture { database, server, backend, .. } = Fixture::new().await;
    let calls: Vec<Call> =
        (0..50).map(|number| call(&backend, waiting(&format!("w{number}"), LONG_WAIT))).collect();
    let asked = "SELECT count(*) FROM approval_authority.approvals";
    database.until_count(asked, 50..).await;
    assert_eq!(server.drain().await, Drained::Completely);
    for call in calls {
        assert_eq!(answer(call).await.outcome(), Outcome::Pending);
    }
}

/// While they wait, only background jobs and the feed use the database. The server is a process of
/// its own, so that the test can measure its memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn thousands_of_waiting_calls_do_not_use_the_database() {
    const WAITERS: usize = 3_000;
    const OPERATIONS: usize = 50;
    // A connection takes 1,024 streams.
    const CALLERS: usize = 12;
    // In one namespace, each of the two principals may wait with an eighth of these calls.
    let settings = ["CONNECTIONS", "CALLS", "CALLS_PER_PRINCIPAL"]
        .map(|limit| (format!("LIMITS__{limit}"), "16000"));
    let settings = settings.each_ref().map(|(key, value)| (key.as_str(), *value));
    let Fixture { database, server, alice, .. } =
        Fixture::spawn_with(|server| server.settings(&settings)).await;
    let callers: Vec<Caller> =
        join_all((0..CALLERS).map(|number| server.caller(["backend", "backend-2"][number % 2])))
            .await;
    let asked = join_all((0..OPERATIONS).map(|number| {
        let caller = callers[0].clone();
        async move { id(&caller.require(&format!("w{number}"), "delete_workspace").await) }
    }))
    .await;
    let before = server.resident_kib();
    let mut calls: Vec<Call> = Vec::with_capacity(WAITERS);
    while calls.len() < WAITERS {
        // More at once would wait too long for the database while other tests run.
        for number in calls.len()..calls.len() + WAITERS / 20 {
            let workspace = format!("w{}", number % OPERATIONS);
            calls.push(call(&callers[number % CALLERS], waiting(&workspace, LONG_WAIT)));
        }
        // After the response to a later call on the same connection, the server has read the
        // earlier ones.
        for caller in &callers {
            caller.require("w0", "delete_workspace").await;
        }
    }
    let statements = "SELECT xact_commit + xact_rollback FROM pg_stat_database
        WHERE datname = current_database()";
    let mut busy = i64::MAX;
    // The last calls may still be creating requests, so the quietest second counts.
    for _ in 0..4 {
        let earlier = database.count(statements).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        busy = busy.min(database.count(statements).await - earlier);
    }
    let sessions = "SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND pid <> pg_backend_pid()";
    let sessions = database.count(sessions).await;
    let cost = (server.resident_kib() - before) / WAITERS as i64;
    assert!(calls.iter().all(|call| !call.is_finished()), "they wait");
    println!(
        "{WAITERS} waiters: {sessions} sessions, {busy} transactions a second, {cost} KiB each"
    );
    assert!(sessions <= 9, "{sessions} sessions: the pool and the one that listens");
    assert!(busy < 50, "{busy} transactions a second");

    let decided = Instant::now();
    alice.deny(&asked[0]).await;
    let mut refused = 0;
    for (number, call) in calls.into_iter().enumerate() {
        if number % OPERATIONS == 0 {
            assert_eq!(answer(call).await.outcome(), Outcome::Denied);
            refused += 1;
        } else {
            call.abort();
        }
    }
    println!("{refused} of them refused within {:?} of the verdict's call", decided.elapsed());
}
