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

use std::{fmt, pin::Pin, time::Duration};

use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_util::sync::DropGuard;
use tonic::{Code, Status, Streaming};

use super::{
    Gate, reason,
    servers::{Backoff, server_retry_delay},
    status::{explain_error_page, is_rejected_by_http},
    testing::unsupported,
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

/// How long a bad token is retried. A key rotation can cause one for a while.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(120);

/// A token function that takes longer has failed.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(30);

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
    /// The gate was closed, or the subscription had already ended.
    #[error("the subscription is closed")]
    Closed,
    /// The request is invalid, or the caller has no role for it. The code is `Unauthenticated` if,
    /// for two minutes, every token was rejected or the token function failed.
    #[error("cannot subscribe: {}", .0.message())]
    Refused(Status),
}

/// A subscription to the events of approvals. Drop it to cancel it and close its connection.
///
/// Its state is here and not in the futures of its methods, so a dropped future loses nothing.
#[derive(Debug)]
pub struct Subscription {
    gate: Gate,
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
    /// Whether the current stream has delivered a message, which means that its token was accepted.
    has_received: bool,
    /// Since when every attempt has failed for lack of a valid token.
    unauthenticated_since: Option<Instant>,
}

enum StreamState {
    Closed,
    Opening(Pin<Box<dyn Future<Output = Result<OpenStream, Status>> + Send>>),
    Open(Box<OpenStream>),
    Ended,
}

struct OpenStream {
    messages: Streaming<WatchApprovalsResponse>,
    _connection: DropGuard,
}

impl fmt::Debug for StreamState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Closed => "Closed",
            Self::Opening(_) => "Opening",
            Self::Open(_) => "Open",
            Self::Ended => "Ended",
        })
    }
}

impl Gate {
    /// Streams the requested events on a dedicated connection, until you drop the subscription or
    /// close the gate. Outages are logged and retried without a limit.
    ///
    /// The subscription connects at its first read. To see the event of a call that you are about
    /// to make, read the first bookmark before you make the call.
    pub fn subscribe(&self, from: WatchApprovalsRequest) -> Subscription {
        Subscription {
            gate: self.clone(),
            request: from,
            stream: StreamState::Closed,
            last_received: Instant::now(),
            backoff: Backoff::default(),
            not_before: None,
            attempts: 0,
            snapshot_count: 0,
            has_received: false,
            unauthenticated_since: None,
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
    /// If the cursor is unusable, the authority refuses the subscription, or the gate is closed.
    /// The subscription has then ended.
    pub async fn next(&mut self) -> Result<(Message, String), SubscriptionError> {
        loop {
            match self.next_or_interruption().await? {
                Ok(message) => return Ok(message),
                Err(failure) if self.is_token_expiry(&failure) => {}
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
    /// If the cursor is unusable, the authority refuses the subscription, or the gate is closed.
    /// The subscription has then ended.
    pub async fn next_or_interruption(
        &mut self,
    ) -> Result<Result<(Message, String), Status>, SubscriptionError> {
        let closed = self.gate.servers.closed.clone();
        loop {
            let received = closed.run_until_cancelled(self.receive()).await;
            if closed.is_cancelled() {
                self.stream = StreamState::Ended;
            }
            if matches!(self.stream, StreamState::Ended) {
                return Err(SubscriptionError::Closed);
            }
            let received = received.ok_or(SubscriptionError::Closed)?;

            let failure = match received {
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
                Err(status) => explain_error_page(status),
            };

            self.stream = StreamState::Closed;
            if let Some(error) = self.terminal_error(&failure) {
                self.stream = StreamState::Ended;
                return Err(error);
            }
            self.not_before = Some(Instant::now() + reconnect_delay(&mut self.backoff, &failure));
            return Ok(Err(failure));
        }
    }

    /// Every stream ends like this when its token expires, so it deserves no warning.
    fn is_token_expiry(&self, status: &Status) -> bool {
        self.has_received && status.code() == Code::Unauthenticated
    }

    /// Records a failure, and returns an error if it ends the subscription.
    fn terminal_error(&mut self, status: &Status) -> Option<SubscriptionError> {
        if self.has_received {
            self.unauthenticated_since = None;
        }
        let since = self.unauthenticated_since.take();

        let refused = || SubscriptionError::Refused(status.clone());
        match (status.code(), reason(status).as_str()) {
            (Code::InvalidArgument, "CURSOR_INVALID") => Some(SubscriptionError::CursorInvalid),
            (Code::OutOfRange, "CURSOR_EXPIRED") => Some(SubscriptionError::CursorExpired),
            (Code::FailedPrecondition, "HISTORY_CHANGED") => {
                Some(SubscriptionError::HistoryChanged)
            }
            (Code::InvalidArgument | Code::Unimplemented, _) => Some(refused()),
            // A running stream has an old token, and the next one may have the role.
            (Code::PermissionDenied, _) => (!self.has_received).then(refused),
            (Code::Unauthenticated, _) => {
                let since = self.unauthenticated_since.insert(since.unwrap_or_else(Instant::now));
                (since.elapsed() >= AUTHENTICATION_TIMEOUT).then(refused)
            }
            _ => is_rejected_by_http(status).then(refused),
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
                StreamState::Ended => return Err(Status::cancelled("the subscription has ended")),
                StreamState::Closed => {
                    self.has_received = false;
                    let gate = self.gate.clone();
                    let request = self.request.clone();
                    if request.start() == WatchStart::Pending {
                        self.snapshot_count += 1;
                    }
                    self.stream =
                        StreamState::Opening(Box::pin(open(gate, self.attempts, request)));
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
                    let message = timeout_at(idle_deadline, stream.messages.message()).await;
                    let message = message.unwrap_or_else(|_| Err(idle_timeout_error()))?;
                    self.last_received = Instant::now();
                    self.has_received |= message.is_some();
                    return message.ok_or_else(|| Status::unavailable("the stream was closed"));
                }
            }
        }
    }
}

async fn open(
    gate: Gate,
    server: usize,
    request: WatchApprovalsRequest,
) -> Result<OpenStream, Status> {
    if gate.fake.is_some() {
        return Err(unsupported("subscriptions"));
    }
    let credential = match timeout(TOKEN_TIMEOUT, gate.servers.credential()).await {
        Ok(Ok(credential)) => credential,
        Ok(Err(failure)) => return Err(Status::unauthenticated(failure.message())),
        Err(_) => return Err(Status::unauthenticated("the token function timed out")),
    };
    let request = gate.servers.request(request, credential);
    let (channel, connection) = gate.servers.subscription_connection(server);
    let response = ApprovalServiceClient::new(channel).watch_approvals(request).await?;
    Ok(OpenStream { messages: response.into_inner(), _connection: connection })
}

fn reconnect_delay(backoff: &mut Backoff, failure: &Status) -> Duration {
    backoff.next().max(server_retry_delay(failure)) + MAX_RECONNECT_JITTER.mul_f64(fastrand::f64())
}

fn idle_timeout_error() -> Status {
    Status::deadline_exceeded("the stream timed out")
}

#[cfg(test)]
mod tests {
    use tonic_types::{ErrorDetails, StatusExt};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn outage_or_message_restarts_the_time_limit_of_a_bad_token() {
        let gate = Gate::builder("http://127.0.0.1:1").connect().await.unwrap();
        let mut subscription = gate.subscribe(WatchApprovalsRequest::default());

        for (code, has_received, ends) in [
            (Code::Unauthenticated, false, false),
            (Code::Unavailable, false, false),
            (Code::Unauthenticated, false, false),
            (Code::Unauthenticated, false, false),
            (Code::Unauthenticated, true, false),
            (Code::Unauthenticated, false, false),
            (Code::Unauthenticated, false, true),
        ] {
            subscription.has_received = has_received;
            assert_eq!(subscription.terminal_error(&Status::new(code, "")).is_some(), ends);
            tokio::time::advance(AUTHENTICATION_TIMEOUT / 2).await;
        }
    }

    #[tokio::test]
    async fn rejected_token_or_outage_is_not_a_token_expiry() {
        let gate = Gate::builder("http://127.0.0.1:1").connect().await.unwrap();
        let mut subscription = gate.subscribe(WatchApprovalsRequest::default());
        assert!(!subscription.is_token_expiry(&Status::unauthenticated("")));
        subscription.has_received = true;
        assert!(subscription.is_token_expiry(&Status::unauthenticated("")));
        assert!(!subscription.is_token_expiry(&Status::unavailable("")));
    }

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
