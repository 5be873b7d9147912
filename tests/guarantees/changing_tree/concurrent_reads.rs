//! A read sees the tree and its own rows at one moment, even if a workspace moves between two of
//! its statements.

use approval_api::proto::v1alpha::GetStatsRequest;
use approval_client::proto::{EventType, GetStatusRequest, ListApprovalsRequest};
use test_support::{
    harness::{TestServer, binding},
    relay::Relay,
    server::{ServerBuilder, policy_text},
    watch,
};

use super::{DELETE, Tenant};

/// A second server behind a relay. It only reads, so no write can reach the relay's breakpoint.
async fn reading_server(tenant: &Tenant) -> (Relay, TestServer) {
    let relay = Relay::to_database(&tenant.database.url).await;
    let policy = policy_text() + &binding("requester", "acme-only", "workspaces = ['tree']");
    let server = ServerBuilder::new(&relay.url).policy(&policy).start().await;
    (relay, server)
}

/// Moves a workspace, and returns the id of a request that it gets in its new place.
async fn move_and_request(tenant: &Tenant, workspace: &str, parent: &str) -> String {
    tenant.admin.put_workspace(workspace, parent).await.unwrap();
    tenant.backend.require_pending_id(workspace, DELETE).await
}

fn list_of(workspace: &str, include_descendants: bool) -> ListApprovalsRequest {
    let workspace_ids = vec![workspace.to_owned()];
    ListApprovalsRequest { workspace_ids, include_descendants, ..Default::default() }
}

#[tokio::test]
async fn list_omits_a_request_that_was_made_after_its_workspace_left() {
    for include_descendants in [false, true] {
        let tenant = Tenant::new().await;
        let earlier = tenant.backend.require_pending_id("w1", "secret_write").await;
        let (relay, server) = reading_server(&tenant).await;
        let lead = server.caller("tree-approver").await;

        let list = lead.list(list_of("w1", include_descendants));
        let leave = move_and_request(&tenant, "w1", "other");
        let (page, _) = relay.interrupt_after("paths", list, leave).await;

        let ids: Vec<_> = page.unwrap().approvals.into_iter().map(|one| one.id).collect();
        assert_eq!(ids, [earlier], "include_descendants: {include_descendants}");
    }
}

#[tokio::test]
async fn request_of_an_arriving_workspace_follows_the_cursor_of_a_list_that_omits_it() {
    let tenant = Tenant::new().await;
    let (relay, server) = reading_server(&tenant).await;
    let lead = server.caller("tree-approver").await;

    let list = lead.list(list_of("other", false));
    let arrive = move_and_request(&tenant, "other", "tree");
    let (page, request_id) = relay.interrupt_after("paths", list, arrive).await;

    let page = page.unwrap();
    assert!(page.approvals.is_empty(), "{page:?}");
    let events = watch::events(&tenant.alice, watch::after(&page.watch_cursor), 1).await;
    assert_eq!(events[0].r#type(), EventType::Requested);
    assert_eq!(events[0].approval().unwrap().id, request_id);
}

#[tokio::test]
async fn stats_omit_a_request_that_was_made_after_its_workspace_left() {
    let tenant = Tenant::new().await;
    tenant.backend.require_pending_id("w1", "secret_write").await;
    let (relay, server) = reading_server(&tenant).await;
    let mut lead = server.caller("tree-approver").await.reports;

    let request = GetStatsRequest { workspace_ids: vec!["w1".to_owned()], ..Default::default() };
    let leave = move_and_request(&tenant, "w1", "other");
    let (stats, _) = relay.interrupt_after("paths", lead.get_stats(request), leave).await;

    let actions: Vec<_> =
        stats.unwrap().into_inner().actions.into_iter().map(|one| one.action).collect();
    assert_eq!(actions, ["secret_write"]);
}

#[tokio::test]
async fn list_of_stops_shows_a_stop_while_the_subtree_moves_out_of_it() {
    let tenant = Tenant::new().await;
    let stop_id = tenant.alice.stop("root", "").await.unwrap();
    let (relay, server) = reading_server(&tenant).await;
    let lead = server.caller("tree-approver").await;

    let leave = tenant.admin.put_workspace("tree", "");
    let (stops, moved) = relay.interrupt_after("page_of_stops", lead.stops(), leave).await;

    moved.unwrap();
    let ids: Vec<_> = stops.into_iter().map(|stop| stop.id).collect();
    assert_eq!(ids, [stop_id]);
    let stopped: Vec<_> = lead.stops().await.into_iter().map(|stop| stop.workspace_id).collect();
    assert_eq!(stopped, ["tree"]);
}

#[tokio::test]
async fn status_shows_a_stop_while_the_subtree_moves_out_of_it() {
    // An approver and a requester of `tree`.
    for subject in ["tree-approver", "acme-only"] {
        let tenant = Tenant::new().await;
        let stop_id = tenant.alice.stop("root", "").await.unwrap();
        let (relay, server) = reading_server(&tenant).await;
        let mut client = server.caller(subject).await.approvals;

        let status = client.get_status(GetStatusRequest::default());
        let leave = tenant.admin.put_workspace("tree", "");
        let (status, moved) = relay.interrupt_after("page_of_stops", status, leave).await;

        moved.unwrap();
        let stops = status.unwrap().into_inner().stops;
        let ids: Vec<_> = stops.into_iter().map(|stop| stop.id).collect();
        assert_eq!(ids, [stop_id], "{subject}");
    }
}
