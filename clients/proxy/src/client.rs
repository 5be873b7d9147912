//! A client's connection, shared by hyper and the requests in progress.
//!
//! With HTTP/1.1, hyper stops reading after the first byte of another request. So it misses a
//! disconnect after a stray line break or a pipelined request, and the handler must check for one.
//! With HTTP/2, hyper always reads, and drops a request whose stream is reset.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use approval_runtime::{connections::BusyGuard, listener::ClientConnection};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit},
};

/// A client that sends more behind an unanswered request counts as disconnected.
const MAX_DISCARDED_BYTES: usize = 512 * 1024;

/// The HTTP/2 streams that a client may have open.
pub(super) const MAX_STREAMS_PER_CONNECTION: u32 = 128;

/// The maximum number of requests in progress on one connection. A check outlives a stream that is
/// reset, so HTTP/2's own limit does not bound them.
const MAX_REQUESTS_PER_CONNECTION: usize = 2 * MAX_STREAMS_PER_CONNECTION as usize;

/// The requests of all HTTP/2 connections together.
static HTTP2_REQUESTS: Semaphore = Semaphore::const_new(4096);

/// Cheap to clone. The connection keeps its slot until all clones are dropped.
#[derive(Clone)]
pub(super) struct Client {
    shared: Arc<Mutex<Shared>>,
    /// The room for further requests. `None` for HTTP/1.1, which has one at a time.
    requests: Option<Arc<Semaphore>>,
    permits: Option<Permits>,
    /// The room for a connection to the backend.
    pub(super) reservation: Option<Arc<OwnedSemaphorePermit>>,
}

/// An HTTP/2 request's share of both limits.
type Permits = Arc<(OwnedSemaphorePermit, SemaphorePermit<'static>)>;

/// Counts a request as in progress.
pub(super) struct Busy {
    _connection: BusyGuard,
    _permits: Option<Permits>,
    _reservation: Option<Arc<OwnedSemaphorePermit>>,
}

struct Shared {
    connection: ClientConnection,
    discarded_bytes: usize,
}

impl Client {
    pub(super) fn new(connection: ClientConnection) -> Self {
        let requests =
            connection.is_http2().then(|| Arc::new(Semaphore::new(MAX_REQUESTS_PER_CONNECTION)));
        let shared = Arc::new(Mutex::new(Shared { connection, discarded_bytes: 0 }));
        Self { shared, requests, permits: None, reservation: None }
    }

    pub(super) fn is_http2(&self) -> bool {
        self.requests.is_some()
    }

    /// A clone that counts as one request until its own clones are dropped. `None`: there is no
    /// room for another request.
    pub(super) fn admit(&self) -> Option<Self> {
        let Some(requests) = self.requests.clone() else { return Some(self.clone()) };
        let permits = (requests.try_acquire_owned().ok()?, HTTP2_REQUESTS.try_acquire().ok()?);
        Some(Self { permits: Some(Arc::new(permits)), ..self.clone() })
    }

    /// Keeps the connection from being closed to make room for another one.
    pub(super) fn busy(&self) -> Busy {
        let connection = self.shared.lock().connection.peer().connection.busy();
        Busy {
            _connection: connection,
            _permits: self.permits.clone(),
            _reservation: self.reservation.clone(),
        }
    }

    /// Waits for a disconnect, and discards whatever the client sends until then. So the request's
    /// body must be complete. Call it in the connection's task: a socket wakes only one reader.
    pub(super) async fn disconnected(&self) {
        poll_fn(|cx| self.poll_disconnected(cx)).await;
    }

    /// Like [`Self::disconnected`], without waiting, and from any task.
    pub(super) fn has_disconnected(&self) -> bool {
        self.poll_disconnected(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    /// If so, the response must close the connection. The client then sends its pipelined requests
    /// again (RFC 9112, section 9.3.2).
    pub(super) fn has_lost_input(&self) -> bool {
        self.shared.lock().discarded_bytes > 0
    }

    fn poll_disconnected(&self, cx: &mut Context<'_>) -> Poll<()> {
        if self.is_http2() {
            return Poll::Pending;
        }
        let mut shared = self.shared.lock();
        let mut bytes = [0; 16 * 1024];
        while shared.discarded_bytes <= MAX_DISCARDED_BYTES {
            let mut buffer = ReadBuf::new(&mut bytes);
            let read = ready!(Pin::new(&mut shared.connection).poll_read(cx, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                break;
            }
            shared.discarded_bytes += buffer.filled().len();
        }
        Poll::Ready(())
    }
}

impl AsyncRead for Client {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.shared.lock().connection).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Client {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.shared.lock().connection).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.shared.lock().connection).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.shared.lock().connection).poll_shutdown(cx)
    }
}
