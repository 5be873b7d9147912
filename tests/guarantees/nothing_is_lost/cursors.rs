//! A cursor either resumes without a gap, or is refused with the reason.

use approval_api::names::Namespace;
use approval_client::proto::{WatchApprovalsRequest, WatchStart};
use test_support::{
    database::Database,
    fixture::Fixture,
    harness::assert_error,
    held_lock::HeldLock,
    requests::delete_workspace,
    server::ServerBuilder,
    watch::{after, events, from, next, revision},
};
use tonic::Code;

/// Writes three events. Returns the cursors of revisions 0 to 3, so that the index is the revision.
async fn write_three_events(fixture: &Fixture) -> Vec<String> {
    for workspace in ["w1", "w2", "w3"] {
        fixture.backend.require_pending(delete_workspace(workspace)).await;
    }

    let mut stream = fixture.viewer.watch(from(WatchStart::Oldest)).await.unwrap();
    let mut cursors = Vec::new();
    // The first message is a bookmark, whose cursor is before the first event.
    for _ in 0..=3 {
        cursors.push(next(&mut stream).await.cursor);
    }
    cursors
}

#[tokio::test]
async fn damaged_cursor_is_refused() {
    let fixture = Fixture::new().await;
    let cursors = write_three_events(&fixture).await;
    let truncated = &cursors[3][..20];

    for damaged in ["garbage", truncated] {
        let result = fixture.viewer.watch(after(damaged)).await;
        assert_error(result, Code::InvalidArgument, "CURSOR_INVALID");
    }
}

#[tokio::test]
async fn cursor_of_a_lost_event_is_refused() {
    let fixture = Fixture::new().await;
    let cursors = write_three_events(&fixture).await;
    let Fixture { database, server, .. } = fixture;

    // A server that had seen the lost event would refuse all calls, so a new one takes over.
    server.drain().await;
    database.execute("DELETE FROM approval_authority.events WHERE revision = 3").await;
    let server = ServerBuilder::new(&database.url).start().await;
    let viewer = server.caller("viewer").await;

    // The cursor is ahead of the log.
    let result = viewer.watch(after(&cursors[3])).await;
    assert_error(result, Code::FailedPrecondition, "HISTORY_CHANGED");

    // Now another event has the cursor's revision.
    server.caller("backend").await.require_pending(delete_workspace("w4")).await;
    let result = viewer.watch(after(&cursors[3])).await;
    assert_error(result, Code::FailedPrecondition, "HISTORY_CHANGED");
}

#[tokio::test]
async fn cursor_before_pruned_events_has_expired() {
    let fixture = Fixture::new().await;
    let cursors = write_three_events(&fixture).await;

    let prune = "DELETE FROM approval_authority.events WHERE revision <= 2;
        UPDATE approval_authority.logs SET floor_revision = 2";
    fixture.database.execute(prune).await;

    let result = fixture.viewer.watch(after(&cursors[1])).await;
    assert_error(result, Code::OutOfRange, "CURSOR_EXPIRED");
}

#[tokio::test]
async fn cursor_of_another_epoch_is_refused() {
    let fixture = Fixture::new().await;
    let cursors = write_three_events(&fixture).await;

    fixture.database.execute("UPDATE approval_authority.logs SET epoch = gen_random_uuid()").await;

    let result = fixture.viewer.watch(after(&cursors[2])).await;
    assert_error(result, Code::FailedPrecondition, "HISTORY_CHANGED");
}

#[tokio::test]
async fn start_and_cursor_exclude_each_other() {
    let Fixture { viewer, .. } = Fixture::new().await;
    let both = WatchApprovalsRequest { after_cursor: "x".to_owned(), ..from(WatchStart::Oldest) };

    let result = viewer.watch(both).await;

    assert_error(result, Code::InvalidArgument, "FIELD_INVALID");
}

/// Regression: a subscriber resumed by revision alone, and missed another history's events at
/// earlier revisions.
#[tokio::test]
async fn stream_ends_when_the_log_loses_an_event_that_it_has_sent() {
    let Fixture { database, backend, viewer, .. } = Fixture::new().await;
    backend.require_pending(delete_workspace("w1")).await;
    let lost_id = backend.require_pending(delete_workspace("w2")).await.id;
    let mut stream = viewer.watch(from(WatchStart::Oldest)).await.unwrap();
    for expected in 0..=2 {
        assert_eq!(revision(&next(&mut stream).await), expected);
    }

    let lose_second_request = format!(
        "DELETE FROM approval_authority.events WHERE revision = 2;
         DELETE FROM approval_authority.approvals WHERE id = '{lost_id}'"
    );
    database.execute(&lose_second_request).await;

    assert_error(stream.message().await, Code::FailedPrecondition, "HISTORY_CHANGED");

    // A new stream can still read the remaining event.
    assert_eq!(events(&viewer, from(WatchStart::Oldest), 1).await[0].revision, 1);
}

/// Regression: if the log grew after an empty page was read, the reader was told that the log had
/// been replaced.
#[tokio::test]
async fn event_after_an_empty_page_does_not_look_like_another_history() {
    let database = Database::new().await;
    let server = ServerBuilder::new(&database.url).start().await;
    server.caller("backend").await.require_pending(delete_workspace("w1")).await;
    let namespace = Namespace::default_namespace();
    let store = database.store();
    let end = store.log(&namespace).await.unwrap().end();
    drop(server);

    // The log is pruned completely. The test keeps a copy of the event as a template.
    let prune = format!(
        "UPDATE approval_authority.logs SET floor_revision = {}, floor_tag = {};
         CREATE TABLE public.template AS SELECT * FROM approval_authority.events;
         DELETE FROM approval_authority.events",
        end.revision, end.tag
    );
    database.execute(&prune).await;

    // The reader finds no events, and one is appended before it can read the log's row.
    let lock = HeldLock::on_table(&database, "logs").await;
    let append_and_release = async {
        database.until_a_lock_is_waited_for().await;
        let append = "UPDATE public.template
                SET revision = 2, version = 2, batch_id = gen_random_uuid();
            INSERT INTO approval_authority.events SELECT * FROM public.template;
            COMMIT";
        lock.session.batch_execute(append).await.unwrap();
    };
    let (page, ()) = tokio::join!(store.events_after(&namespace, end, 10), append_and_release);

    assert_eq!(page.unwrap().len(), 0);
    assert_eq!(store.events_after(&namespace, end, 10).await.unwrap().len(), 1);
}
