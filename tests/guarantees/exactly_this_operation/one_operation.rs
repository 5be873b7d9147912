//! The life of an approval, and the operations that it does not cover.

use approval_client::proto::{
    ApprovalState, EventType, Outcome, RequireApprovalRequest, WatchStart,
};
use test_support::{
    fixture::Fixture,
    harness::{context, id},
    requests::{delete_workspace, for_person, in_namespace, ungated, write_secret},
    watch::{events, from},
};

use crate::support::{COUNT_APPROVALS, COUNT_EVENTS};

fn with_context(fields: &[(&str, f64)], call: RequireApprovalRequest) -> RequireApprovalRequest {
    RequireApprovalRequest { context: Some(context(fields)), ..call }
}

#[tokio::test]
async fn approval_allows_its_operation_once() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let call = delete_workspace("w1");

    // The first call creates a request, and a retry gets the same response.
    let held = backend.require_outcome(call.clone(), Outcome::Pending).await;
    let request_id = id(&held);
    assert_eq!(backend.ask(call.clone()).await.unwrap(), held);
    assert_eq!(held.approval.unwrap().state(), ApprovalState::Pending);
    assert_eq!(database.count(COUNT_APPROVALS).await, 1);

    let approved = alice.approve(&request_id).await;
    assert_eq!(approved.state(), ApprovalState::Approved);
    assert_eq!(approved.verdicts[0].approver, "tokens:alice");

    // The next call consumes the approval.
    let allowed = backend.require_outcome(call.clone(), Outcome::Approved).await;
    assert!(!allowed.replayed);
    let consumed = allowed.approval.unwrap();
    assert_eq!(consumed.id, request_id);
    assert_eq!(consumed.state(), ApprovalState::Consumed);
    assert_eq!(consumed.consumed_by, "tokens:backend");

    // The call after that needs a new approval.
    let new_request = backend.require_pending(call).await;
    assert_ne!(new_request.id, request_id);
    assert_eq!(new_request.state(), ApprovalState::Pending);
}

#[tokio::test]
async fn approval_allows_no_other_workspace_action_context_or_namespace() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let approval_id = backend.obtain_approval(&alice, delete_workspace("w1")).await;

    for other_operation in [
        delete_workspace("w2"),
        write_secret("w1"),
        with_context(&[("force", 1.0)], delete_workspace("w1")),
        in_namespace("acme", delete_workspace("w1")),
    ] {
        let request = backend.require_pending(other_operation).await;
        assert_ne!(request.id, approval_id);
        assert_eq!(request.state(), ApprovalState::Pending);
    }

    assert_eq!(backend.require_approved(delete_workspace("w1")).await.id, approval_id);
}

#[tokio::test]
async fn approval_allows_no_other_requester() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let other_backend = server.caller("backend-2").await;
    backend.obtain_approval(&alice, write_secret("w1")).await;

    other_backend.require_pending(write_secret("w1")).await;
    backend.require_pending(for_person("mallory", write_secret("w1"))).await;

    backend.require_approved(write_secret("w1")).await;
}

#[tokio::test]
async fn order_of_fields_and_sign_of_zero_do_not_change_the_operation() {
    let Fixture { backend, .. } = Fixture::new().await;
    let call = with_context(&[("a", 1.0), ("b", 2.5), ("c", -0.0)], write_secret("w1"));
    let equivalent_call = with_context(&[("c", 0.0), ("b", 2.5), ("a", 1.0)], write_secret("w1"));

    let request = backend.require_pending(call).await;
    let joined = backend.require_pending(equivalent_call).await;

    assert_eq!(joined.id, request.id);
    assert_eq!(request.context, Some(context(&[("a", 1.0), ("b", 2.5), ("c", 0.0)])));
}

#[tokio::test]
async fn request_is_escalated_to_the_parent_at_once() {
    let Fixture { backend, viewer, admin, .. } = Fixture::new().await;
    admin.put_tree(&[("root", ""), ("child", "root")]).await;

    let in_root = backend.require_pending(delete_workspace("root")).await;
    let in_child = backend.require_pending(delete_workspace("child")).await;

    assert_eq!(in_child.version, 2);
    let received = events(&viewer, from(WatchStart::Oldest), 3).await;
    let expected = [
        (EventType::Requested, "root", &in_root.id, 1),
        (EventType::Requested, "child", &in_child.id, 1),
        (EventType::Escalated, "root", &in_child.id, 2),
    ];
    for (event, (event_type, workspace, approval_id, version)) in received.iter().zip(expected) {
        assert_eq!(event.r#type(), event_type);
        assert_eq!(event.workspace_id, workspace);
        assert_eq!(&event.approval().unwrap().id, approval_id);
        assert_eq!(event.approval().unwrap().version, version);
    }
}

#[tokio::test]
async fn unlisted_action_needs_no_approval_and_writes_nothing() {
    let Fixture { database, backend, .. } = Fixture::new().await;

    let response = backend.require_outcome(ungated("w1"), Outcome::NotRequired).await;

    assert_eq!(response.approval, None);
    assert_eq!(database.count(COUNT_APPROVALS).await, 0);
    assert_eq!(database.count(COUNT_EVENTS).await, 0);
}
