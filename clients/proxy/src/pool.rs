//! HTTP/2 connections to the backend. hyper-util's pool cannot send another `:authority` than the
//! address that it connects to, and it puts all streams on one connection, where a few long ones
//! block the rest.

use std::{
    fmt,
    future::poll_fn,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use anyhow::{Context as _, Error, Result, ensure};
use http::{Request, Response, Uri, uri::Scheme};
use hyper::{
    body::Incoming,
    client::conn::http2::{Builder, SendRequest},
    rt::{Read, ReadBufCursor, Write},
};
use hyper_rustls::HttpsConnector;
use hyper_util::{
    client::legacy::connect::{Connection as _, HttpConnector},
    rt::TokioExecutor,
};
use parking_lot::Mutex;
use tokio::time::timeout;
use tonic::codegen::Service;

use super::{
    body::RequestBody,
    limits::{CONNECT_TIMEOUT, MAX_BUFFER_BYTES, MAX_HEADER_BYTES, STREAM_WINDOW_BYTES},
};

/// Servers should allow at least this many on a connection (RFC 9113, section 6.5.2).
const MAX_STREAMS: usize = 100;

/// A connection. Each of its open streams holds a clone.
pub(super) type Lease = Arc<SendRequest<RequestBody>>;

/// Whether a request may use a connection that an earlier one has left open.
#[derive(Clone, Copy)]
pub(super) enum Connection {
    Pooled,
    /// An approval must not be lost on a connection that the backend is about to close.
    New,
}

/// The context of an error that occurred before any of the request was sent.
#[derive(Debug)]
pub(super) struct NotConnected;

impl fmt::Display for NotConnected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("cannot connect with HTTP/2")
    }
}

pub(super) struct Pool {
    address: Uri,
    connector: HttpsConnector<HttpConnector>,
    open: Mutex<Vec<Lease>>,
    /// Requests that arrive together share one new connection.
    connecting: tokio::sync::Mutex<()>,
}

impl Pool {
    /// `connector` offers only `h2` in a TLS handshake.
    pub(super) fn new(address: Uri, connector: HttpsConnector<HttpConnector>) -> Self {
        Self { address, connector, open: Mutex::default(), connecting: tokio::sync::Mutex::new(()) }
    }

    /// Sends a request at most once. The lease must be kept until the response ends.
    pub(super) async fn send(
        &self,
        mut request: Request<RequestBody>,
        connection: Connection,
    ) -> Result<(Response<Incoming>, Lease)> {
        let mut pooled = match connection {
            Connection::Pooled => self.with_room(),
            Connection::New => None,
        };
        loop {
            let is_reused = pooled.is_some();
            let lease = match pooled.take() {
                Some(lease) => lease,
                // Boxed, so that other requests need no memory for a handshake.
                None => Box::pin(self.lease(connection)).await.context(NotConnected)?,
            };
            let mut sender = SendRequest::clone(&lease);
            let mut error = match sender.try_send_request(request).await {
                Ok(response) => return Ok((response, lease)),
                Err(error) => error,
            };
            // hyper returns a request that it has not begun, as after the backend's GOAWAY.
            request = match error.take_message() {
                Some(request) if is_reused => request,
                Some(_) => return Err(Error::new(error.into_error()).context(NotConnected)),
                None => return Err(error.into_error().into()),
            };
            // A backend that shuts down ends all its connections, and hyper notices each only now.
            pooled = self.with_room();
        }
    }

    fn with_room(&self) -> Option<Lease> {
        let mut open = self.open.lock();
        open.retain(|sender| !sender.is_closed());
        open.iter().find(|sender| Arc::strong_count(sender) <= MAX_STREAMS).cloned()
    }

    async fn lease(&self, connection: Connection) -> Result<Lease> {
        let lease = match connection {
            Connection::Pooled => timeout(CONNECT_TIMEOUT, self.grow()).await,
            Connection::New => timeout(CONNECT_TIMEOUT, self.connect()).await,
        };
        lease?
    }

    async fn grow(&self) -> Result<Lease> {
        let _connecting = self.connecting.lock().await;
        if let Some(lease) = self.with_room() {
            return Ok(lease);
        }
        let lease = self.connect().await?;
        self.open.lock().push(lease.clone());
        Ok(lease)
    }

    async fn connect(&self) -> Result<Lease> {
        let mut connector = self.connector.clone();
        poll_fn(|cx| connector.poll_ready(cx)).await.map_err(Error::from_boxed)?;
        let stream = connector.call(self.address.clone()).await.map_err(Error::from_boxed)?;
        let is_tls = self.address.scheme() == Some(&Scheme::HTTPS);
        ensure!(!is_tls || stream.connected().is_negotiated_h2(), "it does not offer h2 in ALPN");
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            // No request is sent before the backend's SETTINGS. An HTTP/1.1 backend could
            // otherwise skip the frames' headers, and read a body as a request.
            .initial_max_send_streams(0_usize)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            // Streams whose clients do not read must not block the others.
            .initial_connection_window_size(STREAM_WINDOW_BYTES * MAX_STREAMS as u32)
            .max_header_list_size(MAX_HEADER_BYTES as u32)
            .max_send_buf_size(MAX_BUFFER_BYTES);
        let stream = Coalescing { stream, has_yielded: false };
        let (sender, driver) = builder.handshake::<_, RequestBody>(stream).await?;
        tokio::spawn(driver);
        Ok(Arc::new(sender))
    }
}

/// Yields once before it writes. hyper queues a request's body in another task than its headers,
/// so each would otherwise need its own system call and packet.
struct Coalescing<T> {
    stream: T,
    has_yielded: bool,
}

impl<T: Read + Unpin> Read for Coalescing<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<T: Write + Unpin> Write for Coalescing<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if !self.has_yielded {
            self.has_yielded = true;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.has_yielded = false;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
