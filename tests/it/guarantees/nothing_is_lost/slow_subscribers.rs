//! Slow subscribers.

use std::time::{Duration, Instant};

use approval_client::proto::{
    ApprovalState, EventType, WatchApprovalsRequest, WatchStart, watch_approvals_response::Message,
};
use approval_service::transport::limits::Limits;
use futures_util::future::try_join_all;
use tonic::Code;

use crate::{
    database::Database,
    fixture::Fixture,
    harness::{Caller, id, refusal},
    requests::large_request,
    server::{LIMITS, ServerBuilder},
    watch::from,
};

/// Reads until the stream ends: the revisions, the last cursor, and why it ended.
async fn read_to_the_end(
    mut stream: tonic::Streaming<approval_client::proto::WatchApprovalsResponse>,
    until: i64,
) -> (Vec<i64>, String, Option<tonic::Status>) {
    let mut revisions = Vec::new();
    let mut cursor = String::new();
    while revisions.last().is_none_or(|last| *last < until) {
        match stream.message().await {
            Ok(response) => {
                let response = response.expect("an error ends it");
                cursor = response.cursor;
                if let Some(Message::Event(event)) = response.message {
                    revisions.push(event.revision);
                }
            }
            Err(status) => return (revisions, cursor, Some(status)),
        }
    }
    (revisions, cursor, None)
}

#[tokio::test]
#[ignore = "slow"]
async fn stalled_subscriber_is_disconnected_and_can_resume() {
    const EVENTS: i64 = 200;
    let database = Database::new().await;
    let limits =
        Limits { streams_per_principal: 1, write_timeout: Duration::from_secs(2), ..LIMITS };
    let server = ServerBuilder::new(&database.url).limits(limits).start().await;
    let writing = ServerBuilder::new(&database.url).start().await;
    let backend = writing.caller("backend").await;
    // Not all at once: a busy machine could not answer in time.
    for first in (0..EVENTS).step_by(20) {
        let asked = (first..first + 20).map(|number| {
            backend.ask(large_request(&format!("w{number}"), "delete_workspace", 60_000))
        });
        try_join_all(asked).await.expect("recorded");
    }
    let viewer = server.caller("viewer").await;
    let stream = viewer.watch(from(WatchStart::Oldest)).await.expect("a stream");
    // The pending data exceeds its flow-control windows. Closing the stream frees its slot.
    let other = server.caller("viewer").await;
    let until = Instant::now() + Duration::from_secs(60);
    while other.watch(from(WatchStart::Unspecified)).await.is_err() {
        assert!(Instant::now() < until, "it is never closed");
    }
    let (first, cursor, ended) = read_to_the_end(stream, EVENTS).await;
    let ended = ended.expect("closed before the end");
    assert_eq!(refusal(&ended), (Code::Unavailable, "SUBSCRIBER_TOO_SLOW".to_owned()));
    assert!(!first.is_empty(), "what was on its way arrives");

    let resume = WatchApprovalsRequest { after_cursor: cursor, ..Default::default() };
    let stream = loop {
        if let Ok(stream) = viewer.watch(resume.clone()).await {
            break stream;
        }
    };
    let (rest, _, ended) = read_to_the_end(stream, EVENTS).await;
    assert!(ended.is_none(), "{ended:?}");
    let all: Vec<i64> = first.into_iter().chain(rest).collect();
    assert_eq!(all, (1..=EVENTS).collect::<Vec<i64>>());
}

async fn next(
    stream: &mut tonic::Streaming<approval_client::proto::WatchApprovalsResponse>,
) -> Message {
    let response = stream.message().await.expect("a message").expect("no end");
    response.message.expect("a message")
}

/// More than one page, while approvers decide requests on later pages.
#[tokio::test]
#[ignore = "slow"]
async fn slow_subscriber_gets_the_pending_snapshot_and_then_later_events() {
    const PENDING: usize = 120;
    let Fixture { backend, alice, .. } = Fixture::new().await;
    let mut asked = Vec::new();
    for number in 0..PENDING {
        let workspace = format!("w{number}");
        asked.push(id(&backend.require(&workspace, "delete_workspace").await));
    }
    let mut stream = alice.watch(from(WatchStart::Pending)).await.expect("a stream");
    let mut received = Vec::new();
    decide_while_reading(&alice, &asked, &mut stream, &mut received).await;
    assert_eq!(received, asked, "oldest first");
    let Message::Bookmark(bookmark) = next(&mut stream).await else { panic!("a bookmark") };
    assert!(bookmark.pending_complete);
    assert_eq!(bookmark.revision, PENDING as i64);
    for id in asked.iter().rev().take(10) {
        let Message::Event(event) = next(&mut stream).await else { panic!("an event") };
        assert_eq!(event.r#type(), EventType::Denied);
        assert_eq!(event.approval().unwrap().id, *id);
    }
}

async fn decide_while_reading(
    alice: &Caller,
    asked: &[String],
    stream: &mut tonic::Streaming<approval_client::proto::WatchApprovalsResponse>,
    received: &mut Vec<String>,
) {
    while received.len() < asked.len() {
        let Message::PendingApproval(approval) = next(stream).await else { panic!("pending") };
        assert_eq!((approval.state(), approval.version), (ApprovalState::Pending, 1));
        received.push(approval.id);
        if received.len() == 1 {
            for id in asked.iter().rev().take(10) {
                alice.deny(id).await;
            }
        }
    }
}
