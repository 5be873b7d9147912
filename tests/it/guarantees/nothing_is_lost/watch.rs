//! The feed, as a subscriber sees it.

use approval_api::names::Namespace;
use approval_client::proto::{
    self, EventType, WatchApprovalsRequest, WatchStart, watch_approvals_response::Message,
};
use approval_engine::feed::{Feed, Topic};
use tonic::Code;

use crate::{
    database::Database,
    fixture::Fixture,
    harness::{id, refusal, request},
    requests::in_namespace,
    server::ServerBuilder,
    watch::{after, events, from, next, revision},
};

#[tokio::test]
async fn a_stream_begins_with_a_bookmark_and_sends_events_as_they_happen() {
    let Fixture { backend, viewer, .. } = Fixture::new().await;
    backend.require("w0", "delete_workspace").await;
    let mut stream = viewer.watch(from(WatchStart::Unspecified)).await.expect("a stream");
    let first = next(&mut stream).await;
    assert!(matches!(first.message, Some(Message::Bookmark(ref mark)) if mark.revision == 1));
    let held = backend.require("w1", "delete_workspace").await;
    let second = next(&mut stream).await;
    let Some(Message::Event(event)) = second.message else { panic!("an event") };
    assert_eq!((event.revision, event.r#type()), (2, EventType::Requested));
    assert_eq!(event.approval().unwrap().id, id(&held));
    assert_eq!(event.actor, "tokens:backend");
}

/// Regression: each stream for a nonexistent namespace left a permanent row.
#[tokio::test]
async fn reading_an_unused_namespace_writes_nothing() {
    let Fixture { database, backend, viewer, .. } = Fixture::new().await;
    let made_up = |watch| WatchApprovalsRequest { namespace: "made-up".to_owned(), ..watch };
    let mut streams = Vec::new();
    for start in [WatchStart::Unspecified, WatchStart::Oldest, WatchStart::Pending] {
        let mut stream = viewer.watch(made_up(from(start))).await.expect("a stream");
        let mark = next(&mut stream).await;
        assert_eq!(revision(&mark), 0);
        viewer.watch(made_up(after(&mark.cursor))).await.expect("the cursor holds");
        streams.push(stream);
    }
    assert_eq!(database.count("SELECT count(*) FROM approval_authority.logs").await, 0);

    for (revision_, workspace) in [(1, "w1"), (2, "w2")] {
        let ask = in_namespace("made-up", request(workspace, "delete_workspace"));
        backend.ask(ask).await.expect("held");
        for stream in &mut streams {
            let event = next(stream).await;
            assert_eq!(revision(&event), revision_);
            viewer.watch(made_up(after(&event.cursor))).await.expect("the cursor holds");
        }
    }
}

#[tokio::test]
async fn a_stream_can_begin_with_the_pending_approvals() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let settled = backend.require("w0", "delete_workspace").await;
    alice.approve(&id(&settled)).await;
    let one = backend.require("w1", "delete_workspace").await;
    let two = backend.require("w2", "delete_workspace").await;
    let mut stream = alice.watch(from(WatchStart::Pending)).await.expect("a stream");
    for expected in [&one, &two] {
        let response = next(&mut stream).await;
        assert_eq!(response.cursor, "");
        let Some(Message::PendingApproval(approval)) = response.message else {
            panic!("a pending approval")
        };
        assert_eq!(approval.id, id(expected));
    }
    let mark = next(&mut stream).await;
    assert!(matches!(mark.message, Some(Message::Bookmark(ref m)) if m.pending_complete));
    alice.approve(&id(&one)).await;
    let Some(Message::Event(event)) = next(&mut stream).await.message else { panic!("an event") };
    assert_eq!((event.revision, event.r#type()), (5, EventType::Approved));
}

#[tokio::test]
async fn an_escalated_request_is_pending_at_the_parent_too() {
    let Fixture { backend, admin, .. } = Fixture::new().await;
    admin.put_workspace("root", "").await.expect("put");
    admin.put_workspace("child", "root").await.expect("put");
    let held = backend.require("child", "delete_workspace").await;
    backend.require("elsewhere", "delete_workspace").await;
    let mut watch = from(WatchStart::Pending);
    watch.workspace_ids = vec!["root".to_owned()];
    let mut stream = admin.watch(watch).await.expect("a stream");
    let Some(Message::PendingApproval(approval)) = next(&mut stream).await.message else {
        panic!("a pending approval")
    };
    assert_eq!(approval.id, id(&held));
    assert!(matches!(next(&mut stream).await.message, Some(Message::Bookmark(_))));
}

#[tokio::test]
async fn filters_select_events() {
    let Fixture { backend, alice, admin, .. } = Fixture::new().await;
    for (workspace, parent) in [("root", ""), ("child", "root"), ("other", "")] {
        admin.put_workspace(workspace, parent).await.expect("put");
    }
    let child = backend.require("child", "delete_workspace").await;
    backend.require("other", "delete_workspace").await;
    alice.approve(&id(&child)).await;

    let mut of_root = from(WatchStart::Oldest);
    of_root.workspace_ids = vec!["root".to_owned()];
    let seen = events(&alice, of_root.clone(), 1).await;
    // The first event records the parent of "child".
    assert_eq!((seen[0].revision, seen[0].r#type()), (3, EventType::Escalated));
    of_root.include_descendants = true;
    let seen: Vec<i64> = events(&alice, of_root, 3).await.iter().map(|e| e.revision).collect();
    assert_eq!(seen, [2, 3, 5]);
    let mut approvals = from(WatchStart::Oldest);
    approvals.event_types = vec![EventType::Approved.into()];
    assert_eq!(events(&alice, approvals, 1).await[0].revision, 5);
}

#[tokio::test]
async fn subscribers_see_only_their_part_of_the_tree() {
    let Fixture { server, backend, admin, .. } = Fixture::new().await;
    admin.put_workspace("tree", "").await.expect("put");
    admin.put_workspace("branch", "tree").await.expect("put");
    backend.require("outside", "delete_workspace").await;
    let inside = backend.require("branch", "delete_workspace").await;
    let tree = server.caller("tree-approver").await;
    let seen: Vec<i64> =
        events(&tree, from(WatchStart::Oldest), 2).await.iter().map(|e| e.revision).collect();
    assert_eq!(seen, [3, 4]);
    let listed = tree.list(proto::ListApprovalsRequest::default()).await.expect("a page");
    let ids: Vec<&str> = listed.approvals.iter().map(|a| a.id.as_str()).collect();
    assert_eq!(ids, [id(&inside)]);
}

#[tokio::test]
async fn invalid_expired_and_foreign_cursors_are_refused() {
    let Fixture { database, server, backend, viewer, .. } = Fixture::new().await;
    for workspace in ["w1", "w2", "w3"] {
        backend.require(workspace, "delete_workspace").await;
    }
    let mut stream = viewer.watch(from(WatchStart::Oldest)).await.expect("a stream");
    let mut cursors = Vec::new();
    for _ in 0..4 {
        cursors.push(next(&mut stream).await.cursor);
    }
    // A server that had seen the lost event would refuse all calls.
    drop(stream);
    server.drain().await;
    let client = database.connect().await;
    let lose_the_tail = "DELETE FROM approval_authority.events WHERE revision = 3";
    client.batch_execute(lose_the_tail).await.expect("deleted");
    let server = crate::server::ServerBuilder::new(&database.url).start().await;
    let backend = server.caller("backend").await;
    let viewer = server.caller("viewer").await;
    let refused = |cursor: String| {
        let viewer = viewer.clone();
        async move { refusal(&viewer.watch(after(&cursor)).await.expect_err("no such place")) }
    };
    let invalid = (Code::InvalidArgument, "CURSOR_INVALID".to_owned());
    assert_eq!(refused("garbage".to_owned()).await, invalid);
    assert_eq!(refused(cursors[3][..20].to_owned()).await, invalid);

    let changed = (Code::FailedPrecondition, "HISTORY_CHANGED".to_owned());
    assert_eq!(refused(cursors[3].clone()).await, changed, "it is ahead of the log");
    backend.require("w4", "delete_workspace").await;
    assert_eq!(refused(cursors[3].clone()).await, changed, "another event stands there");

    let cut = "DELETE FROM approval_authority.events WHERE revision <= 2;
        UPDATE approval_authority.logs SET floor_revision = 2";
    client.batch_execute(cut).await.expect("cut");
    let expired = (Code::OutOfRange, "CURSOR_EXPIRED".to_owned());
    assert_eq!(refused(cursors[1].clone()).await, expired);
    let new_epoch = "UPDATE approval_authority.logs SET epoch = gen_random_uuid()";
    client.batch_execute(new_epoch).await.expect("another history");
    assert_eq!(refused(cursors[2].clone()).await, changed);
}

#[tokio::test]
async fn start_and_cursor_exclude_each_other() {
    let Fixture { viewer, .. } = Fixture::new().await;
    let mut both = from(WatchStart::Oldest);
    both.after_cursor = "x".to_owned();
    let refused = viewer.watch(both).await.expect_err("both");
    assert_eq!(refusal(&refused), (Code::InvalidArgument, "FIELD_INVALID".to_owned()));
}

/// Regression: a subscriber resumed by revision alone, and missed another history's events at
/// earlier revisions.
#[tokio::test]
async fn a_stream_ends_when_the_log_loses_events() {
    let Fixture { database, backend, viewer, .. } = Fixture::new().await;
    backend.require("w1", "delete_workspace").await;
    let lost = backend.require("w2", "delete_workspace").await;
    let mut stream = viewer.watch(from(WatchStart::Oldest)).await.expect("a stream");
    for expected in 0..=2 {
        assert_eq!(revision(&next(&mut stream).await), expected);
    }
    let client = database.connect().await;
    let lose = format!(
        "DELETE FROM approval_authority.events WHERE revision = 2;
         DELETE FROM approval_authority.approvals WHERE id = '{}'",
        id(&lost)
    );
    client.batch_execute(&lose).await.expect("lost");
    let ended = stream.message().await.expect_err("it cannot go on");
    assert_eq!(refusal(&ended), (Code::FailedPrecondition, "HISTORY_CHANGED".to_owned()));
    let anew = events(&viewer, from(WatchStart::Oldest), 1).await;
    assert_eq!(anew[0].revision, 1, "the remaining events can still be read");
}

/// Regression: if the tailer found its head after the subscriber had read an empty page, it never
/// woke the subscriber.
#[tokio::test]
async fn an_event_before_the_feeds_first_read_is_delivered() {
    let Fixture { database, backend, .. } = Fixture::new().await;
    backend.require("w1", "delete_workspace").await;
    let namespace = Namespace::default_namespace();
    let log = database.store().log(&namespace).await.expect("a log");
    let feed = Feed::new(database.store());
    tokio::spawn(feed.clone().run());
    let mut client = database.connect().await;
    let writer = client.transaction().await.expect("begun");
    writer.batch_execute("LOCK TABLE approval_authority.logs").await.expect("locked");
    let mut subscription = feed.subscribe(&namespace, log.end(), vec![Topic::All]);
    let next = tokio::spawn(async move { subscription.next().await });
    database.until_a_lock_is_waited_for().await;
    let append = "INSERT INTO approval_authority.events (namespace, revision, type, workspace_id,
            approval_id, version, state, verdicts, expire_time, event_time, batch_id)
        SELECT namespace, revision + 1, 'ESCALATED', workspace_id, approval_id, version + 1, state,
            verdicts, expire_time, event_time, gen_random_uuid() FROM approval_authority.events";
    writer.batch_execute(append).await.expect("appended");
    writer.commit().await.expect("committed");
    let next = tokio::time::timeout(std::time::Duration::from_secs(10), next).await;
    let logged = next.expect("in time").expect("no panic").expect("an event");
    assert_eq!(logged.revision, log.head + 1);
}

/// Regression: if the log grew after an empty page was read, the reader was told that it had been
/// replaced.
#[tokio::test]
async fn an_event_after_an_empty_page_does_not_look_like_another_history() {
    let database = Database::new().await;
    let server = ServerBuilder::new(&database.url).start().await;
    server.caller("backend").await.require("w1", "delete_workspace").await;
    let namespace = Namespace::default_namespace();
    let store = database.store();
    let end = store.log(&namespace).await.expect("a log").end();
    drop(server);
    let mut client = database.connect().await;
    let cut = format!(
        "UPDATE approval_authority.logs SET floor_revision = {}, floor_tag = {};
         CREATE TEMPORARY TABLE cut AS SELECT * FROM approval_authority.events;
         DELETE FROM approval_authority.events",
        end.revision, end.tag
    );
    client.batch_execute(&cut).await.expect("cut");
    let writer = client.transaction().await.expect("begun");
    writer.batch_execute("LOCK TABLE approval_authority.logs").await.expect("locked");
    let page = tokio::spawn({
        let namespace = namespace.clone();
        async move { store.events_after(&namespace, end, 10).await }
    });
    database.until_a_lock_is_waited_for().await;
    let append = "UPDATE cut SET revision = 2, version = 2, batch_id = gen_random_uuid();
        INSERT INTO approval_authority.events SELECT * FROM cut";
    writer.batch_execute(append).await.expect("appended");
    writer.commit().await.expect("committed");
    let page = page.await.expect("no panic").expect("the same history");
    assert!(page.is_empty(), "{page:?}");
    let next = database.store().events_after(&namespace, end, 10).await.expect("it goes on");
    assert_eq!(next.len(), 1);
}
