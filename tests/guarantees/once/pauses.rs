//! Agents that pause: they prepare a request first, and name its approval when they resume.

use approval_client::proto::{
    Approval, ApprovalState, Outcome, PrepareApprovalRequest, RequireApprovalRequest,
};
use test_support::{
    fixture::Fixture,
    harness::{Caller, assert_error},
    requests::{delete_workspace, naming, with_key},
    server::{policy_text, tokens_text},
    waiting::join_and_wait,
};
use tonic::Code;
use uuid::Uuid;

/// Calls `PrepareApproval`, which requests an approval but never consumes one.
async fn prepare(caller: &Caller, workspace: &str, action: &str) -> Option<Approval> {
    let request = PrepareApprovalRequest {
        workspace_id: workspace.to_owned(),
        action: action.to_owned(),
        ..Default::default()
    };
    caller.approvals.clone().prepare_approval(request).await.unwrap().into_inner().approval
}

async fn prepare_deletion(caller: &Caller, workspace: &str) -> Approval {
    prepare(caller, workspace, "delete_workspace").await.unwrap()
}

/// The call with which an agent resumes. Each has a new idempotency key, so it is never a retry.
fn resumed_deletion(workspace: &str, approval_id: &str) -> RequireApprovalRequest {
    with_key(&Uuid::new_v4().to_string(), naming(approval_id, delete_workspace(workspace)))
}

#[tokio::test]
async fn agent_that_pauses_asks_once_and_executes_once() {
    let Fixture { backend, alice, viewer, .. } = Fixture::new().await;
    let request = prepare_deletion(&backend, "w1").await;
    assert_eq!(request.state(), ApprovalState::Pending);

    // Resuming before the verdict is harmless.
    backend.require_pending(resumed_deletion("w1", &request.id)).await;

    // Preparing again finds the approval, and leaves it unused.
    alice.approve(&request.id).await;
    for _ in 0..2 {
        let prepared = prepare_deletion(&backend, "w1").await;
        assert_eq!(prepared.id, request.id);
        assert_eq!(prepared.state(), ApprovalState::Approved);
    }

    // Only the first execution is allowed, and later ones don't ask the approvers again.
    backend.require_approved(resumed_deletion("w1", &request.id)).await;
    for _ in 0..2 {
        let result = backend.ask(resumed_deletion("w1", &request.id)).await;
        assert_error(result, Code::FailedPrecondition, "NOT_APPROVED");
    }
    assert_eq!(viewer.listed().await.len(), 1);
}

#[tokio::test]
async fn named_approval_allows_no_other_operation_or_requester() {
    let Fixture { server, backend, alice, viewer, .. } = Fixture::new().await;
    let other_backend = server.caller("backend-2").await;
    let id = prepare_deletion(&backend, "w1").await.id;
    alice.approve(&id).await;

    let other_workspace = backend.ask(resumed_deletion("w2", &id)).await;
    let other_requester = other_backend.ask(resumed_deletion("w1", &id)).await;

    assert_error(other_workspace, Code::Aborted, "OPERATION_MISMATCH");
    assert_error(other_requester, Code::NotFound, "APPROVAL_NOT_FOUND");
    assert_eq!(viewer.listed().await.len(), 1, "neither call creates a request");
    backend.require_approved(resumed_deletion("w1", &id)).await;
}

#[tokio::test]
async fn preparing_and_resuming_both_report_a_denial() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let id = prepare_deletion(&backend, "w1").await.id;

    alice.deny(&id).await;

    let prepared = prepare_deletion(&backend, "w1").await;
    assert_eq!(prepared.id, id);
    assert_eq!(prepared.state(), ApprovalState::Denied);
    backend.require_denied(resumed_deletion("w1", &id)).await;
}

#[tokio::test]
async fn preparing_an_ungated_operation_records_nothing() {
    let Fixture { backend, viewer, .. } = Fixture::new().await;

    let prepared = prepare(&backend, "w1", "unlisted").await;

    assert_eq!(prepared, None);
    assert_eq!(viewer.listed().await, []);
    let gated = backend.require_pending(delete_workspace("w1")).await;
    assert_eq!(gated.state(), ApprovalState::Pending);
}

/// Otherwise the approval would stay unused, and allow the operation again after the next reload.
#[tokio::test]
async fn named_approval_decides_the_outcome_even_if_the_action_is_now_ungated() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let consumed_id = prepare_deletion(&backend, "w1").await.id;
    let pending_id = prepare_deletion(&backend, "w2").await.id;
    alice.approve(&consumed_id).await;
    backend.require_approved(resumed_deletion("w1", &consumed_id)).await;

    let allow_all_deletions = r#"
        [[actions.delete_workspace.cases]]
        when = "true"
        allow = true
"#;
    server.reload(&(policy_text() + allow_all_deletions), &tokens_text()).await;

    // The consumed approval stays consumed.
    let result = backend.ask(resumed_deletion("w1", &consumed_id)).await;
    assert_error(result, Code::FailedPrecondition, "NOT_APPROVED");

    // The pending request still covers only its own operation, and still needs a verdict.
    let result = backend.ask(resumed_deletion("w3", &pending_id)).await;
    assert_error(result, Code::Aborted, "OPERATION_MISMATCH");
    backend.require_pending(resumed_deletion("w2", &pending_id)).await;

    // After the verdict, it works once.
    alice.approve(&pending_id).await;
    backend.require_approved(resumed_deletion("w2", &pending_id)).await;
    let result = backend.ask(resumed_deletion("w2", &pending_id)).await;
    assert_error(result, Code::FailedPrecondition, "NOT_APPROVED");

    // Only a call that names no approval follows the new policy.
    backend.require_not_gated(delete_workspace("w2")).await;
}

#[tokio::test]
async fn used_key_is_not_replayed_for_another_approval() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let call = with_key("execution-1", delete_workspace("w1"));
    let consumed_id = prepare_deletion(&backend, "w1").await.id;
    alice.approve(&consumed_id).await;
    backend.require_approved(naming(&consumed_id, call.clone())).await;
    let pending_id = prepare_deletion(&backend, "w1").await.id;
    let unknown_id = Uuid::new_v4().to_string();

    for other_id in [pending_id, unknown_id] {
        let result = backend.ask(naming(&other_id, call.clone())).await;
        assert_error(result, Code::Aborted, "IDEMPOTENCY_KEY_REUSED");
    }

    // The key still works with its own approval.
    let retry = backend.ask(naming(&consumed_id, call)).await.unwrap();
    assert_eq!(retry.outcome(), Outcome::Approved);
    assert!(retry.replayed);
}

#[tokio::test]
async fn call_waiting_for_a_named_approval_reports_its_withdrawal() {
    let Fixture { backend, .. } = Fixture::new().await;
    let id = prepare_deletion(&backend, "w1").await.id;
    let waiting = join_and_wait(&backend, &id, naming(&id, delete_workspace("w1"))).await;

    backend.withdraw(&id).await.unwrap();

    assert_error(waiting.await.unwrap(), Code::FailedPrecondition, "NOT_APPROVED");
}

#[tokio::test]
async fn later_denial_or_stop_does_not_change_the_answer_for_a_closed_or_unknown_approval() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let other_backend = server.caller("backend-2").await;
    let call = delete_workspace("w1");
    let consumed_id = backend.obtain_approval(&alice, call.clone()).await;
    backend.require_approved(call.clone()).await;
    let duplicate_id = backend.require_pending(call.clone()).await.id;
    let denied_id = other_backend.require_pending(call.clone()).await.id;
    let unknown_id = Uuid::now_v7().to_string();

    let assert_answers_are_unchanged = async || {
        let consumed = backend.ask(naming(&consumed_id, call.clone())).await;
        assert_error(consumed, Code::FailedPrecondition, "NOT_APPROVED");
        let unknown = backend.ask(naming(&unknown_id, call.clone())).await;
        assert_error(unknown, Code::NotFound, "APPROVAL_NOT_FOUND");
        for caller in [&backend, &other_backend] {
            assert_eq!(caller.require_denied(naming(&denied_id, call.clone())).await.id, denied_id);
        }
    };

    alice.deny(&denied_id).await;
    assert_answers_are_unchanged().await;
    // In contrast, a request that was still pending gets the denial.
    assert_eq!(backend.require_denied(naming(&duplicate_id, call.clone())).await.id, denied_id);

    alice.stop("w1", "").await.unwrap();
    assert_answers_are_unchanged().await;
}
