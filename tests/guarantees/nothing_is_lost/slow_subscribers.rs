//! A slow subscriber may be disconnected, but it loses no event.

use std::time::Duration;

use approval_client::proto::{ApprovalState, EventType, WatchStart};
use approval_service::transport::limits::Limits;
use futures_util::future::join_all;
use test_support::{
    database::Database,
    fixture::Fixture,
    harness::assert_error,
    poll::{eventually, until_some},
    requests::{delete_workspace, large_request},
    server::{LIMITS, ServerBuilder},
    stream_check::entries,
    watch::{after, from},
};
use tokio::time::timeout;
use tonic::Code;

use super::{expect_bookmark, expect_event, expect_pending_approval, read_up_to};

#[tokio::test]
#[ignore = "slow"]
async fn stalled_subscriber_is_disconnected_and_can_resume() {
    const EVENTS: i64 = 200;
    let database = Database::new().await;
    let limits =
        Limits { streams_per_principal: 1, write_timeout: Duration::from_secs(2), ..LIMITS };
    let server = ServerBuilder::new(&database.url).limits(limits).start().await;
    let viewer = server.caller("viewer").await;

    // The events exceed the flow-control windows. They are written twenty at a time, because a busy
    // machine could not answer all calls in time.
    let writing_server = ServerBuilder::new(&database.url).start().await;
    let backend = writing_server.caller("backend").await;
    for first in (0..EVENTS).step_by(20) {
        let requests = (first..first + 20).map(|number| {
            backend.require_pending(large_request(&format!("w{number}"), "secret_write", 60_000))
        });
        join_all(requests).await;
    }

    // The viewer may have only one stream, so a second one shows that the first was closed.
    let mut stalled = viewer.watch(from(WatchStart::Oldest)).await.unwrap();
    let second_connection = server.caller("viewer").await;
    let closed = eventually("the stalled stream is closed", async || {
        second_connection.watch(from(WatchStart::Unspecified)).await.is_ok()
    });
    timeout(Duration::from_secs(60), closed).await.expect("the stream should be closed");

    // The events that were on their way arrive before the error.
    let mut history = Vec::new();
    let result = read_up_to(&mut stalled, EVENTS, &mut history).await;
    assert_error(result, Code::Unavailable, "SUBSCRIBER_TOO_SLOW");
    assert!(!entries(&history).is_empty());

    // The last cursor leads to all the others.
    let resume = after(&history.last().unwrap().cursor);
    let mut resumed =
        until_some("the slot is free", async || viewer.watch(resume.clone()).await.ok()).await;
    read_up_to(&mut resumed, EVENTS, &mut history).await.unwrap();
    let revisions: Vec<i64> = entries(&history).iter().map(|entry| entry.revision).collect();
    assert_eq!(revisions, (1..=EVENTS).collect::<Vec<_>>());
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_subscriber_gets_the_pending_snapshot_and_then_later_events() {
    /// More than one page.
    const PENDING: i64 = 120;
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let mut request_ids = Vec::new();
    for number in 0..PENDING {
        request_ids.push(backend.require_pending(delete_workspace(&format!("w{number}"))).await.id);
    }

    // After the first message, requests on the last page are denied.
    let mut stream = alice.watch(from(WatchStart::Pending)).await.unwrap();
    let mut snapshot = vec![expect_pending_approval(&mut stream).await];
    let denied_ids: Vec<_> = request_ids.iter().rev().take(10).collect();
    for id in &denied_ids {
        alice.deny(id).await;
    }
    while snapshot.len() < request_ids.len() {
        snapshot.push(expect_pending_approval(&mut stream).await);
    }

    // The snapshot has every request as it was at the start, oldest first.
    for (approval, id) in snapshot.iter().zip(&request_ids) {
        assert_eq!(&approval.id, id);
        assert_eq!(approval.state(), ApprovalState::Pending);
        assert_eq!(approval.version, 1);
    }
    let bookmark = expect_bookmark(&mut stream).await;
    assert!(bookmark.pending_complete);
    assert_eq!(bookmark.revision, PENDING);

    // The denials follow as events.
    for id in denied_ids {
        let event = expect_event(&mut stream).await;
        assert_eq!(event.r#type(), EventType::Denied);
        assert_eq!(&event.approval().unwrap().id, id);
    }
}
