//! Sends HTTP requests to endpoints, and computes retry delays.

use std::{fmt, time::Duration};

use anyhow::{Context, Result, bail};
use approval_service::{
    extension::{deliveries::MAX_RETRY_WAIT, http_client},
    urls::is_secure_url,
};
use backon::{BackoffBuilder, ExponentialBuilder};
use jiff::Timestamp;
use reqwest::{Client, RequestBuilder, Response, StatusCode, Url, header};
use tokio::time::timeout;

pub(super) const SEND_TIMEOUT: Duration = Duration::from_secs(15);

/// A longer response body costs more than a new connection.
const MAX_DISCARDED_BYTES: usize = 64 * 1024;

/// How long a response's body may take, while the next message waits. It is below the 40 ms of a
/// delayed ACK, which some receivers add to every response on a reused connection.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(20);

/// The longest delay, so that an endpoint gets its messages soon after it recovers.
const MAX_RETRY_DELAY: Duration = Duration::from_mins(5);

/// After this many failures, with 15 to 31 s of backoff, an error may not be temporary after all.
const FAILURES_UNTIL_FALLBACK: usize = 5;

/// Why a receiver did not accept a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SendError {
    /// The receiver wants no more messages (410).
    Gone,
    /// The receiver rejects this message (400, 403, 413, 422). Holds the reason, without secrets.
    Refused(String),
    /// The receiver rejects our login (401, SMTP's 535), whatever the message. Holds the reason,
    /// without secrets.
    Unauthorized(String),
    /// The receiver may accept the message later, but not before the delay that it asked for.
    Retryable {
        /// The reason, without secrets.
        why: String,
        /// `None` if the failure is unexplained, and so may be due to the message's content.
        delay: Option<Duration>,
    },
}

impl SendError {
    pub(super) fn retryable(why: impl fmt::Display) -> Self {
        Self::Retryable { why: why.to_string(), delay: None }
    }

    /// A rate limit, or another temporary failure that no other message would avoid. It gets the
    /// ordinary backoff.
    pub(super) fn busy(why: impl fmt::Display) -> Self {
        Self::Retryable { why: why.to_string(), delay: Some(Duration::ZERO) }
    }

    /// Whether the receiver might accept a different message now. `earlier_failures` is
    /// [`Backoff::unexplained_failures`], and `elapsed` is the duration of the attempt. A timeout
    /// does not count, because the receiver may have recovered during it.
    pub(super) fn may_be_due_to_content(&self, earlier_failures: usize, elapsed: Duration) -> bool {
        match self {
            Self::Refused(_) => true,
            Self::Retryable { delay: None, .. } => {
                earlier_failures >= FAILURES_UNTIL_FALLBACK && elapsed < SEND_TIMEOUT
            }
            Self::Retryable { delay: Some(_), .. } | Self::Unauthorized(_) | Self::Gone => false,
        }
    }
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gone => f.write_str("the receiver has unsubscribed (410 Gone)"),
            Self::Refused(why) | Self::Unauthorized(why) | Self::Retryable { why, .. } => {
                f.write_str(why)
            }
        }
    }
}

impl std::error::Error for SendError {}

/// The URL of a receiver. It is a secret: anyone who knows it can post to it.
#[derive(Clone)]
pub(super) struct ReceiverUrl {
    client: Client,
    pub(super) url: Url,
}

/// Parses a receiver's URL. The errors do not include it, because it may contain a password.
///
/// A `/`, `?` or `#` in a password ends the host early. The user or a part of the password would
/// then be looked up as a host, and get the rest. But paths can have an `@` too, as at Teams.
pub(crate) fn parse_url(text: &str) -> Result<Url> {
    const ENCODE: &str = "percent-encode special characters in the password, such as %2F for /";

    let url = match Url::parse(text) {
        Ok(url) => url,
        Err(_) if text.contains('@') => bail!("does not contain a URL; {ENCODE}"),
        Err(error) => return Err(error).context("does not contain a URL"),
    };

    let rest = [Some(url.path()), url.query(), url.fragment()];
    let is_bare_name = url.domain().is_some_and(|name| !name.contains('.') && name != "localhost");
    let may_have_login =
        url.password().is_some() || is_bare_name || url.scheme().starts_with("smtp");
    if may_have_login && rest.into_iter().flatten().any(|part| part.contains('@')) {
        bail!("has an @ after the host; {ENCODE}");
    }
    Ok(url)
}

impl ReceiverUrl {
    /// Reads a URL: `https`, or `http` on this machine.
    pub(super) fn parse(text: &str) -> Result<Self> {
        let url = parse_url(text)?;
        if !is_secure_url(&url) {
            bail!("must contain an https URL, or the messages could be read in transit");
        }
        Ok(Self { client: http_client::new(&url).context("cannot set up TLS")?, url })
    }

    /// Builds a request with a JSON body.
    pub(super) fn post(&self, json: Vec<u8>) -> RequestBuilder {
        self.client
            .post(self.url.clone())
            .timeout(SEND_TIMEOUT)
            .header(header::CONTENT_TYPE, "application/json")
            .body(json)
    }

    /// Builds a request without a body. `suffix` is appended to the URL's path.
    pub(super) fn put(&self, suffix: &str) -> RequestBuilder {
        let mut url = self.url.clone();
        url.set_path(&format!("{}{suffix}", self.url.path()));
        self.client.put(url).timeout(SEND_TIMEOUT)
    }
}

impl fmt::Debug for ReceiverUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Address")
    }
}

/// Sends a request, and [checks](check) its response.
pub(super) async fn send(request: RequestBuilder) -> Result<(), SendError> {
    let response = response_to(request).await?;
    let result = check(&response);
    // Only the status counts. A slow or broken body just closes the connection.
    let _ = timeout(DISCARD_TIMEOUT, discard_body(response)).await;
    result
}

/// Reads a small body to its end, because only then can the connection be reused.
async fn discard_body(mut response: Response) {
    let mut bytes = 0;
    while bytes <= MAX_DISCARDED_BYTES
        && let Ok(Some(chunk)) = response.chunk().await
    {
        bytes += chunk.len();
    }
}

pub(super) async fn response_to(request: RequestBuilder) -> Result<Response, SendError> {
    request.send().await.map_err(|error| SendError::retryable(describe(error.without_url())))
}

/// Any status other than 2xx is a failure. That includes redirects, because only the configured URL
/// may be contacted.
pub(super) fn check(response: &Response) -> Result<(), SendError> {
    let status = response.status();
    // The body is omitted, because it can contain the URL.
    let why = format!("the receiver returned {status}");
    match status {
        _ if status.is_success() => return Ok(()),
        StatusCode::GONE => return Err(SendError::Gone),
        StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE => {
            return Err(SendError::Refused(why));
        }
        // A firewall or a filter may object to one requester's text.
        StatusCode::FORBIDDEN | StatusCode::UNPROCESSABLE_ENTITY
            if !response.headers().contains_key(header::RETRY_AFTER) =>
        {
            return Err(SendError::Refused(why));
        }
        _ => {}
    }
    let delay = response.headers().get(header::RETRY_AFTER).and_then(|value| value.to_str().ok());
    let delay = delay.and_then(|value| retry_after(value, Timestamp::now()));
    Err(match (status, delay) {
        (StatusCode::UNAUTHORIZED, None) => SendError::Unauthorized(why),
        // ntfy sends no `Retry-After`.
        (StatusCode::TOO_MANY_REQUESTS, None) => SendError::busy(why),
        _ => SendError::Retryable { why, delay },
    })
}

/// An error with its causes, which say more than "error sending request".
fn describe(error: reqwest::Error) -> String {
    format!("{:#}", anyhow::Error::from(error))
}

/// `Retry-After`: seconds, or a date (RFC 9110, section 10.2.3).
fn retry_after(value: &str, now: Timestamp) -> Option<Duration> {
    if let Ok(seconds) = value.trim().parse() {
        return Some(Duration::from_secs(seconds));
    }
    let then = jiff::fmt::rfc2822::parse(value).ok()?.timestamp();
    then.duration_since(now).try_into().ok()
}

/// The backoff across consecutive failures.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backoff {
    pub(super) failures: usize,
    /// The failures that the receiver has not put down to a rate limit or to our login.
    pub(super) unexplained_failures: usize,
}

impl Backoff {
    /// The delay after another failure. It has jitter, so that endpoints that fail together do not
    /// retry together.
    pub(super) fn next_delay(&mut self, failure: &SendError, first_retry: Duration) -> Duration {
        // The limits are halved because jitter adds up to 100% after they are applied.
        let delays = ExponentialBuilder::new()
            .with_min_delay(first_retry / 2)
            .with_max_delay(MAX_RETRY_DELAY / 2)
            .with_jitter()
            .without_max_times();
        let usual = delays.build().nth(self.failures).unwrap_or(MAX_RETRY_DELAY);
        self.failures += 1;
        if matches!(failure, SendError::Refused(_) | SendError::Retryable { delay: None, .. }) {
            self.unexplained_failures += 1;
        }

        let asked = match failure {
            // Pause until another server takes over or an operator requests a replay.
            SendError::Gone => return Duration::MAX,
            SendError::Refused(_) | SendError::Unauthorized(_) => Duration::ZERO,
            SendError::Retryable { delay, .. } => delay.unwrap_or_default().min(MAX_RETRY_WAIT),
        };
        usual.max(asked)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };

    use tokio::{
        io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
        net::{TcpListener, TcpStream},
    };

    use super::*;

    const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);

    /// Sends requests to a receiver that answers each with 200 and `rest`, which begins with a
    /// header. All must succeed. Returns the number of connections.
    async fn connections_for(requests: usize, rest: &str) -> usize {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let response = format!("HTTP/1.1 200 OK\r\n{rest}");
        let connections = Arc::new(AtomicUsize::new(0));
        let accepted = connections.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                accepted.fetch_add(1, Ordering::SeqCst);
                tokio::spawn(answer_all(stream, response.clone()));
            }
        });

        let receiver = ReceiverUrl::parse(&url).unwrap();
        for _ in 0..requests {
            assert_eq!(send(receiver.put("")).await, Ok(()));
        }
        connections.load(Ordering::SeqCst)
    }

    async fn answer_all(mut stream: TcpStream, response: String) -> std::io::Result<()> {
        let (reader, mut writer) = stream.split();
        let mut lines = BufReader::new(reader).lines();
        while let Some(line) = lines.next_line().await? {
            if line.is_empty() {
                writer.write_all(response.as_bytes()).await?;
            }
        }
        Ok(())
    }

    #[tokio::test]
    async fn connection_is_reused_after_a_small_body() {
        let chunks = "1\r\nx\r\n".repeat(5);
        let rest = format!("transfer-encoding: chunked\r\n\r\n{chunks}0\r\n\r\n");
        // A request can start before the previous connection is back in the pool.
        let connections = connections_for(40, &rest).await;
        assert!(connections <= 10, "{connections}");
    }

    #[tokio::test]
    async fn large_stalled_or_invalid_body_closes_the_connection_but_is_a_success() {
        let large = "x".repeat(64 * MAX_DISCARDED_BYTES);
        for rest in [
            format!("content-length: {}\r\n\r\n{large}", large.len()),
            "content-length: 2\r\n\r\nx".to_owned(),
            "transfer-encoding: chunked\r\n\r\ninvalid\r\n".to_owned(),
        ] {
            assert_eq!(connections_for(2, &rest).await, 2, "{rest:.40}");
        }
    }

    #[test]
    fn receiver_url_must_be_secure_and_is_never_printed() {
        for good in ["https://hooks.example.com/s3cret", "http://127.0.0.1:80/s3cret"] {
            let address = ReceiverUrl::parse(good).expect(good);
            assert!(!format!("{address:?}").contains("s3cret"));
        }
        for bad in ["http://hooks.example.com/s3cret", "ftp://127.0.0.1/s3cret", "s3cret", ""] {
            let why = format!("{:#}", ReceiverUrl::parse(bad).expect_err(bad));
            assert!(!why.contains("s3cret"), "{why}");
        }
    }

    #[test]
    fn temporary_error_is_blamed_on_the_content_only_if_it_persists() {
        let mut backoff = Backoff::default();
        let failure = SendError::retryable("500");
        for _ in 0..FAILURES_UNTIL_FALLBACK {
            assert!(!failure.may_be_due_to_content(backoff.unexplained_failures, Duration::ZERO));
            backoff.next_delay(&failure, MIN_RETRY_DELAY);
        }
        assert!(failure.may_be_due_to_content(backoff.unexplained_failures, Duration::ZERO));
        assert!(!failure.may_be_due_to_content(backoff.unexplained_failures, SEND_TIMEOUT));
        let limited = SendError::Retryable { why: "429".to_owned(), delay: Some(MIN_RETRY_DELAY) };
        assert!(!limited.may_be_due_to_content(backoff.unexplained_failures, Duration::ZERO));
    }

    #[test]
    fn backoff_grows_and_respects_retry_after() {
        let mut backoff = Backoff::default();
        let retryable = SendError::retryable("no");
        let delays: Vec<Duration> =
            (0..40).map(|_| backoff.next_delay(&retryable, MIN_RETRY_DELAY)).collect();
        assert!(delays[0] <= MIN_RETRY_DELAY && delays[0] >= MIN_RETRY_DELAY / 2);
        assert!(delays[5] >= 16 * MIN_RETRY_DELAY && delays[5] <= 32 * MIN_RETRY_DELAY);
        assert!(delays[39] >= MAX_RETRY_DELAY / 2 && delays[39] <= MAX_RETRY_DELAY);

        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let asked = |value| retry_after(value, now).map(|delay| delay.as_secs());
        assert_eq!(asked("120"), Some(120));
        assert_eq!(asked("Thu, 01 Jan 2026 00:01:00 GMT"), Some(60));
        assert_eq!(asked("Wed, 31 Dec 2025 00:00:00 GMT"), None, "it is over");
        assert_eq!(asked("soon"), None);
        let asks = SendError::Retryable {
            why: String::new(),
            delay: asked("120").map(Duration::from_secs),
        };
        assert_eq!(Backoff::default().next_delay(&asks, MIN_RETRY_DELAY), Duration::from_secs(120));
        let for_ever = SendError::Retryable { why: String::new(), delay: Some(Duration::MAX) };
        assert_eq!(Backoff::default().next_delay(&for_ever, MIN_RETRY_DELAY), MAX_RETRY_WAIT);
    }
}
