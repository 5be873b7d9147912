//! What the start of a stream reads.

use approval_api::names::{Namespace, WorkspaceId};
use approval_client::proto::{
    WatchApprovalsRequest, WatchStart, watch_approvals_response::Message,
};
use approval_store::approvals::listing::Selection;
use test_support::{
    database::{Database, store},
    fixture::Fixture,
    harness::Caller,
    relay::Relay,
    server::ServerBuilder,
    watch,
};

use super::subtree;

/// The workspaces of the pending approvals that a stream starts with.
async fn snapshot(caller: &Caller, request: WatchApprovalsRequest) -> Vec<String> {
    let request = WatchApprovalsRequest { start: WatchStart::Pending.into(), ..request };
    let mut stream = caller.watch(request).await.unwrap();
    let mut workspaces = Vec::new();
    while let Some(Message::PendingApproval(approval)) = watch::next(&mut stream).await.message {
        workspaces.push(approval.workspace_id);
    }
    workspaces
}

/// org > tree > unit > w1, and org > other, with a pending request in each. A new request escalates
/// to its workspace's parent.
async fn request_everywhere(admin: &Caller, backend: &Caller) {
    for (id, parent) in
        [("org", ""), ("tree", "org"), ("unit", "tree"), ("w1", "unit"), ("other", "org")]
    {
        admin.put_workspace(id, parent).await.unwrap();
        backend.require_pending_id(id, "delete_workspace").await;
    }
}

#[tokio::test]
async fn snapshot_of_a_team_reads_only_the_teams_requests() {
    let database = Database::new().await;
    let relay = Relay::to_database(&database.url).await;
    let server = ServerBuilder::new(&relay.url).start().await;
    request_everywhere(&server.caller("admin").await, &server.caller("backend").await).await;
    let viewer = server.caller("viewer").await;
    let lead = server.caller("tree-approver").await;
    let without_descendants =
        WatchApprovalsRequest { include_descendants: false, ..subtree("tree") };

    assert_eq!(snapshot(&viewer, subtree("tree")).await, ["tree", "unit", "w1"]);
    assert_eq!(snapshot(&viewer, without_descendants).await, ["tree", "unit"]);
    assert_eq!(snapshot(&viewer, subtree("unregistered")).await, [""; 0]);
    assert_eq!(snapshot(&lead, Default::default()).await, ["tree", "unit", "w1"]);
    assert_eq!(snapshot(&lead, subtree("org")).await, ["tree", "unit", "w1"]);
    assert_eq!(snapshot(&lead, subtree("other")).await, [""; 0]);

    assert_eq!(relay.runs_of("pending_approvals"), 0);
}

#[tokio::test]
async fn snapshot_of_a_team_with_over_a_thousand_workspaces_is_complete() {
    let Fixture { database, admin, backend, viewer, .. } = Fixture::new().await;
    request_everywhere(&admin, &backend).await;
    let add_children = "
        INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name)
        SELECT 'default', 'child-' || n, 'tree', '' FROM generate_series(1, 1000) AS n";
    database.execute(add_children).await;

    assert_eq!(snapshot(&viewer, subtree("tree")).await, ["tree", "unit", "w1"]);
}

/// The fewest round trips of several runs, because the first prepares statements, and a busy
/// machine can split a pipeline.
async fn round_trips(relay: &Relay, read: impl AsyncFn()) -> usize {
    let mut fewest = usize::MAX;
    for _ in 0..10 {
        fewest = fewest.min(relay.trace(&[], read()).await.round_trips);
    }
    fewest
}

#[tokio::test]
async fn resuming_takes_one_round_trip() {
    let database = Database::new().await;
    let relay = Relay::to_database(&database.url).await;
    let store = store(&relay.url);
    let namespace = Namespace::default_namespace();

    let check_cursor = async || {
        store.validate_position(&namespace, 0, |_, _| Ok(())).await.unwrap();
    };

    assert_eq!(round_trips(&relay, check_cursor).await, 1);
}

#[tokio::test]
async fn ids_of_a_snapshot_are_read_and_confirmed_in_two_round_trips() {
    let Fixture { database, admin, backend, .. } = Fixture::new().await;
    request_everywhere(&admin, &backend).await;
    let relay = Relay::to_database(&database.url).await;
    let store = store(&relay.url);
    let namespace = Namespace::default_namespace();

    for addressed in [Selection::All, Selection::Below(vec![WorkspaceId::parse("tree").unwrap()])] {
        let read_ids = async || {
            store.pending(&namespace, (&Selection::All, None), &addressed).await.unwrap();
        };

        assert_eq!(round_trips(&relay, read_ids).await, 2, "{addressed:?}");
    }
}
