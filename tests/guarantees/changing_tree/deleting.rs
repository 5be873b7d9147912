use jiff::SignedDuration;
use test_support::program::Person;

use super::*;

#[tokio::test]
async fn approver_of_a_subtree_keeps_the_history_of_a_deleted_workspace() {
    let tenant = Tenant::new().await;
    let Tenant { admin, backend, lead, .. } = &tenant;
    let approval_id = tenant.approved("w1", DELETE).await;
    backend.require_approved(request("w1", DELETE)).await;
    admin.delete_workspace("w1", false).await.unwrap();
    admin.delete_workspace("w1", false).await.expect("a retry succeeds");

    lead.get(&approval_id).await.unwrap();
    assert_eq!(lead.listed().await.len(), 1);
    backend.report(&approval_id, proto::OperationResult::Succeeded, "").await.unwrap();

    let mut stream = lead.watch(watch::from(WatchStart::Oldest)).await.unwrap();
    for expected in [
        EventType::WorkspaceCreated,
        EventType::WorkspaceCreated,
        EventType::Requested,
        EventType::Escalated,
        EventType::Approved,
        EventType::Consumed,
        EventType::WorkspaceDeleted,
        EventType::ResultReported,
    ] {
        assert_eq!(next_event(&mut stream).await.r#type(), expected);
    }

    for (caller, count) in [(lead, 1), (admin, 3)] {
        let listed = caller
            .workspaces
            .clone()
            .list_workspaces(proto::ListWorkspacesRequest::default())
            .await;
        assert_eq!(listed.unwrap().into_inner().workspaces.len(), count);
    }
}

#[tokio::test]
async fn deleted_workspace_takes_no_requests_budget_uses_or_children() {
    let Tenant { admin, backend, server, .. } = Tenant::new().await;

    for workspace in ["w1", "never-registered"] {
        admin.delete_workspace(workspace, false).await.unwrap();
        for action in [DELETE, "refund"] {
            let result = backend.ask(request(workspace, action)).await;
            assert_error(result, Code::FailedPrecondition, "WORKSPACE_DELETED");
        }
        let result = admin.put_workspace("child", workspace).await;
        assert_error(result, Code::FailedPrecondition, "WORKSPACE_DELETED");
    }

    let script = Person::of("backend", server.address);
    assert_eq!(script.runs(&["require", "w1", DELETE]).await.code, Some(5));
}

#[tokio::test]
async fn revived_workspace_keeps_its_denials_but_no_approval_or_key() {
    let tenant = Tenant::new().await;
    let Tenant { admin, backend, lead, .. } = &tenant;
    let unused = tenant.approved("w1", "deploy").await;
    lead.deny(&backend.require_pending_id("w1", "secret_write").await).await;
    let attempts = run_keyed_calls(&tenant).await;

    admin.delete_workspace("w1", false).await.unwrap();
    assert_eq!(tenant.cause(&unused).await, Some(CancellationCause::WorkspaceDeleted));
    for attempt in &attempts {
        assert!(backend.ask(attempt.clone()).await.unwrap().replayed);
    }

    admin.put_workspace("w1", "tree").await.unwrap();
    backend.require_pending(request("w1", "deploy")).await;
    backend.require_denied(request("w1", "secret_write")).await;
    for attempt in &attempts {
        assert_error(backend.ask(attempt.clone()).await, Code::Aborted, "IDEMPOTENCY_KEY_SPENT");
    }

    admin.delete_workspace("w1", false).await.unwrap();
    assert_error(backend.ask(keyed_call(DELETE)).await, Code::Aborted, "IDEMPOTENCY_KEY_SPENT");
}

#[tokio::test]
async fn subtree_is_deleted_only_with_force() {
    let tenant = Tenant::new().await;
    let Tenant { admin, backend, .. } = &tenant;
    let result = admin.delete_workspace("tree", false).await;
    assert_error(result, Code::FailedPrecondition, "WORKSPACE_HAS_CHILDREN");

    // More than the store cancels in one chunk.
    let requests = (0..140).map(|n| {
        backend.require_pending(test_support::harness::request_with(
            ["tree", "w1"][n % 2],
            DELETE,
            serde_json::json!({ "n": n }),
        ))
    });
    futures_util::future::join_all(requests).await;
    let outside = backend.require_pending_id("other", DELETE).await;

    admin.delete_workspace("tree", true).await.unwrap();
    let cancelled = "SELECT count(*) FROM approval_authority.approvals WHERE state = 'CANCELLED'";
    assert_eq!(tenant.database.count(cancelled).await, 140);
    assert_eq!(tenant.cause(&outside).await, None);

    admin.put_workspace("tree", "root").await.unwrap();
    let result = backend.ask(request("w1", DELETE)).await;
    assert_error(result, Code::FailedPrecondition, "WORKSPACE_DELETED");
    admin.delete_workspace("tree", false).await.expect("its child is deleted already");
}

#[tokio::test]
async fn retention_removes_a_tombstone_once_nothing_refers_to_it() {
    let tenant = Tenant::new().await;
    let Tenant { admin, backend, lead, database, .. } = &tenant;
    let tombstones_after = async |days: &str| {
        database.set_clock_offset(days).await;
        let store = database.store();
        let namespace = approval_api::names::Namespace::default_namespace();
        store.prune_log(&namespace, SignedDuration::from_hours(90 * 24)).await.unwrap();
        while store.prune_workspaces().await.unwrap() > 0 {}
        database.count("SELECT count(*) FROM approval_authority.workspaces WHERE is_deleted").await
    };

    let approval_id = tenant.approved("w1", DELETE).await;
    backend.require_approved(request("w1", DELETE)).await;
    admin.delete_workspace("root", true).await.unwrap();
    assert_eq!(tombstones_after("50 days").await, 4);

    backend.report(&approval_id, proto::OperationResult::Succeeded, "").await.unwrap();
    assert_eq!(tombstones_after("100 days").await, 3, "the report keeps w1 and its ancestors");

    let stop_id = lead.stop("tree", "").await.unwrap();
    assert_eq!(tombstones_after("200 days").await, 2, "the stop keeps tree and its parent");
    lead.resume(&stop_id).await.unwrap();
    assert_eq!(tombstones_after("250 days").await, 2, "so does the event of its end");
    assert_eq!(tombstones_after("300 days").await, 0);
    admin.put_workspace("w1", "").await.expect("the id is free");
}
