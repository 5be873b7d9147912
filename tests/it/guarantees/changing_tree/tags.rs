use super::*;
use crate::{
    edit::Edit,
    program::{Person, bare, run},
    requests::for_person,
};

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
    lead.deny(&id(&backend.require("w1", "secret_write").await)).await;
    let outside = id(&backend.require("other", DELETE).await);
    let early = id(&backend.require("new", DELETE).await);

    admin.put_tagged("tree", "root", &["eu"]).await.unwrap();
    admin.put_tagged("new", "tree", &["sandbox"]).await.unwrap();
    assert_eq!(tenant.cause(&approved).await, Some(CancellationCause::WorkspaceTagsChanged));
    assert_eq!((tenant.cause(&outside).await, tenant.cause(&early).await), (None, None));
    assert_eq!(backend.require("w1", "secret_write").await.outcome(), Outcome::Denied);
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
        assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{invalid:?}");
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
    assert_reason(carol.put_tagged("other", "root", &[]).await, "ROLE_MISSING");
    assert_reason(bob.put_workspace("new", "other").await, "ROLE_MISSING");
    // First while it is live, and then as a revival.
    for _ in 0..2 {
        assert_reason(carol.put_tagged("w1", "tree", &["sandbox"]).await, "ROLE_MISSING");
        assert_reason(carol.put_workspace("w1", "other").await, "ROLE_MISSING");
        carol.delete_workspace("w1", false).await.unwrap();
    }
    tenant.admin.put_tagged("tree", "root", &["sandbox"]).await.unwrap();
    carol.put_workspace("w1", "other").await.expect("it inherits the same tags");
    assert_reason(carol.put_workspace("w1", "root").await, "ROLE_MISSING");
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
        assert_eq!((event.r#type(), &*event.actor), (kind, "tokens:admin"));
        let Some(Subject::Workspace(workspace)) = event.subject else { panic!("no workspace") };
        assert_eq!(workspace.tags.unwrap().names.concat(), tags);
    }
}

async fn transfer_for_alice(tenant: &Tenant, workspace: &str) -> proto::Approval {
    let call = for_person("alice", request(workspace, "transfer"));
    tenant.backend.ask(call).await.unwrap().approval.unwrap()
}

#[tokio::test]
async fn single_user_confirms_their_own_request_until_the_tag_is_removed() {
    let tenant = Tenant::new().await;
    let Tenant { admin, alice, database, .. } = &tenant;
    admin.put_tagged("root", "", &["single-user"]).await.unwrap();
    admin.put_tagged("w1", "tree", &["eu"]).await.unwrap();
    let own = transfer_for_alice(&tenant, "w1").await;
    let view = alice.get(&own.id).await.unwrap().reader_view.unwrap();
    assert_eq!(view.approve(), proto::Eligibility::Allowed);
    alice.approve(&own.id).await;
    assert_eq!(transfer_for_alice(&tenant, "w1").await.state(), proto::ApprovalState::Consumed);
    let recorded =
        r#"SELECT count(*) FROM approval_authority.approvals WHERE tags = '["eu", "single-user"]'"#;
    assert_eq!(database.count(recorded).await, 1);

    let unregistered = transfer_for_alice(&tenant, "new").await;
    alice.approve(&transfer_for_alice(&tenant, "w1").await.id).await;
    admin.put_tagged("root", "", &[]).await.unwrap();
    for strict in [unregistered, transfer_for_alice(&tenant, "w1").await] {
        assert_eq!((strict.approvals_required, strict.self_approval), (2, false));
        alice.decide(&strict.id, proto::Decision::Approve).await.unwrap_err();
    }
}

#[tokio::test]
async fn refusal_reads_inherited_tags() {
    let tenant = Tenant::new().await;
    tenant.admin.put_tagged("tree", "root", &["frozen"]).await.unwrap();
    for workspace in ["w1", "new"] {
        assert_reason(tenant.backend.ask(request(workspace, "archive")).await, "REFUSED_BY_POLICY");
    }
    assert_eq!(tenant.backend.require("other", "archive").await.outcome(), Outcome::Pending);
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
    let (held, ()) = tokio::join!(transfer_for_alice(&tenant, "w1"), commit);
    assert_eq!((held.approvals_required, held.self_approval), (2, false));
}

#[tokio::test]
async fn policy_compare_and_explain_read_tags() {
    let tenant = Tenant::new().await;
    tenant.admin.put_tagged("tree", "root", &["solo"]).await.unwrap();
    for workspace in ["w1", "other"] {
        transfer_for_alice(&tenant, workspace).await;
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
