use super::*;

async fn tags_of(caller: &Caller, id: &str) -> Vec<String> {
    let request = proto::ListWorkspacesRequest::default();
    let listed = caller.workspaces.clone().list_workspaces(request).await.unwrap().into_inner();
    listed.workspaces.into_iter().find(|workspace| workspace.id == id).unwrap().tags.unwrap().names
}

#[tokio::test]
async fn change_of_tags_cancels_the_subtree_and_keeps_denials() {
    let scene = Scene::new().await;
    let Scene { admin, backend, lead, .. } = &scene;
    let approved = scene.approved("w1", DELETE).await;
    lead.deny(&id(&backend.require("w1", "secret_write").await)).await;
    let outside = id(&backend.require("other", DELETE).await);
    let early = id(&backend.require("new", DELETE).await);

    admin.put_tagged("tree", "root", &["eu"]).await.unwrap();
    admin.put_tagged("new", "tree", &["sandbox"]).await.unwrap();
    assert_eq!(scene.cause(&approved).await, Some(CancellationCause::WorkspaceTagsChanged));
    assert_eq!((scene.cause(&outside).await, scene.cause(&early).await), (None, None));
    assert_eq!(backend.require("w1", "secret_write").await.outcome(), Outcome::Denied);
}

#[tokio::test]
async fn omitted_unchanged_or_invalid_tags_change_nothing() {
    let scene = Scene::new().await;
    let bob = scene.server.caller("bob").await;
    scene.admin.put_tagged("w1", "tree", &["a", "b"]).await.unwrap();
    let approved = scene.approved("w1", DELETE).await;

    bob.put_workspace("w1", "tree").await.unwrap();
    bob.put_tagged("w1", "tree", &["b", "a", "b"]).await.unwrap();
    let long = "a".repeat(64);
    for invalid in [&["Prod"][..], &[""], &["a", "b c"], &[long.as_str()], &["a"; 17]] {
        let refused = scene.admin.put_tagged("w1", "other", invalid).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{invalid:?}");
    }
    assert_eq!(tags_of(&bob, "w1").await, ["a", "b"]);
    assert_eq!(scene.cause(&approved).await, None);
}

#[tokio::test]
async fn only_an_admin_of_all_workspaces_changes_own_or_inherited_tags() {
    let scene = Scene::new().await;
    let bob = scene.server.caller("bob").await;
    let carol = scene.server.caller("carol").await;
    scene.admin.put_tagged("other", "root", &["sandbox"]).await.unwrap();
    assert_reason(carol.put_tagged("other", "root", &[]).await, "ROLE_MISSING");
    assert_reason(bob.put_workspace("new", "other").await, "ROLE_MISSING");
    // First while it is live, and then as a revival.
    for _ in 0..2 {
        assert_reason(carol.put_tagged("w1", "tree", &["sandbox"]).await, "ROLE_MISSING");
        assert_reason(carol.put_workspace("w1", "other").await, "ROLE_MISSING");
        carol.delete_workspace("w1", false).await.unwrap();
    }
    scene.admin.put_tagged("tree", "root", &["sandbox"]).await.unwrap();
    carol.put_workspace("w1", "other").await.expect("it inherits the same tags");
    assert_reason(carol.put_workspace("w1", "root").await, "ROLE_MISSING");
}

#[tokio::test]
async fn each_change_of_tags_is_an_event_with_its_actor() {
    let scene = Scene::new().await;
    let mut stream = new_events(&scene.alice).await;
    scene.admin.put_tagged("new", "", &["a"]).await.unwrap();
    scene.admin.put_tagged("new", "tree", &["b"]).await.unwrap();
    scene.admin.put_tagged("new", "tree", &[]).await.unwrap();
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
