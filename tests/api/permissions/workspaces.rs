//! The tree of workspaces.

use approval_client::proto::{
    self, Decision, EventType, ListWorkspacesRequest, PutWorkspaceRequest, WatchApprovalsRequest,
    WatchStart, Workspace, event::Subject, watch_approvals_response::Message,
};
use test_support::{
    fixture::Fixture,
    harness::{Caller, assert_error, refusal},
};
use tonic::Code;

async fn listed(caller: &Caller, page_size: i32) -> Vec<(String, String)> {
    listed_among(caller, &[], page_size).await
}

async fn listed_among(caller: &Caller, ids: &[&str], page_size: i32) -> Vec<(String, String)> {
    let workspace_ids = ids.iter().map(ToString::to_string).collect();
    let mut request = ListWorkspacesRequest { page_size, workspace_ids, ..Default::default() };
    let mut all = Vec::new();
    loop {
        let mut workspaces = caller.workspaces.clone();
        let page = workspaces.list_workspaces(request.clone()).await.unwrap().into_inner();
        all.extend(page.workspaces.into_iter().map(|w| (w.id, w.parent_id)));
        if page.next_page_token.is_empty() {
            return all;
        }
        request.page_token = page.next_page_token;
    }
}

fn pair(id: &str, parent: &str) -> (String, String) {
    (id.to_owned(), parent.to_owned())
}

#[tokio::test]
async fn workspaces_are_put_listed_moved_and_deleted() {
    let Fixture { admin, .. } = Fixture::new().await;
    for (id, parent) in [("a", ""), ("b", "a"), ("c", "b"), ("d", "")] {
        admin.put_workspace(id, parent).await.unwrap();
    }
    assert_eq!(
        listed(&admin, 2).await,
        [pair("a", ""), pair("b", "a"), pair("c", "b"), pair("d", "")]
    );
    admin.put_workspace("d", "a").await.unwrap();
    admin.delete_workspace("b", true).await.unwrap();
    assert_eq!(listed(&admin, 50).await, [pair("a", ""), pair("d", "a")]);
}

#[tokio::test]
async fn filter_by_id_lists_each_live_and_visible_workspace_once() {
    let Fixture { server, admin, .. } = Fixture::new().await;
    admin.put_tree(&[("org", ""), ("tree", "org"), ("a", "tree"), ("b", "tree")]).await;
    admin.put_tree(&[("deleted", "tree"), ("other", "org")]).await;
    admin.delete_workspace("deleted", false).await.unwrap();
    admin.in_namespace("acme").put_workspace("foreign", "").await.unwrap();
    let lead = server.caller("tree-approver").await;
    let ids = ["tree", "other", "a", "a", "deleted", "foreign", "unknown", "org"];

    for page_size in [1, 50] {
        assert_eq!(
            listed_among(&admin, &ids, page_size).await,
            [pair("a", "tree"), pair("org", ""), pair("other", "org"), pair("tree", "org")]
        );
        assert_eq!(
            listed_among(&lead, &ids, page_size).await,
            [pair("a", "tree"), pair("tree", "org")]
        );
    }
    assert!(listed_among(&lead, &["other"], 50).await.is_empty());
}

#[tokio::test]
async fn filter_by_id_refuses_an_invalid_id_and_more_than_1000() {
    let Fixture { mut admin, .. } = Fixture::new().await;

    for workspace_ids in [vec![String::new()], vec!["w1".to_owned(); 1_001]] {
        let request = ListWorkspacesRequest { workspace_ids, ..Default::default() };
        let listed = admin.workspaces.list_workspaces(request).await;
        assert_error(listed, Code::InvalidArgument, "FIELD_INVALID");
    }
}

/// During an upgrade, the previous page can come from a server that ignores the filter.
#[tokio::test]
async fn filter_by_id_refuses_the_page_token_of_an_unfiltered_list() {
    let Fixture { mut admin, .. } = Fixture::new().await;
    admin.put_tree(&[("a", ""), ("b", ""), ("c", "")]).await;
    let unfiltered = ListWorkspacesRequest { page_size: 1, ..Default::default() };
    let first = admin.workspaces.list_workspaces(unfiltered).await.unwrap().into_inner();

    let request = ListWorkspacesRequest {
        page_token: first.next_page_token,
        workspace_ids: vec!["a".to_owned(), "c".to_owned()],
        ..Default::default()
    };
    let second = admin.workspaces.list_workspaces(request).await;

    assert_eq!(second.unwrap_err().code(), Code::InvalidArgument);
}

/// An admin moves a workspace below another, so that its approvers can decide, and back again.
#[tokio::test]
async fn log_records_who_moved_a_workspace_and_which_role_decided() {
    let Fixture { database, server, backend, viewer, admin, .. } = Fixture::new().await;
    let approver = server.caller("tree-approver").await;
    for (id, parent) in [("tree", ""), ("branch", "tree"), ("w1", "")] {
        admin.put_workspace(id, parent).await.unwrap();
    }
    let asked = backend.require_pending_id("w1", "delete_workspace").await;
    let refused = approver.decide(&asked, Decision::Approve).await;
    assert_error(refused, Code::NotFound, "APPROVAL_NOT_FOUND");
    admin.put_workspace("w1", "branch").await.unwrap();
    approver.approve(&backend.require_pending_id("w1", "delete_workspace").await).await;
    admin.put_workspace("w1", "").await.unwrap();
    admin.put_workspace("w1", "").await.unwrap();
    admin.delete_workspace("w1", false).await.unwrap();

    let by_role = "SELECT count(*) FROM approval_authority.approvals
        WHERE verdicts -> 0 ->> 'role_workspace' = 'tree'";
    assert_eq!(database.count(by_role).await, 1);
    let from = WatchApprovalsRequest { start: WatchStart::Oldest.into(), ..Default::default() };
    let mut stream = viewer.watch(from).await.unwrap();
    let mut received = Vec::new();
    while received.len() < 4 {
        let message = stream.message().await.unwrap().unwrap().message;
        if let Some(Message::Event(event)) = message
            && let Some(Subject::Workspace(workspace)) = &event.subject
        {
            assert_eq!(event.actor, "tokens:admin");
            let is_deleted = event.r#type() == EventType::WorkspaceDeleted;
            received.push((workspace.id.clone(), workspace.parent_id.clone(), is_deleted));
        }
    }
    let expected = [("branch", "tree"), ("w1", "branch"), ("w1", ""), ("w1", "")];
    let expected = expected.map(|(id, parent)| (id.to_owned(), parent.to_owned()));
    let moves = received.iter().map(|(id, parent, _)| (id.clone(), parent.clone()));
    assert_eq!(moves.collect::<Vec<_>>(), expected);
    assert_eq!(received.iter().filter(|(.., deleted)| *deleted).count(), 1);
}

#[tokio::test]
async fn a_cycle_or_an_unknown_parent_is_refused() {
    let Fixture { admin, .. } = Fixture::new().await;
    for (id, parent) in [("a", ""), ("b", "a"), ("c", "b")] {
        admin.put_workspace(id, parent).await.unwrap();
    }
    let cycle = (Code::InvalidArgument, "WORKSPACE_CYCLE".to_owned());
    for parent in ["a", "b", "c"] {
        let refused = admin.put_workspace("a", parent).await.unwrap_err();
        assert_eq!(refusal(&refused), cycle, "below {parent}");
    }
    let refused = admin.put_workspace("e", "nowhere").await;
    assert_error(refused, Code::FailedPrecondition, "PARENT_NOT_FOUND");
    let refused = admin.put_workspace("e", "e").await.expect_err("its own parent");
    assert_eq!(refusal(&refused), cycle);
}

#[tokio::test]
async fn a_cycle_in_the_deepest_tree_is_refused() {
    let Fixture { database, admin, .. } = Fixture::new().await;
    admin.put_workspace("c0", "").await.unwrap();
    let chain = "INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name)
        SELECT 'default', 'c' || n, 'c' || n - 1, '' FROM generate_series(1, 99) AS n";
    database.execute(chain).await;
    let refused = admin.put_workspace("c0", "c99").await;
    assert_error(refused, Code::InvalidArgument, "WORKSPACE_CYCLE");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_moves_at_once_make_no_cycle() {
    let Fixture { admin, .. } = Fixture::new().await;
    for run in 0..20 {
        let a = format!("a{run}");
        let b = format!("b{run}");
        admin.put_workspace(&a, "").await.unwrap();
        admin.put_workspace(&b, "").await.unwrap();
        let (one, two) = tokio::join!(admin.put_workspace(&a, &b), admin.put_workspace(&b, &a));
        assert_eq!([one, two].iter().filter(|put| put.is_ok()).count(), 1, "run {run}");
    }
}

#[tokio::test]
async fn all_invalid_fields_are_named() {
    let Fixture { mut admin, .. } = Fixture::new().await;
    let workspace = Workspace {
        namespace: "!".to_owned(),
        id: "\u{7}".to_owned(),
        parent_id: "x".repeat(513),
        display_name: "n".repeat(201),
        tags: Some(proto::WorkspaceTags { names: vec!["Prod".to_owned()] }),
    };
    let request = PutWorkspaceRequest { workspace: Some(workspace) };

    let refused = admin.workspaces.put_workspace(request).await.unwrap_err();

    let details = tonic_types::StatusExt::get_error_details(&refused);
    let violations = &details.bad_request().unwrap().field_violations;
    let fields: Vec<&str> = violations.iter().map(|v| v.field.as_str()).collect();
    assert_eq!(
        fields,
        ["workspace.namespace", "workspace.id", "workspace.parent_id", "workspace.tags"]
    );

    let nothing = proto::PutWorkspaceRequest { workspace: None };
    let refused = admin.workspaces.put_workspace(nothing).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
}
