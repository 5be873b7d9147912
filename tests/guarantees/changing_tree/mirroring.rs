//! The backend has already changed its own tree, so the server refuses as few changes as possible.

use test_support::requests::for_person;

use super::*;

#[tokio::test]
async fn stop_refuses_no_deletion_and_keeps_the_tombstone() {
    let tenant = Tenant::new().await;
    let Tenant { admin, backend, alice, .. } = &tenant;
    let approval_id = tenant.approved("w1", DELETE).await;
    alice.stop("tree", "agent-7").await.unwrap();

    admin.delete_workspace("w1", false).await.unwrap();
    assert_eq!(tenant.cause(&approval_id).await, Some(CancellationCause::WorkspaceDeleted));

    admin.put_workspace("w1", "other").await.unwrap();
    let by_agent = for_person("agent-7", request("w1", DELETE));
    assert_error(backend.ask(by_agent).await, Code::FailedPrecondition, "STOPPED");
    admin.delete_workspace("root", true).await.expect("a stopped descendant is deleted too");
}

#[tokio::test]
async fn revival_under_another_parent_is_a_move_and_a_creation() {
    let tenant = Tenant::new().await;
    let Tenant { admin, backend, alice, .. } = &tenant;
    backend.require_not_gated(keyed_call("refund")).await;
    admin.delete_workspace("tree", true).await.unwrap();
    let mut stream = new_events(alice).await;

    admin.put_workspace("w1", "other").await.unwrap();
    for expected in [EventType::WorkspaceMoved, EventType::WorkspaceCreated] {
        assert_eq!(next_event(&mut stream).await.r#type(), expected);
    }
    backend.require_pending(request("w1", DELETE)).await;
    assert_error(backend.ask(keyed_call("refund")).await, Code::Aborted, "IDEMPOTENCY_KEY_SPENT");
}

#[tokio::test]
async fn name_is_cleaned_and_shortened() {
    let tenant = Tenant::new().await;
    for (name, stored) in [
        ("a\tb\0c".to_owned(), "a b c".to_owned()),
        ("é".repeat(200), "é".repeat(200)),
        ("é".repeat(201), "é".repeat(199) + "…"),
    ] {
        assert_eq!(tenant.admin.put_named("new", "tree", &name).await, stored);
    }
}

#[tokio::test]
async fn move_needs_both_parents_and_a_root_needs_all_workspaces() {
    let tenant = Tenant::new().await;
    let bob = tenant.server.caller("bob").await;
    let carol = tenant.server.caller("carol").await;
    assert_eq!(bob.put_named("w1", "tree", "Payments").await, "Payments");
    assert_eq!(carol.put_named("root", "", "Acme").await, "Acme");

    for (id, parent) in [("w1", ""), ("w1", "other"), ("new", "")] {
        assert_error(bob.put_workspace(id, parent).await, Code::PermissionDenied, "ROLE_MISSING");
        bob.delete_workspace(id, false).await.unwrap();
        assert_error(bob.put_workspace(id, parent).await, Code::PermissionDenied, "ROLE_MISSING");
        carol.put_workspace("w1", "tree").await.unwrap();
    }

    assert_error(carol.put_workspace("w1", "").await, Code::PermissionDenied, "ROLE_MISSING");
    carol.put_workspace("w1", "other").await.unwrap();
}

#[tokio::test]
async fn early_request_escalates_when_its_workspace_is_registered() {
    let tenant = Tenant::new().await;
    let Tenant { admin, backend, alice, lead, .. } = &tenant;
    let pending = backend.require_pending_id("new", DELETE).await;
    alice.approve(&backend.require_pending_id("new", "secret_write").await).await;
    let mut stream = new_events(lead).await;

    for workspace in ["new", "new", "last"] {
        admin.put_workspace(workspace, "tree").await.unwrap();
    }

    assert_eq!(next_event(&mut stream).await.r#type(), EventType::WorkspaceCreated);
    let event = next_event(&mut stream).await;
    assert_eq!(event.r#type(), EventType::Escalated);
    assert_eq!(event.workspace_id, "tree");
    assert!(matches!(event.subject, Some(Subject::Approval(approval)) if approval.id == pending));
    assert_eq!(next_event(&mut stream).await.workspace_id, "last");
}

#[tokio::test]
async fn move_keeps_keys_valid_unless_a_stop_has_ended_them() {
    let tenant = Tenant::new().await;
    let Tenant { admin, backend, alice, database, .. } = &tenant;
    let attempts = run_keyed_calls(&tenant).await;

    admin.put_workspace("tree", "other").await.unwrap();
    for attempt in &attempts {
        assert!(backend.ask(attempt.clone()).await.unwrap().replayed);
    }

    alice.resume(&alice.stop("other", "").await.unwrap()).await.unwrap();
    let over =
        "SELECT count(*) FROM approval_authority.stops WHERE resume_time IS NOT NULL AND is_swept";
    database.until_count(over, 1..).await;
    for moved in ["tree", "w1"] {
        admin.put_workspace(moved, "root").await.unwrap();
        for attempt in &attempts {
            let result = backend.ask(attempt.clone()).await;
            assert_error(result, Code::Aborted, "IDEMPOTENCY_KEY_SPENT");
        }
    }
}
