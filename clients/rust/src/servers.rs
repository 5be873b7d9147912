//! Calls to the authority, with retries, within one deadline.

use std::{
    fmt,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use approval_api::proto::checked_duration;
use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use futures_util::TryFutureExt;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};
use tonic::{
    Code, Request, Response, Status,
    transport::{Channel, Endpoint},
};

use super::{
    Error, reason,
    status::{explain_error_page, is_refusal, is_temporary, retry_info},
    tls::Connector,
    token::{Credential, Token},
};
use crate::proto::{NAMESPACE_KEY, Namespaced};

/// A single server gets a spare connection, because keepalive notices a silent one too late.
const MIN_CONNECTIONS: usize = 2;

/// The shortest timeout of an attempt, unless the deadline is nearer.
const MIN_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);

/// The authority waits for a decision for at most this share of an attempt's timeout.
const MAX_WAIT_SHARE: f64 = 0.8;

/// Closing a gate waits this long for reports.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The flow-control window of a subscription, which limits what an idle subscriber buffers.
const SUBSCRIPTION_WINDOW_BYTES: u32 = 64 * 1024;

/// The servers of one authority.
#[derive(Clone)]
pub struct Servers {
    endpoints: Arc<[Server]>,
    channels: Vec<Channel>,
    /// The channel that answered last.
    preferred: Arc<AtomicUsize>,
    token: Option<Arc<Token>>,
    pub(super) deadline: Duration,
    pub(super) wait: Duration,
    /// Cancelled when the gate is closed.
    pub(super) closed: CancellationToken,
    /// The result reports that are under way on `channels`.
    pub(super) reports: TaskTracker,
    /// Closes `channels`, after the last report.
    disconnected: CancellationToken,
    owns_connections: bool,
}

/// Runs the tasks of a connection until a token is cancelled. Otherwise they, and the socket, would
/// last as long as anyone holds a channel or a stream.
struct CancellableExecutor(CancellationToken);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for CancellableExecutor {
    fn execute(&self, task: F) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(task));
    }
}

/// How to connect to one server.
#[derive(Clone)]
pub(super) struct Server {
    pub(super) url: String,
    pub(super) endpoint: Endpoint,
    /// `None` without TLS.
    pub(super) connector: Option<Connector>,
}

fn connect(server: &Server, closed: &CancellationToken) -> Channel {
    let endpoint = server.endpoint.clone().executor(CancellableExecutor(closed.clone()));
    match &server.connector {
        Some(connector) => endpoint.connect_with_connector_lazy(connector.clone()),
        None => endpoint.connect_lazy(),
    }
}

fn gate_closed() -> Status {
    Status::unavailable("the gate is closed")
}

impl Servers {
    pub(super) fn new(
        endpoints: Vec<Server>,
        token: Option<Token>,
        deadline: Duration,
        wait: Duration,
    ) -> Self {
        let disconnected = CancellationToken::new();
        let channels = endpoints
            .iter()
            .cycle()
            .take(endpoints.len().max(MIN_CONNECTIONS))
            .map(|endpoint| connect(endpoint, &disconnected))
            .collect();
        let token = token.map(Arc::new);
        Self {
            endpoints: endpoints.into(),
            channels,
            preferred: Arc::default(),
            token,
            deadline,
            wait,
            closed: CancellationToken::new(),
            reports: TaskTracker::new(),
            disconnected,
            owns_connections: true,
        }
    }

    /// The same connections with another token.
    pub(super) fn with_token(&self, token: Token) -> Self {
        Self {
            token: Some(Arc::new(token)),
            closed: self.closed.child_token(),
            owns_connections: false,
            ..self.clone()
        }
    }

    /// The same connections for a report, which continues while the gate is closing.
    pub(super) fn for_report(&self) -> Self {
        Self { closed: self.disconnected.clone(), ..self.clone() }
    }

    pub(super) async fn close(&self) {
        self.closed.cancel();
        if self.owns_connections {
            // The guard also disconnects if the caller stops waiting.
            let _disconnect = self.disconnected.drop_guard_ref();
            self.reports.close();
            if timeout(CLOSE_TIMEOUT, self.reports.wait()).await.is_err() {
                tracing::warn!(count = self.reports.len(), "closing with unreported results");
            }
        }
    }

    pub(super) fn check_open(&self) -> Result<(), Error> {
        if self.closed.is_cancelled() { Err(Error::Unavailable(gate_closed())) } else { Ok(()) }
    }

    /// Retries a call until it gets a response, hits a permanent error or runs out of time.
    ///
    /// `message` builds the request for each attempt, given how long it may still wait for a
    /// decision. An attempt without an answer may have succeeded, so requests need an idempotency
    /// key, or a caller that checks the state after an error.
    pub(super) async fn call<Req, Resp, Fut>(
        &self,
        wait: Duration,
        deadline: Duration,
        message: impl Fn(Duration) -> Req,
        call: impl Fn(Channel, Request<Req>) -> Fut,
    ) -> Result<Resp, Error>
    where
        Req: Namespaced,
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        let started = Instant::now();
        let waited = started + wait;
        let end = started + deadline;
        let mut index = self.preferred.load(Ordering::Relaxed);
        let mut backoff = Backoff::default();
        let mut tried = 0;
        let mut unknown_outcome = None;
        let mut foreign_error = None;

        loop {
            let now = Instant::now();
            let wait = waited.saturating_duration_since(now);
            let left = end.saturating_duration_since(now);
            // Half of the remaining time, so that a server that never answers leaves time for the
            // next one, but enough for the whole wait.
            let attempt_timeout = (wait + left.saturating_sub(wait) / 2)
                .max(wait.div_f64(MAX_WAIT_SHARE))
                .max(MIN_ATTEMPT_TIMEOUT)
                .min(left);

            let channel = &self.channels[index];
            let send = |credential: Option<Credential>| {
                let mut request = self.request(message(wait), credential);
                request.set_timeout(attempt_timeout);
                call(channel.clone(), request)
            };
            let attempt = async { self.attempt(self.credential().await?, send).await };
            // Pinned here, so that the wrappers hold no copies of this large future.
            let attempt = pin!(timeout(attempt_timeout, attempt));
            let Some(result) = self.closed.run_until_cancelled(attempt).await else {
                return Err(Error::Unavailable(unknown_outcome.unwrap_or_else(gate_closed)));
            };
            let status = match result {
                Ok(Ok(answer)) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(answer.into_inner());
                }
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("no answer in time"),
            };

            // A later error describes only its own attempt.
            if reason(&status) == "OUTCOME_UNKNOWN" {
                unknown_outcome = Some(status.clone());
            }
            if status.code() == Code::Unauthenticated {
                return Err(
                    unknown_outcome.map_or(Error::Unauthenticated(status), Error::Unavailable)
                );
            }
            let is_foreign = reason(&status).is_empty();
            if is_refusal(&status) {
                // Only the authority can say what became of an earlier attempt.
                if is_foreign && let Some(unknown_outcome) = unknown_outcome {
                    return Err(Error::Unavailable(unknown_outcome));
                }
                return Err(Error::Refused(status));
            }

            tried += 1;
            index = self.next_channel(index, &status);
            let delay = match tried % self.endpoints.len() {
                0 => backoff.next().max(server_retry_delay(&status)),
                // Another server may be able to answer.
                _ => Duration::ZERO,
            };
            // The deadline has cut this attempt short, so the previous one says more.
            let earlier = if is_foreign && Instant::now() >= end { foreign_error } else { None };
            if !is_temporary(&status) || Instant::now() + delay >= end {
                return Err(Error::Unavailable(unknown_outcome.or(earlier).unwrap_or(status)));
            }

            foreign_error = is_foreign.then_some(status);
            self.closed.run_until_cancelled(sleep(delay)).await;
        }
    }

    /// A call without retries. After a temporary error, the next call uses the next channel.
    pub(super) async fn call_once<Req, Resp, Fut>(
        &self,
        deadline: Duration,
        message: impl Fn() -> Req,
        call: impl Fn(Channel, Request<Req>) -> Fut,
    ) -> Result<Resp, Error>
    where
        Req: Namespaced,
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        self.check_open()?;

        let index = self.preferred.load(Ordering::Relaxed);
        let send = |credential: Option<Credential>| {
            let mut request = self.request(message(), credential);
            request.set_timeout(deadline);
            call(self.channels[index].clone(), request)
        };
        let attempt = async {
            let credential = match &self.token {
                Some(token) => Some(token.recent().await?),
                None => None,
            };
            self.attempt(credential, send).await
        };

        let status = match timeout(deadline, attempt).await {
            Ok(Ok(answer)) => return Ok(answer.into_inner()),
            Ok(Err(status)) if status.code() == Code::Unauthenticated => {
                return Err(Error::Unauthenticated(status));
            }
            Ok(Err(status)) if is_refusal(&status) => return Err(Error::Refused(status)),
            Ok(Err(status)) => status,
            Err(_) => Status::deadline_exceeded("no answer in time"),
        };
        self.preferred.store(self.next_channel(index, &status), Ordering::Relaxed);
        Err(Error::Unavailable(status))
    }

    /// The channel for the attempt after an error.
    fn next_channel(&self, failed: usize, error: &Status) -> usize {
        // An error with a reason is the authority's own, so the connection works.
        if self.endpoints.len() == 1 && !reason(error).is_empty() {
            return failed;
        }
        (failed + 1) % self.channels.len()
    }

    /// One attempt, and a second one if the token was replaced meanwhile.
    async fn attempt<Resp, Fut>(
        &self,
        credential: Option<Credential>,
        send: impl Fn(Option<Credential>) -> Fut,
    ) -> Result<Resp, Status>
    where
        Fut: Future<Output = Result<Resp, Status>>,
    {
        match send(credential.clone()).map_err(explain_error_page).await {
            Err(status) if status.code() == Code::Unauthenticated => {
                let newer = self.credential().await?;
                if newer == credential {
                    Err(status)
                } else {
                    send(newer).map_err(explain_error_page).await
                }
            }
            answer => answer,
        }
    }

    pub(super) async fn credential(&self) -> Result<Option<Credential>, Status> {
        match &self.token {
            Some(token) => token.current().await.map(Some),
            None => Ok(None),
        }
    }

    /// A request with the credential and the namespace in its metadata.
    pub(super) fn request<Req: Namespaced>(
        &self,
        message: Req,
        credential: Option<Credential>,
    ) -> Request<Req> {
        // The server rejects any namespace that is not valid metadata.
        let namespace = message.namespace().and_then(|namespace| namespace.parse().ok());
        let mut request = Request::new(message);
        if let Some(namespace) = namespace {
            request.metadata_mut().insert(NAMESPACE_KEY, namespace);
        }
        if let Some(credential) = credential {
            request.metadata_mut().insert("authorization", credential);
        }
        request
    }

    /// A new connection for a subscription, to one of the servers in rotation. Dropping the guard
    /// closes it.
    pub(super) fn subscription_connection(&self, server: usize) -> (Channel, DropGuard) {
        let mut server = self.endpoints[server % self.endpoints.len()].clone();
        server.endpoint = server.endpoint.initial_stream_window_size(SUBSCRIPTION_WINDOW_BYTES);

        let closed = self.closed.child_token();
        (connect(&server, &closed), closed.drop_guard())
    }
}

impl fmt::Debug for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.endpoints.iter().map(|server| &server.url)).finish()
    }
}

/// The retry delay that the server asks for, at most a minute.
pub(super) fn server_retry_delay(status: &Status) -> Duration {
    let asked = retry_info(status).and_then(|info| checked_duration(info.retry_delay?));
    asked.unwrap_or_default().min(Duration::from_secs(60))
}

/// Exponential backoff with jitter, so that callers do not all retry at once.
#[derive(Debug)]
pub(super) struct Backoff(ExponentialBackoff);

impl Backoff {
    const FIRST_DELAY: Duration = Duration::from_millis(100);
    const MAX_DELAY: Duration = Duration::from_secs(5);

    pub(super) fn next(&mut self) -> Duration {
        self.0.next().unwrap_or(Self::MAX_DELAY)
    }
}

impl Default for Backoff {
    fn default() -> Self {
        // The limits are halved because jitter adds up to 100% after they are applied.
        let builder = ExponentialBuilder::new()
            .with_min_delay(Self::FIRST_DELAY / 2)
            .with_max_delay(Self::MAX_DELAY / 2)
            .with_jitter()
            .without_max_times();
        Self(builder.build())
    }
}

#[cfg(test)]
mod tests {
    use tonic_types::{ErrorDetails, StatusExt};

    use super::*;

    #[test]
    fn server_can_ask_for_a_delay_of_at_most_a_minute() {
        for (asked, expected) in [(Duration::from_secs(3), 3), (Duration::MAX, 60)] {
            let details = ErrorDetails::with_retry_info(Some(asked));
            let status = Status::with_error_details(Code::Unavailable, "", details);
            assert_eq!(server_retry_delay(&status), Duration::from_secs(expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn close_ends_calls_at_once_and_reports_after_its_timeout() {
        let servers = Servers::new(Vec::new(), None, Duration::ZERO, Duration::ZERO);
        let _stuck_report = servers.reports.token();
        let mut closing = pin!(servers.close());
        timeout(Duration::from_secs(4), &mut closing).await.unwrap_err();
        assert!(servers.check_open().is_err());
        assert!(servers.for_report().check_open().is_ok());
        timeout(Duration::from_secs(2), closing).await.unwrap();
        assert!(servers.for_report().check_open().is_err());
    }

    #[test]
    fn retry_delays_grow_up_to_a_limit() {
        let mut backoff = Backoff::default();
        let delays: Vec<Duration> = (0..40).map(|_| backoff.next()).collect();
        assert!((50..=100).contains(&delays[0].as_millis()), "{delays:?}");
        assert!(delays[30..].iter().all(|delay| (2500..=5000).contains(&delay.as_millis())));
    }

    /// Without its `std` feature, backon gives every caller the same seed.
    #[test]
    fn callers_get_different_jitter() {
        let delays = || Backoff::default().0.take(8).collect::<Vec<_>>();
        assert_ne!(delays(), delays());
    }
}
