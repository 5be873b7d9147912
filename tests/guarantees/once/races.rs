//! Concurrent calls to two server processes that share a database. A race can go well by chance, so
//! the tests repeat it in several workspaces.

use approval_client::proto::{ApprovalState, Decision, Outcome, RequireApprovalResponse};
use test_support::{
    edit::Edit,
    harness::{assert_error, id},
    requests::{delete_workspace, for_person, mint_token},
    server::policy_text,
};
use tonic::{Code, Status};
use tonic_types::StatusExt;

use crate::support::{COUNT_APPROVALS, COUNT_EVENTS, TwoServers};

const CONCURRENT_CALLS: usize = 200;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_calls_consume_an_approval_once() {
    let servers = TwoServers::new().await;
    let backend = servers.first.caller("backend").await;
    let alice = servers.first.caller("alice").await;

    for workspace in workspaces(8) {
        let call = delete_workspace(&workspace);
        let approval_id = backend.obtain_approval(&alice, call.clone()).await;

        let responses = servers.require_concurrently(vec![call; CONCURRENT_CALLS]).await;

        // Exactly one call is allowed.
        let allowed = approval_ids(&responses, Outcome::Approved);
        assert_eq!(allowed.len(), 1);
        assert_eq!(allowed[0], approval_id);

        // All other calls are held, and share one new request.
        let held = approval_ids(&responses, Outcome::Pending);
        let new_request_id = only_pending_request(&servers, &workspace).await;
        assert_ne!(new_request_id, approval_id);
        assert_eq!(held, vec![new_request_id; CONCURRENT_CALLS - 1]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_calls_create_one_request() {
    let servers = TwoServers::new().await;

    for workspace in workspaces(8) {
        let call = delete_workspace(&workspace);

        let responses = servers.require_concurrently(vec![call; CONCURRENT_CALLS]).await;

        let held = approval_ids(&responses, Outcome::Pending);
        let request_id = only_pending_request(&servers, &workspace).await;
        assert_eq!(held, vec![request_id; CONCURRENT_CALLS]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn only_one_of_two_opposite_verdicts_counts() {
    let servers = TwoServers::new().await;
    let backend = servers.first.caller("backend").await;
    let alice = servers.first.caller("alice").await;
    let bob = servers.second.caller("bob").await;

    for workspace in workspaces(100) {
        let request_id = backend.require_pending(delete_workspace(&workspace)).await.id;

        let (approve, deny) = tokio::join!(
            alice.decide(&request_id, Decision::Approve),
            bob.decide(&request_id, Decision::Deny),
        );

        // One verdict decides the request, and the other approver is told how.
        let final_state = backend.state(&request_id).await;
        let (winner, loser, explanation) = match final_state {
            ApprovalState::Approved => (approve, deny, "it is approved"),
            ApprovalState::Denied => (deny, approve, "it is denied"),
            other => panic!("the request is {other:?}"),
        };
        assert_eq!(winner.unwrap().state(), final_state);
        let error = assert_error(loser, Code::FailedPrecondition, "NOT_PENDING");
        assert!(error.message().ends_with(explanation), "{error:?}");

        let count_events = format!("{COUNT_EVENTS} WHERE approval_id = '{request_id}'");
        assert_eq!(servers.database.count(&count_events).await, 2, "the request and one verdict");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_verdicts_both_count_towards_the_quorum() {
    let servers = TwoServers::new().await;
    let backend = servers.first.caller("backend").await;
    let alice = servers.first.caller("alice").await;
    let bob = servers.second.caller("bob").await;

    for workspace in workspaces(50) {
        let request_id = backend.require_pending(mint_token(&workspace)).await.id;

        let (seen_by_alice, seen_by_bob) =
            tokio::join!(alice.approve(&request_id), bob.approve(&request_id));

        // Whichever verdict comes second completes the quorum of two.
        let mut states = [seen_by_alice.state(), seen_by_bob.state()];
        states.sort_unstable();
        assert_eq!(states, [ApprovalState::Pending, ApprovalState::Approved]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_requests_stop_exactly_at_max_pending() {
    let servers = TwoServers::with_policy(&policy_text().set("defaults.max_pending", 5)).await;
    let calls = (0..60).map(|n| for_person(&format!("agent-{n}"), delete_workspace("w1")));

    let responses = servers.require_concurrently(calls).await;

    let (accepted, refused): (Vec<_>, Vec<_>) = responses.into_iter().partition(Result::is_ok);
    assert_eq!(approval_ids(&accepted, Outcome::Pending).len(), 5);
    assert_eq!(servers.database.count(COUNT_APPROVALS).await, 5);

    assert_eq!(refused.len(), 55);
    for response in refused {
        let error = assert_error(response, Code::ResourceExhausted, "TOO_MANY_PENDING");
        assert_eq!(error.get_details_error_info().unwrap().metadata["limit"], "5");
    }
}

fn workspaces(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|number| format!("w{number}"))
}

/// The approval's id in each response that has this outcome. Panics if any call failed.
fn approval_ids(
    responses: &[Result<RequireApprovalResponse, Status>],
    outcome: Outcome,
) -> Vec<String> {
    responses
        .iter()
        .map(|response| response.as_ref().unwrap())
        .filter(|response| response.outcome() == outcome)
        .map(id)
        .collect()
}

/// Asserts that the database has exactly one pending request in a workspace, and returns its id.
async fn only_pending_request(servers: &TwoServers, workspace: &str) -> String {
    let query = "SELECT id::text FROM approval_authority.approvals
        WHERE workspace_id = $1 AND state = 'PENDING'";
    let rows = servers.database.connect().await.query(query, &[&workspace]).await.unwrap();

    assert_eq!(rows.len(), 1, "pending requests in {workspace}");
    rows[0].get(0)
}
