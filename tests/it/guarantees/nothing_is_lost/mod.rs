//! Nothing is lost: every change is durable before it is reported, and subscribers see every event
//! in order. The tests record the messages of subscribers, and the pure functions in `stream_check`
//! check them.

use approval_client::proto::WatchApprovalsResponse;
use tonic::{Code, Status, Streaming};

use crate::watch::event;

mod bookmarks;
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

/// Reads a stream until it ends with an error.
pub async fn read_to_the_end(
    stream: &mut Streaming<WatchApprovalsResponse>,
) -> (Vec<WatchApprovalsResponse>, Status) {
    let mut history = Vec::new();
    loop {
        match stream.message().await {
            Ok(response) => history.push(response.expect("a stream ends with an error")),
            Err(ended) => return (history, ended),
        }
    }
}

/// Reads a stream until it has sent this revision or a later one.
pub async fn read_up_to(
    stream: &mut Streaming<WatchApprovalsResponse>,
    revision: i64,
    history: &mut Vec<WatchApprovalsResponse>,
) -> Result<(), Status> {
    loop {
        let response = stream.message().await?.expect("a stream ends with an error");
        let reached = event(&response).is_some_and(|event| event.revision >= revision);
        history.push(response);
        if reached {
            return Ok(());
        }
    }
}

/// A stream may end only with an error after which a subscriber can resume.
pub fn assert_resumable(ended: &Status) {
    assert_eq!(ended.code(), Code::Unavailable, "{ended:?}");
}
