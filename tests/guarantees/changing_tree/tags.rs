use test_support::{
    edit::Edit,
    program::{Person, bare, run},
    requests::for_person,
};

use super::*;

async fn tags_of(caller: &Caller, id: &str) -> Vec<String> {
    let request = proto::ListWorkspacesRequest::default();
    let listed = caller.workspaces.clone().list_workspaces(request).await.unwrap().into_inner();
    listed.workspaces.into_iter().find(|workspace| workspace.id == id).unwrap().tags.unwrap().names
}

#[tokio::test]
async fn change_of_tags_cancels_the_subtree_and_keeps_denials() {
    let tenant = Tenant::new().await;
    let Tenant { admin, backend, lead, .. } = &tenant;
    let approved = tenant.approved("w1", DELETE).await;
    lead.deny(&backend.require_pending_id("w1", "secret_write").await).await;
    let outside = backend.require_pending_id("other", DELETE).await;
    let early = backend.require_pending_id("new", DELETE).await;

    admin.put_tagged("tree", "root", &["eu"]).await.unwrap();
    admin.put_tagged("new", "tree", &["sandbox"]).await.unwrap();

    assert_eq!(tenant.cause(&approved).await, Some(CancellationCause::WorkspaceTagsChanged));
    assert_eq!(tenant.cause(&outside).await, None);
    assert_eq!(tenant.cause(&early).await, None);
    backend.require_denied(request("w1", "secret_write")).await;
}

#[tokio::test]
async fn omitted_unchanged_or_invalid_tags_change_nothing() {
    let tenant = Tenant::new().await;
    let bob = tenant.server.caller("bob").await;
    tenant.admin.put_tagged("w1", "tree", &["a", "b"]).await.unwrap();
    let approved = tenant.approved("w1", DELETE).await;

    bob.put_workspace("w1", "tree").await.unwrap();
    bob.put_tagged("w1", "tree", &["b", "a", "b"]).await.unwrap();
    let long = "a".repeat(64);
    for invalid in [&["Prod"][..], &[""], &["a", "b c"], &[long.as_str()], &["a"; 17]] {
        let refused = tenant.admin.put_tagged("w1", "other", invalid).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument, "{invalid:?}");
    }

    assert_eq!(tags_of(&bob, "w1").await, ["a", "b"]);
    assert_eq!(tenant.cause(&approved).await, None);
}

#[tokio::test]
async fn only_an_admin_of_all_workspaces_changes_own_or_inherited_tags() {
    let tenant = Tenant::new().await;
    let bob = tenant.server.caller("bob").await;
    let carol = tenant.server.caller("carol").await;
    tenant.admin.put_tagged("other", "root", &["sandbox"]).await.unwrap();

    let result = carol.put_tagged("other", "root", &[]).await;
    assert_error(result, Code::PermissionDenied, "ROLE_MISSING");
    assert_error(bob.put_workspace("new", "other").await, Code::PermissionDenied, "ROLE_MISSING");

    // First while it is live, and then as a revival.
    for _ in 0..2 {
        let result = carol.put_tagged("w1", "tree", &["sandbox"]).await;
        assert_error(result, Code::PermissionDenied, "ROLE_MISSING");
        let result = carol.put_workspace("w1", "other").await;
        assert_error(result, Code::PermissionDenied, "ROLE_MISSING");
        carol.delete_workspace("w1", false).await.unwrap();
    }

    tenant.admin.put_tagged("tree", "root", &["sandbox"]).await.unwrap();
    carol.put_workspace("w1", "other").await.expect("it inherits the same tags");
    assert_error(carol.put_workspace("w1", "root").await, Code::PermissionDenied, "ROLE_MISSING");
}

#[tokio::test]
async fn each_change_of_tags_is_an_event_with_its_actor() {
    let tenant = Tenant::new().await;
    let mut stream = new_events(&tenant.alice).await;

    tenant.admin.put_tagged("new", "", &["a"]).await.unwrap();
    tenant.admin.put_tagged("new", "tree", &["b"]).await.unwrap();
    tenant.admin.put_tagged("new", "tree", &[]).await.unwrap();

    for (kind, tags) in [
        (EventType::WorkspaceCreated, "a"),
        (EventType::WorkspaceMoved, "a"),
        (EventType::WorkspaceTagsChanged, "b"),
        (EventType::WorkspaceTagsChanged, ""),
    ] {
        let event = next_event(&mut stream).await;
        assert_eq!(event.r#type(), kind);
        assert_eq!(event.actor, "tokens:admin");
        let Some(Subject::Workspace(workspace)) = event.subject else { panic!("no workspace") };
        assert_eq!(workspace.tags.unwrap().names.concat(), tags);
    }
}

fn transfer_for_alice(workspace: &str) -> RequireApprovalRequest {
    for_person("alice", request(workspace, "transfer"))
}

#[tokio::test]
async fn single_user_confirms_their_own_request_until_the_tag_is_removed() {
    let tenant = Tenant::new().await;
    let Tenant { admin, alice, database, .. } = &tenant;
    admin.put_tagged("root", "", &["single-user"]).await.unwrap();
    admin.put_tagged("w1", "tree", &["eu"]).await.unwrap();

    let own = tenant.backend.require_pending(transfer_for_alice("w1")).await;
    let view = alice.get(&own.id).await.unwrap().reader_view.unwrap();
    assert_eq!(view.approve(), proto::Eligibility::Allowed);
    alice.approve(&own.id).await;
    let consumed = tenant.backend.require_approved(transfer_for_alice("w1")).await;
    assert_eq!(consumed.state(), proto::ApprovalState::Consumed);
    let recorded =
        r#"SELECT count(*) FROM approval_authority.approvals WHERE tags = '["eu", "single-user"]'"#;
    assert_eq!(database.count(recorded).await, 1);

    let unregistered = tenant.backend.require_pending(transfer_for_alice("new")).await;
    alice.approve(&tenant.backend.require_pending(transfer_for_alice("w1")).await.id).await;
    admin.put_tagged("root", "", &[]).await.unwrap();
    for strict in [unregistered, tenant.backend.require_pending(transfer_for_alice("w1")).await] {
        assert_eq!(strict.approvals_required, 2);
        assert!(!strict.self_approval);
        let result = alice.decide(&strict.id, proto::Decision::Approve).await;
        assert_error(result, Code::PermissionDenied, "SELF_APPROVAL");
    }
}

#[tokio::test]
async fn refusal_reads_inherited_tags() {
    let tenant = Tenant::new().await;
    tenant.admin.put_tagged("tree", "root", &["frozen"]).await.unwrap();
    for workspace in ["w1", "new"] {
        let result = tenant.backend.ask(request(workspace, "archive")).await;
        assert_error(result, Code::FailedPrecondition, "REFUSED_BY_POLICY");
    }
    tenant.backend.require_pending(request("other", "archive")).await;
}

#[tokio::test]
async fn request_during_a_change_of_tags_gets_the_new_terms() {
    let tenant = Tenant::new().await;
    tenant.admin.put_tagged("root", "", &["single-user"]).await.unwrap();
    let owner = tenant.database.connect().await;
    let untag = "UPDATE approval_authority.workspaces SET tags = '[]' WHERE id = 'root'";
    owner.batch_execute(&format!("BEGIN; {LOCK_LOG}; {untag}")).await.unwrap();

    let commit = async {
        tenant.database.until_a_lock_is_waited_for().await;
        owner.batch_execute("COMMIT").await.unwrap();
    };
    let (held, ()) = tokio::join!(tenant.backend.require_pending(transfer_for_alice("w1")), commit);

    assert_eq!(held.approvals_required, 2);
    assert!(!held.self_approval);
}

#[tokio::test]
async fn policy_compare_and_explain_read_tags() {
    let tenant = Tenant::new().await;
    tenant.admin.put_tagged("tree", "root", &["solo"]).await.unwrap();
    for workspace in ["w1", "other"] {
        tenant.backend.require_pending(transfer_for_alice(workspace)).await;
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, policy_text() + &ACTIONS.must_replace("single-user", "solo")).unwrap();
    let policy = file.path().to_str().unwrap();
    let alice = Person::of("alice", tenant.server.address);

    let compared = alice.runs(&["policy", "compare", policy]).await;
    assert!(compared.out.contains("1 approval, self-approval allowed"), "{compared:?}");
    assert!(compared.out.contains("1 of 2 recorded requests"), "{compared:?}");

    for (tags, expected) in [("eu,solo", "may approve it too"), ("eu", "2 people")] {
        let mut explain = bare(&["policy", "explain", "--policy", policy]);
        explain.args(["--action", "transfer", "--workspace", "w1", "--tags", tags]);
        let explained = run(explain).await;
        assert!(explained.out.contains(expected), "{explained:?}");
    }
}
