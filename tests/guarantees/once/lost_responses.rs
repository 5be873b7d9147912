//! Responses that are lost around COMMIT, and calls that are retried with their idempotency key.

use approval_client::proto::{
    ApprovalState, Outcome, RequireApprovalRequest, RequireApprovalResponse,
};
use test_support::{
    database::Database,
    harness::assert_error,
    relay::{CommitAction, Relay},
    requests::{mint_token, with_key, write_secret},
    server::{Process, ServerBuilder},
};
use tonic::{Code, Status};

use crate::support::COUNT_EVENTS;

/// Two servers on one database. The test can disrupt the commits of one of them.
struct Servers {
    database: Database,
    /// Reaches the database through `relay`.
    relayed: Process,
    direct: Process,
    relay: Relay,
}

impl Servers {
    async fn new() -> Self {
        let database = Database::new().await;
        let relay = Relay::to_database(&database.url).await;
        let (relayed, direct) = tokio::join!(
            ServerBuilder::new(&relay.url).spawn(),
            ServerBuilder::new(&database.url).spawn()
        );
        Self { database, relayed, direct, relay }
    }

    /// Requests and approves the operation of [`keyed_call`], on the direct server.
    async fn obtain_approval(&self, workspace: &str) -> String {
        let backend = self.direct.caller("backend").await;
        let alice = self.direct.caller("alice").await;
        backend.obtain_approval(&alice, write_secret(workspace)).await
    }

    async fn count_events(&self, event_type: &str, approval_id: &str) -> i64 {
        let condition = format!("type = '{event_type}' AND approval_id = '{approval_id}'");
        self.database.count(&format!("{COUNT_EVENTS} WHERE {condition}")).await
    }
}

/// Each workspace has one idempotency key, so a second call for the workspace is a retry.
fn keyed_call(workspace: &str) -> RequireApprovalRequest {
    with_key(&format!("execution in {workspace}"), write_secret(workspace))
}

/// Asserts that the call is allowed, and is the one that consumed the approval.
#[track_caller]
fn assert_consumed(result: Result<RequireApprovalResponse, Status>, approval_id: &str) {
    let response = result.unwrap();
    assert_allowed(&response, approval_id);
    assert!(!response.replayed);
}

/// Asserts that the call is allowed as a retry of the call that consumed the approval.
#[track_caller]
fn assert_replayed(result: Result<RequireApprovalResponse, Status>, approval_id: &str) {
    let response = result.unwrap();
    assert_allowed(&response, approval_id);
    assert!(response.replayed);
}

#[track_caller]
fn assert_allowed(response: &RequireApprovalResponse, approval_id: &str) {
    assert_eq!(response.outcome(), Outcome::Approved);
    let approval = response.approval.as_ref().unwrap();
    assert_eq!(approval.id, approval_id);
    assert_eq!(approval.state(), ApprovalState::Consumed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retry_gets_the_response_that_a_killed_server_did_not_send() {
    let mut servers = Servers::new().await;
    let id = servers.obtain_approval("w1").await;

    // The server consumes the approval, and is killed before it learns that.
    servers.relay.next(&[CommitAction::AnswerHeld]);
    let unanswered = servers.relayed.caller("backend").await.ask_in_background(keyed_call("w1"));
    servers.relay.until_disrupted(1).await;
    assert_eq!(servers.count_events("CONSUMED", &id).await, 1);
    servers.relayed.child.kill().await.unwrap();
    unanswered.await.unwrap().unwrap_err();

    // The other server allows retries, without consuming anything.
    let backend = servers.direct.caller("backend").await;
    for _ in 0..2 {
        assert_replayed(backend.ask(keyed_call("w1")).await, &id);
    }
    assert_eq!(servers.count_events("CONSUMED", &id).await, 1);

    // A call without the key is another execution, which needs its own approval.
    backend.require_pending(write_secret("w1")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_finds_out_whether_a_commit_in_doubt_succeeded() {
    use CommitAction::{AnswerHeld, AnswerLost, Lost};
    let servers = Servers::new().await;
    let backend = servers.relayed.caller("backend").await;
    // The server waits 9 s for the first response, and 100 ms before each further attempt.
    let lost_until_the_timeout = [&[AnswerHeld][..], &[AnswerLost; 15]].concat();
    let cases: [(&str, &[CommitAction]); 4] = [
        ("response-lost", &[AnswerLost]),
        ("response-to-the-first-inquiry-lost-too", &[AnswerLost, AnswerLost]),
        ("commit-lost", &[Lost]),
        ("in-doubt-when-the-call-times-out", &lost_until_the_timeout),
    ];

    for (workspace, disruptions) in cases {
        println!("case: {workspace}");
        let id = servers.obtain_approval(workspace).await;
        let disrupted_before = servers.relay.disrupted();
        servers.relay.next(disruptions);

        let result = backend.ask(keyed_call(workspace)).await;

        assert_consumed(result, &id);
        assert_eq!(servers.relay.disrupted() - disrupted_before, disruptions.len());
        assert_eq!(servers.count_events("CONSUMED", &id).await, 1);
        assert_replayed(backend.ask(keyed_call(workspace)).await, &id);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_whose_commit_is_lost_twice_fails_and_leaves_the_approval_unused() {
    let servers = Servers::new().await;
    let id = servers.obtain_approval("w1").await;
    let backend = servers.relayed.caller("backend").await;
    // With the second COMMIT, the server finds out that the first one failed.
    servers.relay.next(&[CommitAction::Lost, CommitAction::Passed, CommitAction::Lost]);

    let result = backend.ask(keyed_call("w1")).await;

    let error = assert_error(result, Code::Unavailable, "STORE_UNAVAILABLE");
    assert!(error.message().contains("this attempt changed nothing"), "{error:?}");
    assert_eq!(servers.count_events("CONSUMED", &id).await, 0);
    assert_consumed(backend.ask(keyed_call("w1")).await, &id);
}

/// A replay adds no event, so the server cannot find out whether its COMMIT succeeded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn response_is_not_replayed_without_a_confirmed_commit() {
    let servers = Servers::new().await;
    let id = servers.obtain_approval("w1").await;
    let backend = servers.relayed.caller("backend").await;
    assert_consumed(backend.ask(keyed_call("w1")).await, &id);

    for disruption in [CommitAction::Lost, CommitAction::AnswerLost] {
        servers.relay.next(&[disruption]);
        assert_error(backend.ask(keyed_call("w1")).await, Code::Unavailable, "OUTCOME_UNKNOWN");
    }

    assert_replayed(backend.ask(keyed_call("w1")).await, &id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verdict_counts_once_if_the_response_to_its_commit_is_lost() {
    let servers = Servers::new().await;
    let id = servers.direct.caller("backend").await.require_pending(mint_token("w1")).await.id;
    let alice = servers.relayed.caller("alice").await;
    servers.relay.next(&[CommitAction::AnswerLost]);

    let request = alice.approve(&id).await;

    assert_eq!(servers.relay.disrupted(), 1);
    assert_eq!(request.state(), ApprovalState::Pending, "the quorum is two");
    assert_eq!(request.version, 2);
    assert_eq!(servers.count_events("REVIEWED", &id).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idempotency_key_is_valid_for_ten_minutes() {
    let servers = Servers::new().await;
    let id = servers.obtain_approval("w1").await;
    let backend = servers.relayed.caller("backend").await;
    assert_consumed(backend.ask(keyed_call("w1")).await, &id);

    servers.database.set_clock_offset("9 minutes 50 seconds").await;
    assert_replayed(backend.ask(keyed_call("w1")).await, &id);

    servers.database.set_clock_offset("10 minutes").await;
    for server in [&servers.relayed, &servers.direct] {
        let result = server.caller("backend").await.ask(keyed_call("w1")).await;
        assert_error(result, Code::Aborted, "IDEMPOTENCY_KEY_SPENT");
    }
}
