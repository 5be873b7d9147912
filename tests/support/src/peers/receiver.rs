//! A program that receives notifications, and that can refuse them or die.

use std::{
    collections::VecDeque,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use axum::{
    Router,
    body::Bytes,
    extract::State,
    http::{HeaderMap, StatusCode, Uri, header},
};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::{
    net::TcpListener,
    runtime::{Builder, Runtime},
    sync::mpsc,
};

use crate::poll::Wait;

/// A request that was received.
#[derive(Clone, Debug)]
pub struct Received {
    pub path: String,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// The response.
    pub status: StatusCode,
    pub time: Instant,
}

impl Received {
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }
}

/// The response to the next requests: a status, and `Retry-After` or `Location`.
pub type Answer = (StatusCode, Option<(header::HeaderName, String)>);

#[derive(Clone)]
struct HandlerState {
    received: mpsc::UnboundedSender<Received>,
    answer: Arc<Mutex<Answer>>,
    /// Responses that are given once each, before `answer`.
    first: Arc<Mutex<VecDeque<Answer>>>,
    /// ntfy's `message-size-limit`.
    message_size: Arc<AtomicUsize>,
    /// The status for bodies that contain a string.
    rejection: Arc<Mutex<Option<(&'static str, StatusCode)>>>,
    hangs: Arc<AtomicBool>,
    can_clear: Arc<AtomicBool>,
}

/// A receiver with a runtime of its own, so that it can die in the middle of anything.
pub struct Receiver {
    pub address: SocketAddr,
    desk: HandlerState,
    requests: mpsc::UnboundedReceiver<Received>,
    runtime: Option<Runtime>,
}

impl Receiver {
    pub async fn new() -> Self {
        let (received, requests) = mpsc::unbounded_channel();
        let answer = Arc::new(Mutex::new((StatusCode::OK, None)));
        let message_size = Arc::new(usize::MAX.into());
        let desk = HandlerState {
            can_clear: Arc::default(),
            received,
            answer,
            first: Arc::default(),
            message_size,
            rejection: Arc::default(),
            hangs: Arc::default(),
        };
        let address = crate::port::unused_address();
        let mut receiver = Self { address, desk, requests, runtime: None };
        receiver.start().await;
        receiver
    }

    /// Listens where it did before.
    pub async fn start(&mut self) {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.unwrap();
        let address = self.address;
        let desk = self.desk.clone();
        let (listening, started) = tokio::sync::oneshot::channel();
        runtime.spawn(async move {
            let wait = Wait::until("the port is free");
            let listener = loop {
                match TcpListener::bind(address).await {
                    Ok(listener) => break listener,
                    // The old one is not gone yet.
                    Err(_) => wait.pause().await,
                }
            };
            let _ = listening.send(listener.local_addr().unwrap());
            axum::serve(listener, Router::new().fallback(take).with_state(desk)).await
        });
        self.address = started.await.unwrap();
        self.runtime = Some(runtime);
    }

    /// Dies at once, whatever it is doing. Requests that it has taken are remembered, but some were
    /// not answered.
    pub fn kill(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }

    /// The response from now on.
    pub fn answers(&self, status: StatusCode, header: Option<(header::HeaderName, &str)>) {
        let header = header.map(|(name, value)| (name, value.to_owned()));
        *self.desk.answer.lock() = (status, header);
    }

    /// Queues a response for one request.
    pub fn answers_once(&self, status: StatusCode, (name, value): (header::HeaderName, &str)) {
        let answer = (status, Some((name, value.to_owned())));
        self.desk.first.lock().push_back(answer);
    }

    /// Refuses messages as ntfy does: with 400 if the text is too long for a message, and with 413
    /// if the whole request is twice as long.
    pub fn refuses_messages_of(&self, bytes: usize) {
        self.desk.message_size.store(bytes, Ordering::Release);
    }

    /// From now on, responds with a status if the body contains a string.
    pub fn rejects_text(&self, rejection: Option<(&'static str, StatusCode)>) {
        *self.desk.rejection.lock() = rejection;
    }

    /// Takes the next request, and never responds to it.
    pub fn hangs_once(&self) {
        self.desk.hangs.store(true, Ordering::Release);
    }

    /// From now on, it also receives the requests that clear an ntfy notification.
    pub fn accepts_clearing(&self) {
        self.desk.can_clear.store(true, Ordering::Release);
    }

    pub async fn next(&mut self) -> Received {
        let next = tokio::time::timeout(Duration::from_secs(60), self.requests.recv()).await;
        next.unwrap().expect("the desk is there")
    }

    /// The next request that it has taken with a good response.
    pub async fn next_taken(&mut self) -> Received {
        loop {
            let next = self.next().await;
            if next.status.is_success() {
                return next;
            }
        }
    }

    /// The received requests that the test has not read yet.
    pub fn received(&mut self) -> Vec<Received> {
        std::iter::from_fn(|| self.requests.try_recv().ok()).collect()
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.kill();
    }
}

async fn take(
    State(desk): State<HandlerState>,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> (StatusCode, HeaderMap) {
    // Like an older ntfy.
    if uri.path().ends_with("/clear") && !desk.can_clear.load(Ordering::Acquire) {
        return (StatusCode::NOT_FOUND, HeaderMap::new());
    }
    let first = desk.first.lock().pop_front();
    let (mut status, header) = first.unwrap_or(desk.answer.lock().clone());
    let most = desk.message_size.load(Ordering::Acquire);
    if body.len() >= most.saturating_mul(2) {
        status = StatusCode::PAYLOAD_TOO_LARGE;
    } else if most < usize::MAX {
        let message: Value = serde_json::from_slice(&body).unwrap();
        if message["message"].as_str().is_some_and(|text| text.len() >= most) {
            status = StatusCode::BAD_REQUEST;
        }
    }
    let rejection = *desk.rejection.lock();
    if let Some((text, rejected)) = rejection
        && String::from_utf8_lossy(&body).contains(text)
    {
        status = rejected;
    }
    let hangs = desk.hangs.swap(false, Ordering::AcqRel);
    let _ = desk.received.send(Received {
        path: uri.to_string(),
        headers,
        body,
        status,
        time: Instant::now(),
    });
    if hangs {
        std::future::pending::<()>().await;
    }
    let header = header.map(|(name, value)| (name, value.parse().unwrap()));
    (status, header.into_iter().collect())
}
