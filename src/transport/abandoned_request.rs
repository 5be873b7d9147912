//! Reads the rest of an HTTP/2 request that its call has abandoned, as a refused call does.
//!
//! h2 0.4.21 charges each small DATA frame to a budget of the connection, and refunds it when the
//! frame is read. A frame that arrives after its request was dropped is never refunded, so about a
//! thousand refused calls would close the connection. Behind a load balancer, they need only one
//! client with an expired token, and everybody else's calls would fail.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use approval_runtime::connections::ConnectionHandle;
use http_body::{Body, Frame, SizeHint};
use hyper::body::{Bytes, Incoming};
use tokio::{runtime::Handle, sync::Semaphore, time::timeout};

use super::bodies;

/// A request follows its headers at once. After this time, its stream is reset.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// Bounds the tasks that a flood of refused calls can start.
static DISCARDS: Semaphore = Semaphore::const_new(4096);

/// A request's body that is read to its end even if it is dropped earlier.
pub(super) struct DiscardOnDrop {
    /// `None` once it has ended.
    body: Option<Incoming>,
    connection: Arc<ConnectionHandle>,
}

impl DiscardOnDrop {
    pub(super) fn new(body: Incoming, connection: Arc<ConnectionHandle>) -> Self {
        Self { body: Some(body), connection }
    }
}

impl Body for DiscardOnDrop {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        if !matches!(frame, Some(Ok(_))) {
            self.body = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or(SizeHint::with_exact(0), Incoming::size_hint)
    }
}

impl Drop for DiscardOnDrop {
    fn drop(&mut self) {
        // A connection without an authenticated call has nobody to protect.
        if let Some(body) = self.body.take()
            && !body.is_end_stream()
            && self.connection.is_authenticated()
            && let Ok(permit) = DISCARDS.try_acquire()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move {
                let _gave_up = timeout(DISCARD_TIMEOUT, bodies::discard(body)).await;
                drop(permit);
            });
        }
    }
}
