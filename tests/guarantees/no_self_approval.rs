//! No self-approval: nobody approves their own request, and nobody counts as two people.

use approval_client::proto::{ApprovalState, Decision, EventType, WatchStart};
use test_support::{
    fixture::Fixture,
    harness::{assert_error, binding},
    requests::{delete_workspace, for_person, mint_token},
    server::{policy_text, tokens_text},
    watch::{events, from},
};
use tonic::Code;

use super::support::COUNT_EVENTS;

#[tokio::test]
async fn requester_cannot_approve_their_own_request() {
    let policy = policy_text() + &binding("requester", "alice", "workspaces = ['*']");
    let Fixture { alice, bob, .. } = Fixture::with_policy(&policy).await;
    let request_id = alice.require_pending(delete_workspace("w1")).await.id;

    let result = alice.decide(&request_id, Decision::Approve).await;

    assert_error(result, Code::PermissionDenied, "SELF_APPROVAL");
    assert_eq!(bob.approve(&request_id).await.state(), ApprovalState::Approved);
}

#[tokio::test]
async fn requester_cannot_approve_with_a_second_login() {
    let people = r#"
        [[people]]
        name = "alice"
        principals = ["tokens:backend", "tokens:alice"]
"#;
    let Fixture { backend, alice, bob, .. } = Fixture::with_policy(&(policy_text() + people)).await;
    let request_id = backend.require_pending(delete_workspace("w1")).await.id;

    let result = alice.decide(&request_id, Decision::Approve).await;

    assert_error(result, Code::PermissionDenied, "SELF_APPROVAL");
    assert_eq!(bob.approve(&request_id).await.state(), ApprovalState::Approved);
}

#[tokio::test]
async fn person_that_a_request_names_can_deny_it_but_not_approve_it() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    // The address names the same person as the principal `tokens:alice`.
    let call = for_person("A. Smith <alice@corp.example>", delete_workspace("w1"));
    let request_id = backend.require_pending(call).await.id;

    let result = alice.decide(&request_id, Decision::Approve).await;

    assert_error(result, Code::PermissionDenied, "SELF_APPROVAL");
    assert_eq!(alice.deny(&request_id).await.state(), ApprovalState::Denied);
}

#[tokio::test]
async fn repeated_verdict_counts_once() {
    let Fixture { database, backend, alice, bob, .. } = Fixture::new().await;
    let request_id = backend.require_pending(mint_token("w1")).await.id;
    let after_first_verdict = alice.approve(&request_id).await;
    assert_eq!(after_first_verdict.state(), ApprovalState::Pending);
    assert_eq!(after_first_verdict.version, 2);

    // Alice's second verdict changes nothing.
    assert_eq!(alice.approve(&request_id).await, after_first_verdict);
    backend.require_pending(mint_token("w1")).await;

    // Bob's verdict completes the quorum of two.
    let approved = bob.approve(&request_id).await;
    assert_eq!(approved.state(), ApprovalState::Approved);
    assert_eq!(approved.version, 3);
    backend.require_approved(mint_token("w1")).await;

    let log = events(&alice, from(WatchStart::Oldest), 4).await;
    assert_eq!(
        log.iter().map(|event| event.r#type()).collect::<Vec<_>>(),
        [EventType::Requested, EventType::Reviewed, EventType::Approved, EventType::Consumed]
    );
    assert_eq!(database.count(COUNT_EVENTS).await, 4);
}

#[tokio::test]
async fn two_principals_of_one_person_are_not_a_quorum() {
    let Fixture { server, backend, alice, bob: also_alice, .. } = Fixture::new().await;
    let people = r#"
        [[people]]
        name = "alice"
        principals = ["tokens:alice", "tokens:bob"]
"#;
    server.reload(&(policy_text() + people), &tokens_text()).await;
    let request_id = backend.require_pending(mint_token("w1")).await.id;
    alice.approve(&request_id).await;

    let result = also_alice.decide(&request_id, Decision::Approve).await;

    assert_error(result, Code::FailedPrecondition, "ALREADY_COUNTED");

    // Another person's verdict completes the quorum of two.
    let approved = server.caller("carol").await.approve(&request_id).await;
    assert_eq!(approved.state(), ApprovalState::Approved);
    assert_eq!(approved.verdicts.len(), 2);
}
