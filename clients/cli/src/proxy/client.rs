//! A client's connection, shared by hyper and the request in progress.
//!
//! hyper stops reading as soon as it has one byte of a further request, so it misses a disconnect
//! that follows a stray line break or a pipelined request. The request has to look for itself.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker, ready},
};

use approval_runtime::{connections::BusyGuard, listener::ClientConnection};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A client that sends more behind an unanswered request counts as disconnected.
const MAX_DISCARDED_BYTES: usize = 512 * 1024;

/// Cheap to clone. The connection keeps its slot until all clones are dropped.
#[derive(Clone)]
pub(super) struct Client(Arc<Mutex<Shared>>);

struct Shared {
    connection: ClientConnection,
    discarded_bytes: usize,
}

impl Client {
    pub(super) fn new(connection: ClientConnection) -> Self {
        Self(Arc::new(Mutex::new(Shared { connection, discarded_bytes: 0 })))
    }

    /// Keeps the connection from being closed to make room for another one.
    pub(super) fn busy(&self) -> BusyGuard {
        self.shared().connection.peer().connection.busy()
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
        self.shared().discarded_bytes > 0
    }

    fn poll_disconnected(&self, cx: &mut Context<'_>) -> Poll<()> {
        let (mut shared, mut bytes) = (self.shared(), [0; 16 * 1024]);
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

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AsyncRead for Client {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.shared().connection).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Client {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.shared().connection).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.shared().connection).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.shared().connection).poll_shutdown(cx)
    }
}
