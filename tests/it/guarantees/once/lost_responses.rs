//! Responses that are lost around COMMIT, and calls that are repeated with their idempotency key.

use approval_client::proto::{
    ApprovalState, Decision, Outcome, RequireApprovalRequest, RequireApprovalResponse,
};
use futures_util::future::join_all;
use tonic::Code;
use tonic_types::StatusExt;

use crate::{
    database::Database,
    edit::Edit,
    harness::{Caller, id, outcome_and_state, refusal, request},
    relay::{CommitAction, Relay},
    requests::with_key,
    server::{Process, ServerBuilder, policy_text},
};

/// A server behind a proxy, and another beside it on the same database.
struct Servers {
    database: Database,
    behind: Process,
    beside: Process,
    proxy: Relay,
}

impl Servers {
    async fn new() -> Self {
        let database = Database::new().await;
        let proxy = Relay::to_database(&database.url).await;
        let (behind, beside) = tokio::join!(
            ServerBuilder::new(&proxy.url).spawn(),
            ServerBuilder::new(&database.url).spawn()
        );
        Self { database, behind, beside, proxy }
    }

    /// Requests and approves an operation. Returns the approval.
    async fn approved(&self, workspace: &str) -> String {
        let held =
            id(&self.beside.caller("backend").await.require(workspace, "secret_write").await);
        self.beside.caller("alice").await.approve(&held).await;
        held
    }

    /// How many events of this type the approval has.
    async fn times(&self, kind: &str, approval: &str) -> i64 {
        let query = format!(
            "SELECT count(*) FROM approval_authority.events
             WHERE type = '{kind}' AND approval_id = '{approval}'"
        );
        self.database.count(&query).await
    }
}

fn assert_let_through(answer: &RequireApprovalResponse, approval: &str, replayed: bool) {
    assert_eq!(outcome_and_state(answer), (Outcome::Approved, ApprovalState::Consumed));
    assert_eq!((id(answer).as_str(), answer.replayed), (approval, replayed));
}

/// A call with an idempotency key.
fn attempt(workspace: &str) -> RequireApprovalRequest {
    with_key(&format!("attempt on {workspace}"), request(workspace, "secret_write"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_call_gets_the_response_that_a_killed_server_did_not_send() {
    let mut servers = Servers::new().await;
    let approved = servers.approved("w1").await;
    servers.proxy.next(&[CommitAction::AnswerHeld]);
    let backend = servers.behind.caller("backend").await;
    let unanswered = tokio::spawn(async move { backend.ask(attempt("w1")).await });
    servers.proxy.until_disrupted(1).await;
    assert_eq!(servers.times("CONSUMED", &approved).await, 1, "committed, and nobody was told");
    servers.behind.child.kill().await.expect("killed");
    unanswered.await.expect("no panic").expect_err("the server is gone");

    let backend = servers.beside.caller("backend").await;
    for _ in 0..2 {
        let again = backend.ask(attempt("w1")).await.expect("the answer that was lost");
        assert_let_through(&again, &approved, true);
    }
    assert_eq!(servers.times("CONSUMED", &approved).await, 1);
    let without_the_key = backend.require("w1", "secret_write").await;
    assert_eq!(without_the_key.outcome(), Outcome::Pending, "another attempt asks anew");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_executor_finds_out_whether_a_commit_succeeded() {
    let servers = Servers::new().await;
    let backend = servers.behind.caller("backend").await;
    // The server waits 9 s for the first response, and 100 ms before each further attempt.
    let late = [&[CommitAction::AnswerHeld][..], &[CommitAction::AnswerLost; 15]].concat();
    let cases: [(&str, &[CommitAction]); 4] = [
        ("the answer is lost", &[CommitAction::AnswerLost]),
        (
            "so is that of the first try to find out",
            &[CommitAction::AnswerLost, CommitAction::AnswerLost],
        ),
        ("COMMIT is lost", &[CommitAction::Lost]),
        ("the commit is in doubt when the call times out", &late),
    ];
    let mut disrupted = 0;
    for (case, fates) in cases {
        let approved = servers.approved(case).await;
        servers.proxy.next(fates);
        let through = backend.ask(attempt(case)).await.expect(case);
        assert_let_through(&through, &approved, false);
        disrupted += fates.len();
        assert_eq!(servers.proxy.disrupted(), disrupted, "{case}");
        assert_eq!(servers.times("CONSUMED", &approved).await, 1, "{case}");
        let again = backend.ask(attempt(case)).await.expect(case);
        assert_let_through(&again, &approved, true);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_call_returns_an_error_and_changes_nothing() {
    let servers = Servers::new().await;
    let approved = servers.approved("w1").await;
    let backend = servers.behind.caller("backend").await;
    // With the second COMMIT the executor finds out whether the first succeeded.
    servers.proxy.next(&[CommitAction::Lost, CommitAction::Passed, CommitAction::Lost]);
    let refused = backend.ask(attempt("w1")).await.expect_err("lost twice");
    assert_eq!(refusal(&refused), (Code::Unavailable, "STORE_UNAVAILABLE".to_owned()));
    assert!(refused.message().contains("this attempt changed nothing"), "{refused:?}");
    assert_eq!(servers.times("CONSUMED", &approved).await, 0);
    let through = backend.ask(attempt("w1")).await.expect("let through");
    assert_let_through(&through, &approved, false);
}

/// A repeated response adds no event, so the executor cannot find out whether its COMMIT succeeded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_response_is_not_sent_without_a_confirmed_commit() {
    let servers = Servers::new().await;
    let approved = servers.approved("w1").await;
    let backend = servers.behind.caller("backend").await;
    assert_let_through(&backend.ask(attempt("w1")).await.expect("first"), &approved, false);
    for fate in [CommitAction::Lost, CommitAction::AnswerLost] {
        servers.proxy.next(&[fate]);
        let refused = backend.ask(attempt("w1")).await.expect_err("not confirmed");
        assert_eq!(refusal(&refused), (Code::Unavailable, "OUTCOME_UNKNOWN".to_owned()));
    }
    assert_let_through(&backend.ask(attempt("w1")).await.expect("again"), &approved, true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_verdict_counts_once_if_its_response_is_lost() {
    let servers = Servers::new().await;
    let held = id(&servers.beside.caller("backend").await.require("w1", "org_token_mint").await);
    let alice = servers.behind.caller("alice").await;
    servers.proxy.next(&[CommitAction::AnswerLost]);
    let reviewed = alice.decide(&held, Decision::Approve).await.expect("found out");
    assert_eq!((reviewed.state(), reviewed.version), (ApprovalState::Pending, 2));
    assert_eq!((servers.proxy.disrupted(), servers.times("REVIEWED", &held).await), (1, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idempotency_key_is_valid_for_ten_minutes() {
    let servers = Servers::new().await;
    let approved = servers.approved("w1").await;
    let backend = servers.behind.caller("backend").await;
    assert_let_through(&backend.ask(attempt("w1")).await.expect("first"), &approved, false);
    servers.database.move_clock("9 minutes 50 seconds").await;
    assert_let_through(&backend.ask(attempt("w1")).await.expect("in time"), &approved, true);
    servers.database.move_clock("10 minutes").await;
    for process in [&servers.behind, &servers.beside] {
        let spent = process.caller("backend").await.ask(attempt("w1")).await.expect_err("over");
        assert_eq!(refusal(&spent), (Code::Aborted, "IDEMPOTENCY_KEY_SPENT".to_owned()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn max_pending_is_exact_across_servers() {
    const MAX_PENDING: usize = 5;
    const CALLS: usize = 60;
    let database = Database::new().await;
    let policy = policy_text().set("defaults.max_pending", i64::try_from(MAX_PENDING).unwrap());
    let serve = || ServerBuilder::new(&database.url).policy(&policy).spawn();
    let (one, two) = tokio::join!(serve(), serve());
    let backends: [Caller; 2] = [one.caller("backend").await, two.caller("backend").await];
    let calls = (0..CALLS).map(|number| {
        let backend = backends[number % 2].clone();
        let mut ask = request("w1", "secret_write");
        ask.on_behalf_of = format!("agent-{number}");
        tokio::spawn(async move { backend.ask(ask).await })
    });
    let mut pending = 0;
    let mut refused = 0;
    for call in join_all(calls).await {
        match call.expect("no panic") {
            Ok(answer) => {
                assert_eq!(answer.outcome(), Outcome::Pending);
                pending += 1;
            }
            Err(status) => {
                let expected = (Code::ResourceExhausted, "TOO_MANY_PENDING".to_owned());
                assert_eq!(refusal(&status), expected);
                let details = status.get_error_details();
                let info = details.error_info().expect("details");
                assert_eq!(info.metadata["limit"], MAX_PENDING.to_string());
                refused += 1;
            }
        }
    }
    assert_eq!((pending, refused), (MAX_PENDING, CALLS - MAX_PENDING));
    let rows = "SELECT count(*) FROM approval_authority.approvals";
    assert_eq!(database.count(rows).await, 5);
}
