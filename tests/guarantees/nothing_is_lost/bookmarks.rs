//! Bookmarks advance the cursors of quiet streams, and are never ahead of an event.

use std::time::Duration;

use approval_api::names::Namespace;
use approval_client::proto::{
    EventType, WatchApprovalsRequest, WatchApprovalsResponse, WatchStart,
    watch_approvals_response::Message,
};
use approval_service::rpc::watch::{WatchQuery, start as start_watch};
use futures_util::future::try_join_all;
use jiff::Timestamp;
use test_support::{
    fixture::Fixture,
    harness::Caller,
    held_lock::HeldLock,
    requests::write_secret,
    rng::seeded_rng,
    server::ServerBuilder,
    stream_check::{self, Entry, EventCoverage, check_log, check_stream},
    watch::{after, event, events, from, next, revision},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};

use super::Stream;
use crate::support::FrozenClock;

/// Each stream is for the events of one workspace.
const STREAMS: usize = 60;

/// The time between the starts of two streams, so that their bookmarks are due one after the other.
const START_INTERVAL: Duration = Duration::from_millis(25);

/// The server's interval between bookmarks.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(15);

/// Each stream gets one event while the bookmarks are due. Some events come before their stream's
/// bookmark, and some after it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn bookmarks_advance_filtered_streams_and_never_overtake_an_event() {
    let Fixture { database, viewer, .. } = Fixture::new().await;
    let other_server = ServerBuilder::new(&database.url).start().await;
    let backend = other_server.caller("backend").await;
    let should_stop = watch::Sender::new(false);
    let writer = tokio::spawn(write_unwatched_events(backend.clone(), should_stop.subscribe()));

    let mut workspaces: Vec<_> = (0..STREAMS).map(|number| format!("w{number}")).collect();
    let has_bookmark = watch::Sender::new(false);
    let mut readers = Vec::new();
    for workspace in &workspaces {
        let workspace_ids = vec![workspace.clone()];
        let request = WatchApprovalsRequest { workspace_ids, ..from(WatchStart::Unspecified) };
        let stream = viewer.watch(request).await.unwrap();
        readers.push(tokio::spawn(read_up_to_first_event(stream, has_bookmark.clone())));
        sleep(START_INTERVAL).await;
    }

    // Once the first bookmark is due, each workspace gets its event, in random order.
    has_bookmark.subscribe().wait_for(|has_bookmark| *has_bookmark).await.unwrap();
    let workspaces_in_order = workspaces.clone();
    seeded_rng().shuffle(&mut workspaces);
    for workspace in &workspaces {
        backend.require_pending(write_secret(workspace)).await;
        sleep(START_INTERVAL).await;
    }
    let histories = try_join_all(readers).await.unwrap();
    should_stop.send_replace(true);
    writer.await.unwrap();

    let log = stream_check::log(&database.url).await;
    for (workspace, history) in workspaces_in_order.iter().zip(&histories) {
        assert_bookmarks_and_then_the_event(history, workspace, &log);
    }
    let has_second_bookmark = histories.iter().any(|history| history.len() > 2);
    assert!(has_second_bookmark, "no stream got a bookmark between its start and its event");
}

#[tokio::test]
#[ignore = "slow"]
async fn stream_without_events_resumes_from_its_bookmark_on_another_server() {
    let Fixture { database, viewer, .. } = Fixture::new().await;
    let other_server = ServerBuilder::new(&database.url).start().await;
    let backend = other_server.caller("backend").await;
    backend.require_pending(write_secret("w1")).await;

    // Nothing is ever revoked here, so the stream has only bookmarks.
    let event_types = vec![EventType::Revoked.into()];
    let request = WatchApprovalsRequest { event_types, ..from(WatchStart::Oldest) };
    let mut stream = viewer.watch(request).await.unwrap();
    let history = [next(&mut stream).await, next(&mut stream).await];

    assert_eq!(check_stream(&history, EventCoverage::Some), []);
    assert!(history.iter().all(is_bookmark), "{history:?}");
    assert_eq!(history.each_ref().map(revision), [0, 1]);

    backend.require_pending(write_secret("w2")).await;
    let resumed = events(&other_server.caller("viewer").await, after(&history[1].cursor), 1).await;
    assert_eq!(resumed[0].revision, 2);
}

/// Regression: once streams queued for longer than the bookmarks' interval, each one's read was
/// cancelled just after it had started, and none caught up.
#[tokio::test]
#[ignore = "slow"]
async fn bookmark_does_not_cancel_a_read_that_has_started() {
    let Fixture { database, backend, viewer, .. } = Fixture::new().await;
    backend.require_pending(write_secret("w1")).await;
    let cursor = next(&mut viewer.watch(from(WatchStart::Oldest)).await.unwrap()).await.cursor;

    // This server has no event in its cache.
    let server = ServerBuilder::new(&database.url).start().await;
    let service = server.service().await;
    let draining = service.draining();
    let caller = server.sign_in().holder_of("viewer-token-for-tests", Timestamp::now()).await;
    let query = WatchQuery::after(Namespace::default_namespace(), cursor);
    let mut stream = start_watch(&service, caller.unwrap(), query).await.unwrap();
    assert!(!stream.next(&draining).await.unwrap().is_event());
    let bookmark_time = Instant::now() + BOOKMARK_INTERVAL;

    // The read starts late, so that the bookmark is due before the read can time out.
    let lead = Duration::from_secs(4);
    sleep_until(bookmark_time - lead).await;
    let clock = FrozenClock::new();
    let lock = HeldLock::on_table(&database, "approvals").await;
    let release_after_the_bookmark_is_due = async {
        clock.advance_while_blocked(&database, "read_pages", lead).await;
        lock.release().await;
    };
    let (message, ()) = tokio::join!(stream.next(&draining), release_after_the_bookmark_is_due);

    assert!(message.unwrap().is_event());
}

fn is_bookmark(response: &WatchApprovalsResponse) -> bool {
    matches!(response.message, Some(Message::Bookmark(_)))
}

/// Keeps the log growing with events that match no stream's filter.
async fn write_unwatched_events(backend: Caller, should_stop: watch::Receiver<bool>) {
    for number in 0.. {
        if *should_stop.borrow() {
            return;
        }
        backend.require_pending(write_secret(&format!("other-{number}"))).await;
        sleep(Duration::from_millis(5)).await;
    }
}

/// Sets `has_bookmark` at the first message after the stream's initial bookmark.
async fn read_up_to_first_event(
    mut stream: Stream,
    has_bookmark: watch::Sender<bool>,
) -> Vec<WatchApprovalsResponse> {
    let mut history = vec![next(&mut stream).await];
    while history.last().is_some_and(is_bookmark) {
        history.push(next(&mut stream).await);
        has_bookmark.send_replace(true);
    }
    history
}

fn assert_bookmarks_and_then_the_event(
    history: &[WatchApprovalsResponse],
    workspace: &str,
    log: &[Entry],
) {
    let expected: Vec<_> = log.iter().filter(|it| it.workspace == workspace).cloned().collect();
    assert_eq!(check_stream(history, EventCoverage::Some), []);
    assert_eq!(check_log(history, &expected), []);

    let [first, later_bookmarks @ .., last] = history else { panic!("{history:?}") };
    assert!(is_bookmark(first), "{first:?}");
    assert!(event(last).is_some(), "{last:?}");
    for bookmark in later_bookmarks {
        assert!(revision(bookmark) > revision(first), "{bookmark:?} has not advanced");
    }
}
