use test_support::{
    notify::{Endpoint, until_followed},
    receiver::Receiver,
};

use super::*;

#[tokio::test]
async fn move_cancels_the_subtree_but_registering_and_renaming_cancel_nothing() {
    let tenant = Tenant::new().await;
    let Tenant { admin, backend, .. } = &tenant;
    let early = backend.require_pending_id("leaf", DELETE).await;
    admin.put_workspace("leaf", "w1").await.unwrap();
    let approval_id = tenant.approved("leaf", "deploy").await;

    let workspace = proto::Workspace {
        id: "w1".to_owned(),
        parent_id: "tree".to_owned(),
        display_name: "Staging".to_owned(),
        ..Default::default()
    };
    admin
        .workspaces
        .clone()
        .put_workspace(proto::PutWorkspaceRequest { workspace: Some(workspace) })
        .await
        .unwrap();
    assert_eq!(tenant.cause(&early).await, None);

    admin.put_workspace("w1", "other").await.unwrap();
    assert_eq!(tenant.cause(&early).await, Some(CancellationCause::WorkspaceMoved));
    let named = RequireApprovalRequest { approval_id, ..request("leaf", "deploy") };
    let refused = backend.ask(named).await.unwrap_err();
    assert!(refused.message().contains("its workspace was moved"), "{refused:?}");
    let new_request = backend.require_pending(request("leaf", "deploy")).await;
    assert_eq!(new_request.approvals_required, 2);
}

/// Lets a call read the path of w1, and moves w1 before the call gets the log's lock.
async fn ask_during_a_move(
    subject: &str,
    action: &str,
) -> Result<proto::RequireApprovalResponse, Status> {
    let tenant = Tenant::new().await;
    let caller = tenant.server.caller(subject).await;
    let owner = tenant.database.connect().await;
    let moving = "UPDATE approval_authority.workspaces SET parent_id = 'other' WHERE id = 'w1'";
    owner.batch_execute(&format!("BEGIN; {LOCK_LOG}; {moving}")).await.unwrap();

    let commit = async {
        tenant.database.until_a_lock_is_waited_for().await;
        owner.batch_execute("COMMIT").await.unwrap();
    };
    tokio::join!(caller.ask(request("w1", action)), commit).0
}

#[tokio::test]
async fn request_during_a_move_gets_the_new_quorum() {
    let held = ask_during_a_move("backend", "deploy").await.unwrap();

    assert_eq!(held.outcome(), proto::Outcome::Pending);
    assert_eq!(held.approval.unwrap().approvals_required, 2);
}

#[tokio::test]
async fn requester_of_the_old_subtree_uses_no_budget_during_a_move() {
    let result = ask_during_a_move("acme-only", "refund").await;
    assert_error(result, Code::PermissionDenied, "ROLE_MISSING");
}

#[tokio::test]
async fn move_waits_for_a_locked_approval_without_holding_the_log() {
    let tenant = Tenant::new().await;
    let approval = tenant.approved("w1", DELETE).await;
    let batch = tenant.database.connect().await;
    batch
        .batch_execute("BEGIN; SELECT id FROM approval_authority.approvals FOR UPDATE")
        .await
        .unwrap();

    let finish_batch = async {
        tenant.database.until_a_lock_is_waited_for().await;
        batch.batch_execute(&format!("{LOCK_LOG} NOWAIT; COMMIT")).await.unwrap();
    };
    tokio::join!(tenant.admin.put_workspace("w1", "other"), finish_batch).0.unwrap();

    assert_eq!(tenant.cause(&approval).await, Some(CancellationCause::WorkspaceMoved));
}

#[tokio::test]
async fn both_sides_learn_of_a_move_without_a_hidden_parent() {
    let tenant = Tenant::new().await;
    let new_side = tenant.server.caller("stranger").await;
    let mut stream = tenant.lead.watch(Default::default()).await.unwrap();
    let cursor = watch::next(&mut stream).await.cursor;
    // Both read the log only after w1 has left them both.
    tenant.admin.put_workspace("w1", "other").await.unwrap();
    tenant.admin.put_workspace("w1", "root").await.unwrap();
    tenant.admin.put_workspace("last", "tree").await.unwrap();

    let guess = vec!["other".to_owned(), "last".to_owned()];
    for (caller, workspace_ids, expected) in [
        (&tenant.lead, vec![], &[("w1", ""), ("last", "tree")][..]),
        (&new_side, vec![], &[("w1", "other"), ("w1", "")]),
        // A filter must not confirm a guess of the new parent.
        (&tenant.lead, guess, &[("last", "tree")]),
    ] {
        let is_guess = !workspace_ids.is_empty();
        let request = proto::WatchApprovalsRequest {
            workspace_ids,
            include_descendants: true,
            ..watch::after(&cursor)
        };
        let mut stream = caller.watch(request).await.unwrap();
        for &(id, parent_id) in expected {
            // A filter outside the caller's roles also gets the same ancestors for every guess.
            let moved = loop {
                match next_event(&mut stream).await.subject {
                    Some(Subject::Workspace(moved)) => break moved,
                    Some(Subject::Ancestor(moved)) if is_guess => assert_eq!(moved.parent_id, ""),
                    other => panic!("not a move: {other:?}"),
                }
            };
            assert_eq!(moved.id, id);
            assert_eq!(moved.parent_id, parent_id);
        }
    }
}

#[tokio::test]
async fn webhook_of_a_subtree_catches_up_after_a_deletion_and_a_move() {
    let tenant = Tenant::new().await;
    tenant.admin.put_workspace("w2", "tree").await.unwrap();
    let mut receiver = Receiver::new().await;
    let url = format!("http://{}/events", receiver.address);
    let selection = r#"
        events = ['*']
        workspaces = ['tree']
"#;
    let endpoint = Endpoint::new("team", "webhook", &url, selection);
    let sender = endpoint.server(&tenant.database.url).await;
    until_followed(&tenant.database, "team").await;
    sender.stop().await;

    tenant.approved("w1", DELETE).await;
    tenant.backend.require_approved(request("w1", DELETE)).await;
    tenant.admin.delete_workspace("w1", false).await.unwrap();
    // Its events move with it, even the escalation to `tree`.
    tenant.backend.require_pending(request("w2", DELETE)).await;
    tenant.admin.put_workspace("w2", "other").await.unwrap();

    let _sender = endpoint.server(&tenant.database.url).await;
    for expected in
        ["REQUESTED", "ESCALATED", "APPROVED", "CONSUMED", "WORKSPACE_DELETED", "WORKSPACE_MOVED"]
    {
        let event = receiver.next().await.json();
        assert_eq!(event["type"], format!("EVENT_TYPE_{expected}"));
        assert!(event["workspace"]["parentId"].is_null(), "{event}");
    }
}

#[tokio::test]
async fn tree_has_at_most_100_levels() {
    let Tenant { admin, backend, database, server: _server, .. } = Tenant::new().await;
    let owner = database.connect().await;
    let add_levels = "INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name)
        SELECT 'default', n::text, nullif(n - 1, 0)::text, '' FROM generate_series($1::int, $2::int) AS n";
    owner.execute(add_levels, &[&1, &99]).await.unwrap();

    admin.put_workspace("100", "99").await.unwrap();
    let result = admin.put_workspace("101", "100").await;
    assert_error(result, Code::FailedPrecondition, "TREE_TOO_DEEP");

    // A tombstone counts, because it can be revived.
    admin.delete_workspace("w1", false).await.unwrap();
    let result = admin.put_workspace("tree", "99").await;
    assert_error(result, Code::FailedPrecondition, "TREE_TOO_DEEP");
    admin.put_workspace("tree", "98").await.unwrap();

    // A path is never cut short, even if the database's owner has made it too long.
    backend.require_pending(request("100", "deploy")).await;
    owner.execute(add_levels, &[&101, &101]).await.unwrap();
    assert_error(backend.ask(request("101", "deploy")).await, Code::Internal, "INTERNAL");
}
