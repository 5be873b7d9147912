//! A denial is binding for everybody who requests the same operation, and revokes earlier
//! approvals. It lasts for a cooldown, which is 15 minutes in these tests.

use approval_client::proto::{
    ApprovalState, DecideRequest, Decision, EventType, LiftDenialRequest, Outcome,
    RequireApprovalRequest, WatchStart,
};
use serde_json::json;
use test_support::{
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{assert_error, id, request_with},
    requests::{delete_workspace, for_person, mint_token, naming, with_reason},
    server::{policy_text, tokens_text},
    waiting::join_and_wait,
    watch::{events, from},
};
use tonic::Code;

use super::support::{COUNT_EVENTS, TwoServers};

/// The same operation for any person. Each person gets a request of their own.
fn deletion_for(person: &str) -> RequireApprovalRequest {
    for_person(person, delete_workspace("w1"))
}

#[tokio::test]
async fn denial_refuses_every_requester_without_asking_the_approvers_again() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let other_backend = server.caller("backend-2").await;
    let denied_id = backend.require_pending(delete_workspace("w1")).await.id;

    alice.deny(&denied_id).await;

    for (caller, call) in [
        (&backend, delete_workspace("w1")),
        (&backend, deletion_for("mallory")),
        (&other_backend, delete_workspace("w1")),
    ] {
        let denial = caller.require_denied(call).await;
        assert_eq!(denial.id, denied_id);
        assert_eq!(denial.state(), ApprovalState::Denied);
    }
    assert_eq!(database.count(COUNT_EVENTS).await, 2, "only the request and its denial");
}

#[tokio::test]
async fn second_requester_sees_the_denial_and_nothing_of_the_first() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let other_backend = server.caller("backend-2").await;
    let denied_id = backend.require_pending(with_reason("private", deletion_for("sam"))).await.id;
    backend.require_pending(with_reason("also private", deletion_for("sam"))).await;

    alice.deny(&denied_id).await;

    for (caller, call) in [
        (&backend, deletion_for("kim")),
        (&other_backend, deletion_for("sam")),
        (&other_backend, naming(&denied_id, delete_workspace("w1"))),
    ] {
        let denial = caller.require_denied(call).await;
        assert_eq!(denial.verdicts[0].reason, "as discussed");
        let shown = format!("{denial:?}");
        for hidden in ["sam", "private", "tokens:backend"] {
            assert!(!shown.contains(hidden), "{shown}");
        }
    }
    assert_eq!(backend.require_denied(deletion_for("sam")).await.reason, "private");
}

#[tokio::test]
async fn denial_ends_with_its_cooldown() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let denied_id = backend.require_pending(delete_workspace("w1")).await.id;
    alice.deny(&denied_id).await;

    database.set_clock_offset("10 minutes").await;
    let response = backend.require_outcome(delete_workspace("w1"), Outcome::Denied).await;
    let seconds_left = response.retry_after.unwrap().seconds;
    assert!((240..=300).contains(&seconds_left), "{seconds_left} s are left");
    assert_eq!(database.count(COUNT_EVENTS).await, 2, "only the request and its denial");

    database.set_clock_offset("16 minutes").await;
    let new_request = backend.require_pending(delete_workspace("w1")).await;
    assert_eq!(new_request.state(), ApprovalState::Pending);
}

#[tokio::test]
async fn denial_does_not_apply_to_another_context() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let denied_id = backend.require_pending(delete_workspace("w1")).await.id;

    alice.deny(&denied_id).await;

    backend.require_pending(request_with("w1", "delete_workspace", json!({ "force": 1 }))).await;
}

#[tokio::test]
async fn denial_replaces_the_approvers_own_approval_and_is_final() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let request_id = backend.require_pending(mint_token("w1")).await.id;
    alice.approve(&request_id).await;

    let denied = alice.deny(&request_id).await;
    let late_approval = alice.decide(&request_id, Decision::Approve).await;

    assert_eq!(denied.state(), ApprovalState::Denied);
    assert_eq!(denied.verdicts.len(), 1);
    assert_error(late_approval, Code::FailedPrecondition, "NOT_PENDING");

    let log = events(&alice, from(WatchStart::Oldest), 3).await;
    assert_eq!(
        log.iter().map(|event| event.r#type()).collect::<Vec<_>>(),
        [EventType::Requested, EventType::Reviewed, EventType::Denied]
    );
    assert_eq!(database.count(COUNT_EVENTS).await, 3);
}

#[tokio::test]
async fn a_denial_revokes_unused_approvals_for_the_same_operation() {
    let Fixture { server, backend, alice, bob, .. } = Fixture::new().await;
    let other_backend = server.caller("backend-2").await;
    let kims_id = backend.obtain_approval(&alice, deletion_for("kim")).await;
    let other_backends_id = other_backend.obtain_approval(&alice, deletion_for("kim")).await;
    let other_workspaces_id = backend.obtain_approval(&alice, delete_workspace("w2")).await;
    let sams_id = backend.require_pending(deletion_for("sam")).await.id;

    bob.deny(&sams_id).await;

    assert_eq!(alice.state(&kims_id).await, ApprovalState::Revoked);
    assert_eq!(alice.state(&other_backends_id).await, ApprovalState::Revoked);
    assert_eq!(alice.state(&other_workspaces_id).await, ApprovalState::Approved);
    assert_eq!(backend.require_denied(deletion_for("kim")).await.state(), ApprovalState::Denied);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_approval_survives_a_concurrent_denial() {
    let servers = TwoServers::new().await;
    let backend = servers.first.caller("backend").await;
    let alice = servers.first.caller("alice").await;
    let bob = servers.second.caller("bob").await;

    for round in 0..30 {
        let call = delete_workspace(&format!("w{round}"));
        let kims_id = backend.require_pending(for_person("kim", call.clone())).await.id;
        let sams_id = backend.require_pending(for_person("sam", call)).await.id;

        let (approval, _denial) =
            tokio::join!(alice.decide(&kims_id, Decision::Approve), bob.deny(&sams_id));

        // The denial revokes an earlier approval, or cancels the request before it is approved.
        let expected =
            if approval.is_ok() { ApprovalState::Revoked } else { ApprovalState::Cancelled };
        assert_eq!(alice.state(&kims_id).await, expected, "round {round}");
    }
}

#[tokio::test]
async fn lifting_a_denial_approves_nothing() {
    let Fixture { database, backend, bob, .. } = Fixture::new().await;
    let denied_id = backend.require_pending(delete_workspace("w1")).await.id;
    bob.deny(&denied_id).await;

    let lifted = bob.approvals.clone().lift_denial(lift(&denied_id, "the wrong one")).await;

    // The old request stays denied, and the operation needs a new one.
    assert_eq!(lifted.unwrap().into_inner().approval.unwrap().state(), ApprovalState::Denied);
    assert_ne!(backend.require_pending(delete_workspace("w1")).await.id, denied_id);
    let count_lifts = format!(
        "{COUNT_EVENTS} WHERE type = 'DENIAL_LIFTED' AND actor = 'tokens:bob'
            AND note = 'the wrong one'"
    );
    assert_eq!(database.count(&count_lifts).await, 1);
}

#[tokio::test]
async fn approver_cannot_lift_the_denial_of_their_own_request() {
    let Fixture { backend, alice, bob, .. } = Fixture::new().await;
    let denied_id = backend.require_pending(deletion_for("alice")).await.id;
    bob.deny(&denied_id).await;

    let result = alice.lift(&denied_id).await;

    assert_error(result, Code::PermissionDenied, "SELF_APPROVAL");
    backend.require_denied(delete_workspace("w1")).await;

    // Another approver can.
    bob.lift(&denied_id).await.unwrap();
    assert_ne!(backend.require_pending(deletion_for("alice")).await.id, denied_id);
}

#[tokio::test]
async fn distrusted_approver_cannot_lift_a_denial() {
    let Fixture { server, backend, alice, bob, .. } = Fixture::new().await;
    let distrusting = policy_text().add_key("distrusted", inline("['tokens:bob']"));
    server.reload(&distrusting, &tokens_text()).await;
    let denied_id = backend.require_pending(delete_workspace("w1")).await.id;
    alice.deny(&denied_id).await;

    let result = bob.lift(&denied_id).await;

    assert_error(result, Code::PermissionDenied, "NOT_AN_APPROVER");
}

#[tokio::test]
async fn pending_request_has_no_denial_to_lift() {
    let Fixture { backend, bob, .. } = Fixture::new().await;
    let request_id = backend.require_pending(delete_workspace("w1")).await.id;

    let result = bob.lift(&request_id).await;

    assert_error(result, Code::FailedPrecondition, "NOT_DENIED");
}

#[tokio::test]
async fn invisible_text_is_neither_a_reason_nor_a_required_context() {
    let policy = policy_text().add_key("actions.wipe", inline("{ required_context = ['disk'] }"));
    let Fixture { backend, mut alice, .. } = Fixture::with_policy(&policy).await;
    let denied_id = backend.require_pending(delete_workspace("w1")).await.id;
    alice.deny(&denied_id).await;

    for invisible in ["\u{200b}", "\u{2800}", "\u{3164}", "\u{ad}"] {
        let denied = alice.approvals.decide(deny(&denied_id, invisible)).await;
        let lifted = alice.approvals.lift_denial(lift(&denied_id, invisible)).await;
        let requested = backend.ask(request_with("w1", "wipe", json!({ "disk": invisible }))).await;

        assert_error(denied, Code::InvalidArgument, "FIELD_INVALID");
        assert_error(lifted, Code::InvalidArgument, "FIELD_INVALID");
        assert_error(requested, Code::InvalidArgument, "FIELD_INVALID");
    }
}

#[tokio::test]
async fn waiting_call_gets_a_denial_that_allows_a_retry() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let request_id = backend.require_pending(delete_workspace("w1")).await.id;
    let waiting = join_and_wait(&backend, &request_id, delete_workspace("w1")).await;

    alice.ask_for_change(&request_id, "take a backup first").await;

    let response = waiting.await.unwrap().unwrap();
    assert_eq!(response.outcome(), Outcome::Denied);
    assert_eq!(id(&response), request_id);
}

#[tokio::test]
async fn polling_requester_reads_the_reason_of_a_denial_that_allows_a_retry() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let denied_id = backend.require_pending(delete_workspace("w1")).await.id;

    alice.ask_for_change(&denied_id, "take a backup first").await;

    // The first call creates a new request, and the second one joins it.
    for _ in 0..2 {
        let request = backend.require_pending(delete_workspace("w1")).await;
        assert_ne!(request.id, denied_id);
        assert_eq!(request.state(), ApprovalState::Pending);
        assert_eq!(request.previous_denial_reason, "take a backup first");
    }

    // Another requester doesn't see the reason.
    assert_eq!(backend.require_pending(deletion_for("sam")).await.previous_denial_reason, "");
}

#[tokio::test]
async fn only_a_denial_can_allow_a_retry() {
    let Fixture { backend, mut alice, .. } = Fixture::new().await;
    let approve = DecideRequest {
        approval_id: backend.require_pending(delete_workspace("w1")).await.id,
        decision: Decision::Approve.into(),
        allow_retry: true,
        ..Default::default()
    };

    let result = alice.approvals.decide(approve).await;

    let error = assert_error(result, Code::InvalidArgument, "FIELD_INVALID");
    assert!(error.message().contains("allow_retry"), "{error:?}");
}

#[tokio::test]
async fn duplicate_of_a_denied_request_cannot_allow_a_retry() {
    let Fixture { backend, mut alice, .. } = Fixture::new().await;
    let kims_id = backend.require_pending(deletion_for("kim")).await.id;
    let sams_id = backend.require_pending(deletion_for("sam")).await.id;
    alice.deny(&kims_id).await;

    let deny_with_retry = DecideRequest { allow_retry: true, ..deny(&sams_id, "try again") };
    let result = alice.approvals.decide(deny_with_retry).await;

    assert_error(result, Code::FailedPrecondition, "NOT_PENDING");
    assert_eq!(backend.require_denied(deletion_for("sam")).await.id, kims_id);
}

fn deny(id: &str, reason: &str) -> DecideRequest {
    DecideRequest {
        approval_id: id.to_owned(),
        decision: Decision::Deny.into(),
        reason: reason.to_owned(),
        ..Default::default()
    }
}

fn lift(id: &str, reason: &str) -> LiftDenialRequest {
    LiftDenialRequest {
        approval_id: id.to_owned(),
        reason: reason.to_owned(),
        ..Default::default()
    }
}
