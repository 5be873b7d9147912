//! Streams approval events. It reconnects automatically and resumes after the last event.
//!
//! ```no_run
//! # async fn example(
//! #     gate: approval_client::Gate,
//! #     stored: Option<String>,
//! #     store: impl Fn(String),
//! # ) -> Result<(), Box<dyn std::error::Error>> {
//! use approval_client::subscribe::{Message, WatchStart, WatchApprovalsRequest};
//!
//! // An empty cursor would start now, without the pending approvals.
//! let from = match stored.filter(|cursor| !cursor.is_empty()) {
//!     Some(after_cursor) => WatchApprovalsRequest { after_cursor, ..Default::default() },
//!     None => WatchApprovalsRequest { start: WatchStart::Pending.into(), ..Default::default() },
//! };
//! let mut subscription = gate.subscribe(from);
//! loop {
//!     let (message, cursor) = subscription.next().await?;
//!     if let Message::Event(event) = message {
//!         println!("{event:?}");
//!     }
//!     // Store the cursor after the message is processed. It is empty until all pending approvals
//!     // have come.
//!     if !cursor.is_empty() {
//!         store(cursor);
//!     }
//! }
//! # }
//! ```

use std::{fmt, pin::Pin, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::{Code, Status, Streaming};

use super::{
    Gate, reason,
    servers::{Backoff, Servers, server_retry_delay},
};
pub use crate::proto::{
    Bookmark, Event, EventType, WatchApprovalsRequest, WatchStart, event::Subject,
    watch_approvals_response::Message,
};
use crate::proto::{WatchApprovalsResponse, approval_service_client::ApprovalServiceClient};

/// A stream that is silent for this long is dead, since a bookmark comes every 15 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A restarting server tells all its subscribers the same delay, so each adds a random part of
/// this.
const MAX_RECONNECT_JITTER: Duration = Duration::from_secs(1);

/// Why a subscription ended. Subscriptions recover from all other errors.
#[derive(Debug, thiserror::Error)]
pub enum SubscriptionError {
    /// The cursor belongs to another namespace.
    #[error("the cursor does not belong to this namespace")]
    CursorInvalid,
    /// The events after the cursor have been deleted. Start again with [`WatchStart::Pending`].
    #[error("the cursor has expired; restart from the pending approvals")]
    CursorExpired,
    /// The log was replaced, for example after a database was restored. Start again with
    /// [`WatchStart::Pending`].
    #[error("the log's history has changed; restart from the pending approvals")]
    HistoryChanged,
    /// The authority refuses this request permanently.
    #[error("cannot subscribe: {}", .0.message())]
    InvalidRequest(Status),
}

/// A subscription to the events of approvals.
///
/// Its state is here and not in the futures of its methods, so a dropped future loses nothing.
#[derive(Debug)]
pub struct Subscription {
    servers: Arc<Servers>,
    /// The request that continues the stream.
    request: WatchApprovalsRequest,
    stream: StreamState,
    /// When the last message came.
    last_received: Instant,
    backoff: Backoff,
    /// The time of the next attempt.
    not_before: Option<Instant>,
    /// Attempts so far. Each uses the next server.
    attempts: usize,
    snapshot_count: usize,
}

enum StreamState {
    Closed,
    Opening(
        Pin<Box<dyn Future<Output = Result<Streaming<WatchApprovalsResponse>, Status>> + Send>>,
    ),
    Open(Box<Streaming<WatchApprovalsResponse>>),
}

impl fmt::Debug for StreamState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Closed => "Closed",
            Self::Opening(_) => "Opening",
            Self::Open(_) => "Open",
        })
    }
}

impl Gate {
    /// Streams the requested events on a dedicated connection.
    pub fn subscribe(&self, from: WatchApprovalsRequest) -> Subscription {
        Subscription {
            servers: self.servers.clone(),
            request: from,
            stream: StreamState::Closed,
            last_received: Instant::now(),
            backoff: Backoff::default(),
            not_before: None,
            attempts: 0,
            snapshot_count: 0,
        }
    }
}

impl Subscription {
    /// Returns the next message and the cursor after it. Process the message, store the cursor, and
    /// start there next time.
    ///
    /// The cursor of a pending approval is empty; do not store it. If the stream breaks before all
    /// pending approvals have arrived, they are sent again: see
    /// [`Self::snapshot_count`].
    /// Bookmarks are returned too: in a quiet namespace their cursors keep the stored one from
    /// expiring. You can drop this future without missing a message.
    ///
    /// # Errors
    ///
    /// If the subscription cannot continue from its cursor, or the authority refuses it.
    pub async fn next(&mut self) -> Result<(Message, String), SubscriptionError> {
        loop {
            match self.next_or_interruption().await? {
                Ok(message) => return Ok(message),
                Err(failure) => tracing::warn!(%failure, "resuming the stream of approvals"),
            }
        }
    }

    /// How many snapshots of the pending approvals have started. When it increases, discard the
    /// approvals received before that message. The next bookmark marks the end of the snapshot.
    pub fn snapshot_count(&self) -> usize {
        self.snapshot_count
    }

    /// Returns the next message, or the error that the subscription will recover from, to show it
    /// to a person.
    ///
    /// # Errors
    ///
    /// If the subscription cannot continue from its cursor, or the authority refuses it.
    pub async fn next_or_interruption(
        &mut self,
    ) -> Result<Result<(Message, String), Status>, SubscriptionError> {
        loop {
            let failure = match self.receive().await {
                Ok(WatchApprovalsResponse { message: Some(message), cursor }) => {
                    self.backoff = Backoff::default();
                    if !cursor.is_empty() {
                        self.request.after_cursor.clone_from(&cursor);
                        self.request.start = WatchStart::Unspecified.into();
                    }
                    return Ok(Ok((message, cursor)));
                }
                // An unknown kind of message. The next message moves the cursor past it.
                Ok(_) => continue,
                Err(status) => status,
            };
            self.stream = StreamState::Closed;
            if let Some(error) = terminal_error(&failure) {
                return Err(error);
            }
            self.not_before = Some(Instant::now() + reconnect_delay(&mut self.backoff, &failure));
            return Ok(Err(failure));
        }
    }

    async fn receive(&mut self) -> Result<WatchApprovalsResponse, Status> {
        if let Some(begin) = self.not_before {
            sleep_until(begin).await;
            self.not_before = None;
        }
        loop {
            let idle_deadline = self.last_received + IDLE_TIMEOUT;
            match &mut self.stream {
                StreamState::Closed => {
                    let servers = self.servers.clone();
                    let request = self.request.clone();
                    if request.start() == WatchStart::Pending {
                        self.snapshot_count += 1;
                    }
                    self.stream =
                        StreamState::Opening(Box::pin(open(servers, self.attempts, request)));
                    self.attempts += 1;
                    self.last_received = Instant::now();
                }
                StreamState::Opening(opening) => {
                    let opened = timeout_at(idle_deadline, opening.as_mut()).await;
                    self.stream = StreamState::Open(Box::new(
                        opened.unwrap_or_else(|_| Err(idle_timeout_error()))?,
                    ));
                    self.last_received = Instant::now();
                }
                StreamState::Open(stream) => {
                    let message = timeout_at(idle_deadline, stream.message()).await;
                    let message = message.unwrap_or_else(|_| Err(idle_timeout_error()))?;
                    self.last_received = Instant::now();
                    return message.ok_or_else(|| Status::unavailable("the stream was closed"));
                }
            }
        }
    }
}

async fn open(
    servers: Arc<Servers>,
    server: usize,
    request: WatchApprovalsRequest,
) -> Result<Streaming<WatchApprovalsResponse>, Status> {
    let request = servers.request(request, servers.credential().await?);
    let mut approvals = ApprovalServiceClient::new(servers.connection(server));
    Ok(approvals.watch_approvals(request).await?.into_inner())
}

fn reconnect_delay(backoff: &mut Backoff, failure: &Status) -> Duration {
    backoff.next().max(server_retry_delay(failure)) + MAX_RECONNECT_JITTER.mul_f64(fastrand::f64())
}

fn idle_timeout_error() -> Status {
    Status::deadline_exceeded("the stream timed out")
}

/// Whether an error ends the subscription. A missing credential or role does not: people renew them
/// while subscribers run.
fn terminal_error(status: &Status) -> Option<SubscriptionError> {
    match (status.code(), reason(status).as_str()) {
        (Code::InvalidArgument, "CURSOR_INVALID") => Some(SubscriptionError::CursorInvalid),
        (Code::OutOfRange, "CURSOR_EXPIRED") => Some(SubscriptionError::CursorExpired),
        (Code::FailedPrecondition, "HISTORY_CHANGED") => Some(SubscriptionError::HistoryChanged),
        (Code::InvalidArgument | Code::Unimplemented, _) => {
            Some(SubscriptionError::InvalidRequest(status.clone()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use tonic_types::{ErrorDetails, StatusExt};

    use super::*;

    #[test]
    fn subscribers_that_were_told_the_same_delay_reconnect_at_different_times() {
        let asked = Duration::from_secs(1);
        let details = ErrorDetails::with_retry_info(Some(asked));
        let draining = Status::with_error_details(Code::Unavailable, "", details);
        let mut delays = [(); 100].map(|()| reconnect_delay(&mut Backoff::default(), &draining));
        delays.sort();
        assert!(delays[0] >= asked);
        assert!(delays[99] - delays[0] > MAX_RECONNECT_JITTER / 2);
    }
}
