//! Requests for `WatchApprovals`, and readers of its stream.

use approval_client::proto::{
    Event, WatchApprovalsRequest, WatchApprovalsResponse, WatchStart, event::Subject,
    watch_approvals_response::Message,
};

use crate::harness::Caller;

/// The first events about approvals. Streams never go idle, so the timeout covers all of them.
pub async fn events(caller: &Caller, request: WatchApprovalsRequest, count: usize) -> Vec<Event> {
    let mut stream = caller.watch(request).await.unwrap();
    let mut events = Vec::new();
    let all = async {
        while events.len() < count {
            if let Some(Message::Event(event)) = next(&mut stream).await.message
                && event.approval().is_some()
            {
                events.push(event);
            }
        }
    };
    let came = tokio::time::timeout(std::time::Duration::from_secs(60), all).await;
    assert!(came.is_ok(), "{count} events do not come: {events:#?}");
    events
}

pub fn from(start: WatchStart) -> WatchApprovalsRequest {
    WatchApprovalsRequest { start: start.into(), ..Default::default() }
}

pub fn after(cursor: &str) -> WatchApprovalsRequest {
    WatchApprovalsRequest { after_cursor: cursor.to_owned(), ..Default::default() }
}

pub async fn next(stream: &mut tonic::Streaming<WatchApprovalsResponse>) -> WatchApprovalsResponse {
    stream.message().await.unwrap().unwrap()
}

/// Skips messages up to the next event about a stop.
pub async fn next_stop_event(stream: &mut tonic::Streaming<WatchApprovalsResponse>) -> Event {
    loop {
        if let Some(Message::Event(event)) = next(stream).await.message
            && matches!(event.subject, Some(Subject::Stop(_)))
        {
            return event;
        }
    }
}

/// The next event, of any kind.
pub async fn next_event(stream: &mut tonic::Streaming<WatchApprovalsResponse>) -> Event {
    loop {
        if let Some(Message::Event(event)) = next(stream).await.message {
            return event;
        }
    }
}

pub fn revision(response: &WatchApprovalsResponse) -> i64 {
    match response.message.as_ref().unwrap() {
        Message::Event(event) => event.revision,
        Message::Bookmark(bookmark) => bookmark.revision,
        Message::PendingApproval(_) => panic!("a pending approval has no revision"),
    }
}

/// The event in a response, if it has one about an approval.
pub fn event(response: &WatchApprovalsResponse) -> Option<&Event> {
    match response.message.as_ref()? {
        Message::Event(event) => event.approval().is_some().then_some(event),
        Message::Bookmark(_) | Message::PendingApproval(_) => None,
    }
}
