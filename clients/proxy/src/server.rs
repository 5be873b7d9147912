//! Client connections: HTTP/1.1 or HTTP/2, with or without TLS. The authority's own listener
//! accepts them, times out silent ones, and closes an idle one when a new one needs its slot.

use std::{
    convert::Infallible,
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use approval_runtime::listener::{Listener, Tls};
use http::{HeaderValue, Request, Response, header::CONNECTION};
use http_body::{Body, Frame, SizeHint};
use hyper::{
    body::Incoming,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tonic::codegen::Bytes;

use super::{
    client::{Busy, Client, MAX_STREAMS_PER_CONNECTION},
    gateway::{Gateway, ReplyBody},
    limits::{MAX_BUFFER_BYTES, MAX_HEADER_BYTES, STREAM_WINDOW_BYTES},
    stall::{StreamExecutor, set_waiting_for_client},
};

/// The time limit for a request's headers, which is also the idle timeout. It is longer than the 60
/// s of common load balancers, so that they close an idle connection first.
const HEADER_TIMEOUT: Duration = Duration::from_secs(75);

/// How long a client may refuse to read.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// An HTTP/2 stream may be silent for hours, so only a ping finds a client that has vanished.
const PING_INTERVAL: Duration = Duration::from_secs(60);

/// Accepts connections until it is dropped. Accepted connections stay open.
pub(super) async fn accept(
    socket: TcpListener,
    tls: Option<Tls>,
    max_connections: usize,
    gateway: &Arc<Gateway>,
) {
    let mut listener = Listener::new(socket, tls, max_connections, WRITE_TIMEOUT);
    loop {
        let client = Client::new(listener.next().await);
        if client.is_http2() {
            gateway.tasks.spawn(serve_http2(client, gateway.clone()))
        } else {
            gateway.tasks.spawn(serve_http1(client, gateway.clone()))
        };
    }
}

async fn serve_http1(client: Client, gateway: Arc<Gateway>) {
    let draining = gateway.draining.clone();
    let closing = gateway.closing.clone();
    let stream = TokioIo::new(client.clone());
    let service = service_fn(move |request| respond(request, client.clone(), gateway.clone()));
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_header_size(MAX_HEADER_BYTES)
        .max_buf_size(MAX_BUFFER_BYTES)
        .serve_connection(stream, service)
        .with_upgrades();
    let mut connection = pin!(connection);
    // hyper has answered a malformed request, and a client that disconnects is not an error.
    if draining.run_until_cancelled(connection.as_mut()).await.is_none() {
        connection.as_mut().graceful_shutdown();
        closing.run_until_cancelled(connection).await;
    }
}

/// Serves one HTTP/2 connection. It does not offer WebSockets (RFC 8441), so clients open them with
/// HTTP/1.1.
async fn serve_http2(client: Client, gateway: Arc<Gateway>) {
    let draining = gateway.draining.clone();
    let closing = gateway.closing.clone();
    let stream = TokioIo::new(client.clone());
    let service = service_fn(move |request| respond(request, client.clone(), gateway.clone()));
    let connection = http2::Builder::new(StreamExecutor { timeout: WRITE_TIMEOUT })
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .auto_date_header(false)
        .max_concurrent_streams(MAX_STREAMS_PER_CONNECTION)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        // Streams that the backend does not read must not block the others.
        .initial_connection_window_size(STREAM_WINDOW_BYTES * MAX_STREAMS_PER_CONNECTION)
        .max_header_list_size(MAX_HEADER_BYTES as u32)
        .max_send_buf_size(MAX_BUFFER_BYTES)
        .serve_connection(stream, service);
    let mut connection = pin!(connection);
    if draining.run_until_cancelled(connection.as_mut()).await.is_none() {
        connection.as_mut().graceful_shutdown();
        closing.run_until_cancelled(connection).await;
    }
}

async fn respond(
    request: Request<Incoming>,
    client: Client,
    gateway: Arc<Gateway>,
) -> Result<Response<BusyBody>, Infallible> {
    let (mut response, busy) = gateway.respond(request, &client).await;
    if client.has_lost_input() {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    set_waiting_for_client(true);
    Ok(response.map(|body| BusyBody { body, _busy: busy }))
}

/// A response body that keeps its connection busy until it ends.
struct BusyBody {
    body: ReplyBody,
    _busy: Option<Busy>,
}

impl Body for BusyBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        set_waiting_for_client(frame.is_ready());
        frame.map_err(io::Error::other)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
