//! Nothing is lost: every change is durable before it is confirmed, and subscribers see every event
//! in order. Many tests record a subscriber's messages, and check them with `stream_check`.

use approval_client::proto::{
    Approval, Bookmark, Event, WatchApprovalsResponse, watch_approvals_response::Message,
};
use test_support::watch::{event, next};
use tonic::{Status, Streaming};

mod bookmarks;
mod cursors;
mod drain;
pub mod failover;
mod namespaces;
mod retention;
mod shared_pages;
mod slow_subscribers;
mod snapshots;
mod tail;
mod unread;
mod wake_ups;
mod watch;

type Stream = Streaming<WatchApprovalsResponse>;

/// Counts the sessions that listen for wake-ups.
const COUNT_LISTENERS: &str = "SELECT count(*) FROM pg_stat_activity
    WHERE datname = current_database() AND (query LIKE 'LISTEN%' OR query LIKE 'SELECT /* ping()%')";

/// Asserts that the next message is an event, and returns it.
async fn expect_event(stream: &mut Stream) -> Event {
    match next(stream).await.message {
        Some(Message::Event(event)) => event,
        other => panic!("expected an event, but got {other:?}"),
    }
}

/// Asserts that the next message is a bookmark, and returns it.
async fn expect_bookmark(stream: &mut Stream) -> Bookmark {
    match next(stream).await.message {
        Some(Message::Bookmark(bookmark)) => bookmark,
        other => panic!("expected a bookmark, but got {other:?}"),
    }
}

/// Asserts that the next message is a pending approval, which has no cursor, and returns it.
async fn expect_pending_approval(stream: &mut Stream) -> Approval {
    let response = next(stream).await;
    assert_eq!(response.cursor, "", "{response:?}");
    match response.message {
        Some(Message::PendingApproval(approval)) => approval,
        other => panic!("expected a pending approval, but got {other:?}"),
    }
}

/// Appends messages to `history` until the stream ends, and returns the error that ended it.
async fn read_to_the_end(stream: &mut Stream, history: &mut Vec<WatchApprovalsResponse>) -> Status {
    read_up_to(stream, i64::MAX, history).await.unwrap_err()
}

/// Appends messages to `history` until an event has this revision or a later one.
async fn read_up_to(
    stream: &mut Stream,
    revision: i64,
    history: &mut Vec<WatchApprovalsResponse>,
) -> Result<(), Status> {
    loop {
        let response = stream.message().await?.expect("a stream should end only with an error");
        let is_reached = event(&response).is_some_and(|event| event.revision >= revision);
        history.push(response);
        if is_reached {
            return Ok(());
        }
    }
}
