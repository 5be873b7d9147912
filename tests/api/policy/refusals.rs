//! Operations that the policy refuses, and the limit of pending requests.

use approval_client::proto::{ApprovalState, Outcome, RequireApprovalRequest};
use futures_util::future::join_all;
use test_support::{
    edit::Edit,
    fixture::Fixture,
    harness::{Caller, assert_error, refusal, request},
    program::Person,
    requests::{for_person, with_key, with_wait},
    server::{policy_text, tokens_text},
};
use tonic::Code;

const REFUSAL: &str = r#"
[[actions.delete_workspace.refuse]]
when = "workspace != 'sandbox'"
reason = "only sandboxes"
"#;

async fn outcome(caller: &Caller, call: RequireApprovalRequest) -> String {
    match caller.ask(call).await {
        Ok(answer) => answer.outcome().as_str_name().to_owned(),
        Err(status) => refusal(&status).1,
    }
}

#[tokio::test]
async fn new_refusal_overrides_approvals_and_replays() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let delete = |workspace| request(workspace, "delete_workspace");
    let attempt = with_key("attempt", delete("w1"));
    alice.approve(&backend.require_pending_id("w1", "delete_workspace").await).await;
    assert_eq!(outcome(&backend, attempt.clone()).await, "OUTCOME_APPROVED");
    let unused = backend.require_pending_id("w2", "delete_workspace").await;
    alice.approve(&unused).await;
    backend.require("w3", "delete_workspace").await;

    server.reload(&(policy_text() + REFUSAL), &tokens_text()).await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("new.toml");
    std::fs::write(&file, policy_text() + REFUSAL).unwrap();
    let compare = ["policy", "compare", file.to_str().unwrap()];
    let compared = Person::of("alice", server.address).runs(&compare).await.out;
    assert_eq!(compared.matches("refused: only sandboxes").count(), 3, "{compared}");
    let events = "SELECT count(*) FROM approval_authority.events";
    let before = database.count(events).await;
    let named = RequireApprovalRequest { approval_id: unused.clone(), ..delete("w2") };
    let waiting = with_wait(20, delete("w3"));
    for call in [delete("w2"), named, delete("w3"), waiting, delete("w4")] {
        let status = backend.ask(call).await;
        let status = assert_error(status, Code::FailedPrecondition, "REFUSED_BY_POLICY");
        assert_eq!(status.message(), "refused by the policy: only sandboxes");
    }
    assert_eq!(outcome(&backend, attempt).await, "REFUSED_AFTER_USE");
    assert_eq!(database.count(events).await, before);
    assert_eq!(alice.state(&unused).await, ApprovalState::Approved);
    assert_eq!(backend.require("sandbox", "delete_workspace").await.outcome(), Outcome::Pending);
}

/// A backend whose policy gates every action, with two pending requests at most.
async fn backend_with_limit() -> Caller {
    let policy = policy_text().set("defaults.max_pending", 2).set("unlisted_actions", "gate");
    Fixture::with_policy(&policy).await.backend
}

/// A listed action and three unlisted ones, each call for another agent.
fn mixed_calls() -> Vec<RequireApprovalRequest> {
    let actions = ["secret_write", "a", "secret_write", "b", "secret_write", "c"];
    let calls = actions.into_iter().enumerate();
    calls.map(|(n, action)| for_person(&format!("agent-{n}"), request("w1", action))).collect()
}

async fn check_only_other_listed_actions_have_room(backend: &Caller) {
    assert_eq!(outcome(backend, request("w1", "d")).await, "TOO_MANY_PENDING");
    assert_eq!(outcome(backend, request("w1", "delete_workspace")).await, "OUTCOME_PENDING");
}

#[tokio::test]
async fn max_pending_counts_each_listed_action_and_all_unlisted_ones_together() {
    let backend = backend_with_limit().await;
    let mut outcomes = Vec::new();
    for call in mixed_calls() {
        outcomes.push(outcome(&backend, call).await);
    }
    assert_eq!(outcomes[..4], ["OUTCOME_PENDING"; 4]);
    assert_eq!(outcomes[4..], ["TOO_MANY_PENDING"; 2]);
    check_only_other_listed_actions_have_room(&backend).await;
}

/// The database cannot count the requests of the same batch, so the rules must.
#[tokio::test]
async fn max_pending_also_counts_concurrent_calls() {
    let backend = backend_with_limit().await;

    let calls = mixed_calls().into_iter().map(async |call| {
        let kind = if call.action == "secret_write" { "listed" } else { "unlisted" };
        format!("{kind} {}", outcome(&backend, call).await)
    });
    let mut outcomes = join_all(calls).await;

    outcomes.sort();
    let expected = [
        "listed OUTCOME_PENDING",
        "listed OUTCOME_PENDING",
        "listed TOO_MANY_PENDING",
        "unlisted OUTCOME_PENDING",
        "unlisted OUTCOME_PENDING",
        "unlisted TOO_MANY_PENDING",
    ];
    assert_eq!(outcomes, expected);
    check_only_other_listed_actions_have_room(&backend).await;
}
