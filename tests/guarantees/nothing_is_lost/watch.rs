//! The start of a stream, and the events that it carries.

use std::time::Duration;

use approval_api::names::Namespace;
use approval_client::proto::{Event, EventType, WatchApprovalsRequest, WatchStart};
use approval_engine::feed::{Feed, Topic};
use test_support::{
    fixture::Fixture,
    held_lock::HeldLock,
    requests::{delete_workspace, in_namespace},
    watch::{after, events, from, next, revision},
};
use tokio::time::timeout;

use super::{expect_bookmark, expect_event, expect_pending_approval};

fn revisions(events: &[Event]) -> Vec<i64> {
    events.iter().map(|event| event.revision).collect()
}

#[tokio::test]
async fn stream_begins_with_a_bookmark_and_sends_events_as_they_happen() {
    let Fixture { backend, viewer, .. } = Fixture::new().await;
    backend.require_pending(delete_workspace("earlier")).await;

    let mut stream = viewer.watch(from(WatchStart::Unspecified)).await.unwrap();
    assert_eq!(expect_bookmark(&mut stream).await.revision, 1);

    let request = backend.require_pending(delete_workspace("w1")).await;
    let event = expect_event(&mut stream).await;
    assert_eq!(event.revision, 2);
    assert_eq!(event.r#type(), EventType::Requested);
    assert_eq!(event.approval().unwrap().id, request.id);
    assert_eq!(event.actor, "tokens:backend");
}

/// Regression: each stream for a nonexistent namespace left a permanent row.
#[tokio::test]
async fn stream_of_an_unused_namespace_writes_nothing_and_gets_its_first_events() {
    let Fixture { database, backend, viewer, .. } = Fixture::new().await;
    let watch_unused = async |request: WatchApprovalsRequest| {
        viewer.watch(WatchApprovalsRequest { namespace: "unused".to_owned(), ..request }).await
    };

    // Every kind of stream starts with a valid cursor, although no log exists.
    let mut streams = Vec::new();
    for start in [WatchStart::Unspecified, WatchStart::Oldest, WatchStart::Pending] {
        let mut stream = watch_unused(from(start)).await.unwrap();
        let bookmark = next(&mut stream).await;
        assert_eq!(revision(&bookmark), 0);
        watch_unused(after(&bookmark.cursor)).await.unwrap();
        streams.push(stream);
    }
    assert_eq!(database.count("SELECT count(*) FROM approval_authority.logs").await, 0);

    // The first request creates the log, and all streams continue in it.
    for (workspace, expected_revision) in [("w1", 1), ("w2", 2)] {
        backend.require_pending(in_namespace("unused", delete_workspace(workspace))).await;
        for stream in &mut streams {
            let event = next(stream).await;
            assert_eq!(revision(&event), expected_revision);
            watch_unused(after(&event.cursor)).await.unwrap();
        }
    }
}

#[tokio::test]
async fn stream_can_begin_with_the_pending_approvals() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    backend.obtain_approval(&alice, delete_workspace("already-approved")).await;
    let older_id = backend.require_pending(delete_workspace("w1")).await.id;
    let newer_id = backend.require_pending(delete_workspace("w2")).await.id;

    let mut stream = alice.watch(from(WatchStart::Pending)).await.unwrap();

    assert_eq!(expect_pending_approval(&mut stream).await.id, older_id);
    assert_eq!(expect_pending_approval(&mut stream).await.id, newer_id);
    assert!(expect_bookmark(&mut stream).await.pending_complete);

    // New events follow.
    alice.approve(&older_id).await;
    let event = expect_event(&mut stream).await;
    assert_eq!(event.revision, 5);
    assert_eq!(event.r#type(), EventType::Approved);
}

#[tokio::test]
async fn escalated_request_is_pending_at_the_parent_too() {
    let Fixture { backend, admin, .. } = Fixture::new().await;
    admin.put_tree(&[("root", ""), ("child", "root")]).await;
    let escalated_id = backend.require_pending(delete_workspace("child")).await.id;
    backend.require_pending(delete_workspace("elsewhere")).await;

    let workspace_ids = vec!["root".to_owned()];
    let request = WatchApprovalsRequest { workspace_ids, ..from(WatchStart::Pending) };
    let mut stream = admin.watch(request).await.unwrap();

    assert_eq!(expect_pending_approval(&mut stream).await.id, escalated_id);
    expect_bookmark(&mut stream).await;
}

#[tokio::test]
async fn filters_select_events_by_workspace_subtree_and_type() {
    let Fixture { backend, alice, admin, .. } = Fixture::new().await;
    // Revision 1 records the child's parent.
    admin.put_tree(&[("root", ""), ("child", "root"), ("other", "")]).await;
    // Revision 2 is the child's request, and 3 is its escalation to the root.
    let request_id = backend.require_pending(delete_workspace("child")).await.id;
    // Revision 4 is outside the root's subtree, and 5 approves the child's request.
    backend.require_pending(delete_workspace("other")).await;
    alice.approve(&request_id).await;

    let all = from(WatchStart::Oldest);
    let root = WatchApprovalsRequest { workspace_ids: vec!["root".to_owned()], ..all.clone() };
    let subtree = WatchApprovalsRequest { include_descendants: true, ..root.clone() };
    let approvals = WatchApprovalsRequest { event_types: vec![EventType::Approved.into()], ..all };

    let root_events = events(&alice, root, 1).await;
    assert_eq!(revisions(&root_events), [3]);
    assert_eq!(root_events[0].r#type(), EventType::Escalated);
    assert_eq!(revisions(&events(&alice, subtree, 3).await), [2, 3, 5]);
    assert_eq!(revisions(&events(&alice, approvals, 1).await), [5]);
}

#[tokio::test]
async fn subscriber_sees_only_its_part_of_the_tree() {
    let Fixture { server, backend, admin, .. } = Fixture::new().await;
    let lead = server.caller("tree-approver").await;
    admin.put_tree(&[("tree", ""), ("branch", "tree")]).await;

    // Revision 2 is outside the tree. Revisions 3 and 4 are the request inside and its escalation.
    backend.require_pending(delete_workspace("outside")).await;
    let inside_id = backend.require_pending(delete_workspace("branch")).await.id;

    assert_eq!(revisions(&events(&lead, from(WatchStart::Oldest), 2).await), [3, 4]);
    let listed: Vec<_> = lead.listed().await.into_iter().map(|approval| approval.id).collect();
    assert_eq!(listed, [inside_id]);
}

/// Regression: if the feed found the log's head after the subscriber had read an empty page, it
/// never woke the subscriber.
#[tokio::test]
async fn event_before_the_feeds_first_read_is_delivered() {
    let Fixture { database, backend, .. } = Fixture::new().await;
    backend.require_pending(delete_workspace("w1")).await;
    let namespace = Namespace::default_namespace();
    let log = database.store().log(&namespace).await.unwrap();
    let feed = Feed::new(database.store());
    tokio::spawn(feed.clone().run());

    // The subscription starts, but the feed cannot read the log's head yet.
    let lock = HeldLock::on_table(&database, "logs").await;
    let mut subscription = feed.subscribe(&namespace, log.end(), vec![Topic::All]);
    let next_event = tokio::spawn(async move { subscription.next().await });
    database.until_a_lock_is_waited_for().await;

    let append_and_release = "INSERT INTO approval_authority.events (namespace, revision, type,
            workspace_id, approval_id, version, state, verdicts, expire_time, event_time, batch_id)
        SELECT namespace, revision + 1, 'ESCALATED', workspace_id, approval_id, version + 1, state,
            verdicts, expire_time, event_time, gen_random_uuid() FROM approval_authority.events;
        COMMIT";
    lock.session.batch_execute(append_and_release).await.unwrap();

    let delivered = timeout(Duration::from_secs(10), next_event).await;
    let event = delivered.expect("the subscriber should be woken").unwrap().unwrap();
    assert_eq!(event.revision, log.head + 1);
}
