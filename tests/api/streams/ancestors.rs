//! The subscribers of a team learn that its ancestor has moved.

use approval_client::proto::{Event, EventType, WatchApprovalsRequest, Workspace, event::Subject};
use serde_json::json;
use test_support::{
    fixture::Fixture, harness::Caller, notify::Endpoint, receiver::Receiver, watch,
};

use super::{Stream, current_cursor, next_event, subtree};

/// top > org > tree > unit > w1, and the root `other`. `tree-approver` has a role in `tree`.
async fn register_tree(admin: &Caller) {
    for (id, parent) in [
        ("top", ""),
        ("org", "top"),
        ("tree", "org"),
        ("unit", "tree"),
        ("w1", "unit"),
        ("other", ""),
    ] {
        admin.put_tagged(id, parent, &["secret"]).await.unwrap();
    }
}

async fn start() -> Fixture {
    let fixture = Fixture::new().await;
    register_tree(&fixture.admin).await;
    fixture
}

/// Asserts that an event is the move of an ancestor, and returns the ancestor.
#[track_caller]
fn moved_ancestor(event: &Event) -> &Workspace {
    assert_eq!(event.r#type(), EventType::WorkspaceMoved, "{event:?}");
    let Some(Subject::Ancestor(ancestor)) = &event.subject else { panic!("{event:?}") };
    ancestor
}

/// The workspaces of a stream's events, up to a stop of the whole namespace.
async fn workspaces_until_namespace_stop(stream: &mut Stream) -> Vec<String> {
    let mut workspaces = Vec::new();
    loop {
        let event = next_event(stream).await;
        if event.workspace_id.is_empty() {
            return workspaces;
        }
        workspaces.push(event.workspace_id);
    }
}

#[tokio::test]
async fn subscriber_who_may_not_read_a_moved_ancestor_gets_only_its_id() {
    let Fixture { server, admin, .. } = start().await;
    let lead = server.caller("tree-approver").await;
    let mut stream = lead.watch(Default::default()).await.unwrap();

    admin.put_workspace("org", "other").await.unwrap();

    let event = next_event(&mut stream).await;
    let namespace = "default".to_owned();
    let ancestor =
        Workspace { namespace: namespace.clone(), id: "org".to_owned(), ..Default::default() };
    let expected = Event {
        revision: event.revision,
        time: event.time,
        r#type: EventType::WorkspaceMoved.into(),
        namespace,
        workspace_id: "org".to_owned(),
        subject: Some(Subject::Ancestor(ancestor)),
        ..Default::default()
    };
    assert_eq!(event, expected);
}

#[tokio::test]
async fn subscriber_who_may_read_a_moved_ancestor_gets_its_details() {
    let Fixture { viewer, admin, .. } = start().await;
    let mut stream = viewer.watch(subtree("tree")).await.unwrap();

    admin.put_workspace("org", "other").await.unwrap();

    let event = next_event(&mut stream).await;
    assert_eq!(moved_ancestor(&event).parent_id, "other");
    assert_eq!(moved_ancestor(&event).tags.as_ref().unwrap().names, ["secret"]);
    assert_eq!(event.actor, "tokens:admin");
}

#[tokio::test]
async fn offline_subscriber_gets_the_move_that_hid_a_resumption() {
    let Fixture { server, alice, admin, .. } = start().await;
    let lead = server.caller("tree-approver").await;
    let stop_id = alice.stop("top", "").await.unwrap();
    let cursor = current_cursor(&lead).await;

    alice.resume(&stop_id).await.unwrap();
    admin.put_workspace("org", "other").await.unwrap();
    let mut stream = lead.watch(watch::after(&cursor)).await.unwrap();

    assert_eq!(moved_ancestor(&next_event(&mut stream).await).id, "org");
}

#[tokio::test]
async fn stream_of_stops_follows_the_moves_that_it_does_not_get() {
    let Fixture { viewer, alice, admin, .. } = start().await;
    let stops =
        WatchApprovalsRequest { event_types: vec![EventType::Stopped.into()], ..subtree("tree") };
    let mut stream = viewer.watch(stops).await.unwrap();
    alice.stop("org", "sam").await.unwrap();
    next_event(&mut stream).await;

    admin.put_workspace("org", "other").await.unwrap();
    for workspace in ["top", "other", ""] {
        alice.stop(workspace, "sam").await.unwrap();
    }

    assert_eq!(workspaces_until_namespace_stop(&mut stream).await, ["other"]);
}

#[tokio::test]
async fn unrelated_move_reaches_no_subscriber_of_the_team() {
    let Fixture { server, alice, admin, .. } = start().await;
    let lead = server.caller("tree-approver").await;
    let mut stream = lead.watch(Default::default()).await.unwrap();

    admin.put_workspace("other", "org").await.unwrap();
    alice.stop("", "sam").await.unwrap();

    assert_eq!(workspaces_until_namespace_stop(&mut stream).await, [""; 0]);
}

#[tokio::test]
async fn requester_gets_no_move() {
    let Fixture { backend, admin, .. } = start().await;
    let mut stream = backend.watch(subtree("tree")).await.unwrap();

    admin.put_workspace("org", "other").await.unwrap();
    backend.require_pending_id("w1", "delete_workspace").await;

    assert_eq!(next_event(&mut stream).await.r#type(), EventType::Requested);
}

#[tokio::test]
async fn filter_outside_the_roles_gets_the_same_moves_wherever_its_workspace_is() {
    let Fixture { server, alice, admin, .. } = start().await;
    let lead = server.caller("tree-approver").await;
    let cursor = current_cursor(&lead).await;

    // The first move takes `w1` out of the lead's subtree.
    admin.put_workspace("unit", "other").await.unwrap();
    admin.put_workspace("other", "top").await.unwrap();
    alice.stop("", "sam").await.unwrap();

    for workspace in ["w1", "unregistered"] {
        let request = WatchApprovalsRequest { after_cursor: cursor.clone(), ..subtree(workspace) };
        let mut stream = lead.watch(request).await.unwrap();
        assert_eq!(workspaces_until_namespace_stop(&mut stream).await, ["unit"], "{workspace}");
    }
}

#[tokio::test]
async fn offline_subscriber_gets_the_move_that_hid_an_ancestors_move() {
    let Fixture { server, alice, admin, .. } = start().await;
    let lead = server.caller("tree-approver").await;
    let cursor = current_cursor(&lead).await;

    // The first move takes `tree` out of `top`. After the second, `org` is no ancestor of `tree`.
    admin.put_workspace("org", "").await.unwrap();
    admin.put_workspace("tree", "other").await.unwrap();
    alice.stop("", "sam").await.unwrap();

    for workspace in ["top", "unregistered"] {
        let request = WatchApprovalsRequest { after_cursor: cursor.clone(), ..subtree(workspace) };
        let mut stream = lead.watch(request).await.unwrap();
        assert_eq!(workspaces_until_namespace_stop(&mut stream).await, ["tree"], "{workspace}");
    }
}

#[tokio::test]
async fn webhook_gets_only_the_id_of_a_moved_ancestor() {
    let mut webhook = Receiver::new().await;
    let url = format!("http://{}", webhook.address);
    let selection = "workspaces = ['tree']\nevents = ['WORKSPACE_MOVED']";
    let endpoint = Endpoint::new("team", "webhook", &url, selection);
    let Fixture { admin, .. } = endpoint.start().await;
    register_tree(&admin).await;

    admin.put_workspace("other", "org").await.unwrap();
    admin.put_workspace("org", "").await.unwrap();

    let event = webhook.next().await.json();
    let expected = json!({
        "revision": event["revision"],
        "time": event["time"],
        "type": "EVENT_TYPE_WORKSPACE_MOVED",
        "namespace": "default",
        "workspaceId": "org",
        "ancestor": { "namespace": "default", "id": "org" },
    });
    assert_eq!(event, expected);
}
