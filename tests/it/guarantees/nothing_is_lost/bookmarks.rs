//! Bookmarks move the cursors of quiet streams, and are never ahead of an event.

use std::time::Duration;

use approval_client::proto::{
    EventType, WatchApprovalsRequest, WatchApprovalsResponse, WatchStart,
    watch_approvals_response::Message,
};
use futures_util::future::join_all;
use tokio::sync::watch;
use tonic::Streaming;

use crate::{
    fixture::Fixture,
    harness::Caller,
    rng::seeded_rng,
    server::ServerBuilder,
    stream_check::{self, EventCoverage, check_log, check_stream},
    watch::{after, event, events, from, next, revision},
};

/// Number of streams. Each is for the events of one workspace.
const STREAMS: usize = 60;

/// Time between the starts of two streams, so that their bookmarks are due one after the other.
const START_INTERVAL: Duration = Duration::from_millis(25);

/// Writes events that no stream is for, until it is stopped.
async fn write_other_events(backend: Caller, stopped: watch::Receiver<bool>) {
    for number in 0.. {
        if *stopped.borrow() {
            return;
        }
        backend.require(&format!("other-{number}"), "secret_write").await;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn is_bookmark(response: &WatchApprovalsResponse) -> bool {
    matches!(response.message, Some(Message::Bookmark(_)))
}

/// Reads up to the only event of the workspace. Sets `quiet` at the first bookmark after the start.
async fn up_to_the_event(
    mut stream: Streaming<WatchApprovalsResponse>,
    quiet: watch::Sender<bool>,
) -> Vec<WatchApprovalsResponse> {
    let mut history = vec![next(&mut stream).await];
    while history.last().is_some_and(is_bookmark) {
        history.push(next(&mut stream).await);
        quiet.send_if_modified(|quiet| !std::mem::replace(quiet, true));
    }
    history
}

/// The events come while bookmarks are due, some before the bookmark of their stream and some after
/// it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn bookmarks_move_filtered_streams_and_no_event_comes_after_its_bookmark() {
    let Fixture { database, viewer, .. } = Fixture::new().await;
    let two = ServerBuilder::new(&database.url).start().await;
    let (quiet, mut quiets) = watch::channel(false);
    let (stop, stopped) = watch::channel(false);
    let writing = tokio::spawn(write_other_events(two.caller("backend").await, stopped));
    let mut watchers = Vec::new();
    for number in 0..STREAMS {
        let mut request = from(WatchStart::Unspecified);
        request.workspace_ids = vec![format!("w{number}")];
        let stream = viewer.watch(request).await.expect("a stream");
        watchers.push(tokio::spawn(up_to_the_event(stream, quiet.clone())));
        tokio::time::sleep(START_INTERVAL).await;
    }
    let nothing = WatchApprovalsRequest {
        event_types: vec![EventType::Revoked.into()],
        ..from(WatchStart::Oldest)
    };
    let mut matches_nothing = viewer.watch(nothing.clone()).await.expect("a stream");
    let mut moved = vec![next(&mut matches_nothing).await];

    quiets.wait_for(|quiet| *quiet).await.expect("a bookmark");
    let backend = two.caller("backend").await;
    let mut left: Vec<usize> = (0..STREAMS).collect();
    let mut rng = seeded_rng();
    while !left.is_empty() {
        let number = left.swap_remove(rng.usize(0..left.len()));
        backend.require(&format!("w{number}"), "secret_write").await;
        tokio::time::sleep(START_INTERVAL).await;
    }
    let histories: Vec<_> =
        join_all(watchers).await.into_iter().map(|watcher| watcher.expect("watched")).collect();
    moved.push(next(&mut matches_nothing).await);
    stop.send_replace(true);
    writing.await.unwrap();
    backend.require("the last", "secret_write").await;

    let log = stream_check::log(&database.url).await;
    let mut with_bookmarks = 0;
    for (number, history) in histories.iter().enumerate() {
        assert_eq!(check_stream(history, EventCoverage::Some), []);
        let workspace = format!("w{number}");
        let asked: Vec<_> = log.iter().filter(|e| e.workspace == workspace).cloned().collect();
        assert_eq!(check_log(history, &asked), []);
        let [first, .., last] = history.as_slice() else { panic!("{history:?}") };
        assert!(is_bookmark(first) && event(last).is_some());
        let between = &history[1..history.len() - 1];
        with_bookmarks += usize::from(!between.is_empty());
        assert!(between.iter().all(|bookmark| revision(bookmark) > revision(first)), "it moves");
    }
    println!("{with_bookmarks} of {STREAMS} quiet streams had a bookmark before their event");
    assert!(with_bookmarks > 0);

    // The stream without events has moved, too, and resumes from there on the other server.
    assert_eq!(check_stream(&moved, EventCoverage::Some), []);
    assert!(moved.iter().all(is_bookmark) && revision(&moved[0]) == 0);
    assert!(revision(&moved[1]) > 0, "{moved:?}");
    let following = events(&two.caller("viewer").await, after(&moved[1].cursor), 1).await;
    assert_eq!(following[0].revision, revision(&moved[1]) + 1);
}
