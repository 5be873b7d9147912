//! Serves HTTP on each connection, with its limits.

use std::{
    convert::Infallible,
    future::poll_fn,
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use approval_runtime::{
    certificate::Certificate,
    listener::{ClientConnection, Listener},
};
use futures_util::{FutureExt, future::OptionFuture};
use hyper::{
    body::Incoming,
    rt::Executor,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{
    body::Body,
    codegen::{Service, http},
};
use tower::ServiceExt;

use super::{abandoned_request::DiscardOnDrop, limits::CallLimits, memory::Burst, write_timeout};

/// The largest headers, in bytes. Most of it is for a JWT.
const MAX_HEADER_BYTES: u32 = 16 * 1024;

/// The HTTP/1.1 timeout for a request's headers, measured from the previous response.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(75);

/// The maximum number of streams on one connection. Clients queue further calls, and load balancers
/// open another connection.
const MAX_STREAMS: u32 = 1024;

/// The HTTP/2 flow control window of a stream, in bytes. This is the default of RFC 9113,
/// section 6.9.2.
const STREAM_WINDOW_BYTES: u32 = 65_535;

/// The HTTP/2 flow control window of a connection. The transport reserves half of it for the cost
/// of small frames, at 256 bytes each. The rest has room for a small request on every stream.
const CONNECTION_WINDOW_BYTES: u32 = 512 * MAX_STREAMS;

/// Streams that a client may open and reset before the server has seen them. Beyond that, the
/// connection is closed (CVE-2023-44487). A load balancer must be able to cancel all its calls at
/// once.
const MAX_CLIENT_RESETS: usize = MAX_STREAMS as usize;

/// Streams that the server may reset because of protocol errors before it closes the connection
/// (CVE-2025-8671). h2 also counts the streams that it refuses beyond [`MAX_STREAMS`]. A load
/// balancer writes its own frames, so its clients cannot cause either.
const MAX_ERROR_RESETS: usize = 256;

/// Serves connections until `draining` is cancelled, and then finishes the calls in progress. It
/// pings clients that have sent nothing for `ping_interval`.
pub(crate) async fn serve<S>(
    mut listener: Listener,
    call_limits: &CallLimits,
    service: S,
    ping_interval: Duration,
    draining: &CancellationToken,
) where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    S::Future: Send,
{
    let mut builder = http2::Builder::new(CallExecutor);
    builder
        .timer(TokioTimer::new())
        .max_header_list_size(MAX_HEADER_BYTES)
        .max_concurrent_streams(MAX_STREAMS)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_pending_accept_reset_streams(MAX_CLIENT_RESETS)
        .max_local_error_reset_streams(MAX_ERROR_RESETS)
        .keep_alive_interval(ping_interval)
        .keep_alive_timeout(ping_interval * 2 / 3);
    let connections = TaskTracker::new();
    while let Some(connection) = draining.run_until_cancelled(listener.next()).await {
        let burst = call_limits.burst(&connection.peer().connection);
        let draining = draining.clone();
        let serving = serve_one(builder.clone(), connection, burst, service.clone(), draining);
        connections.spawn(serving);
    }
    // New clients must use another server.
    drop(listener);
    connections.close();
    connections.wait().await;
}

async fn serve_one<S>(
    builder: http2::Builder<CallExecutor>,
    mut connection: ClientConnection,
    burst: Burst,
    service: S,
    draining: CancellationToken,
) where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    S::Future: Send,
{
    let peer = connection.peer().clone();
    let started_calls = connection.started_calls();
    let counter = started_calls.clone();
    let is_http2 = connection.is_http2();
    let service = service_fn(move |request: http::Request<Incoming>| {
        counter.fetch_add(1, Ordering::Relaxed);
        let mut request = request.map(|body| {
            if is_http2 {
                Body::new(DiscardOnDrop::new(body, peer.connection.clone()))
            } else {
                Body::new(body)
            }
        });
        request.extensions_mut().insert(peer.clone());
        service.clone().oneshot(request)
    });

    let certificate = connection.peer().certificate.clone();
    let going_away = connection.peer().connection.going_away().clone();
    let stopping = async {
        tokio::select! {
            () = draining.cancelled() => {}
            () = going_away.cancelled() => {}
            // Only a new handshake can present the renewed certificate.
            Some(()) = OptionFuture::from(certificate.as_deref().map(Certificate::expired)) => {}
        }
    };

    let ended = if is_http2 {
        let serving = builder.serve_connection(TokioIo::new(connection), service);
        run(serving, http2::Connection::graceful_shutdown, stopping, burst, started_calls).await
    } else {
        let mut builder = http1::Builder::new();
        builder
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_READ_TIMEOUT)
            .max_buf_size(MAX_HEADER_BYTES as usize)
            // Otherwise it copies responses, and they are no longer counted.
            .writev(true);
        // hyper only borrows the socket. Otherwise it closes the socket before it cancels the call,
        // and the call can consume an approval in between.
        let serving = builder.serve_connection(TokioIo::new(&mut connection), service);
        run(serving, http1::Connection::graceful_shutdown, stopping, burst, started_calls).await
    };

    if let Err(error) = ended {
        tracing::debug!(%error, "a connection ended early");
    }
}

/// Runs a connection until it closes. Once `stopping` is ready, it accepts no new calls.
async fn run<C: Future<Output = hyper::Result<()>>>(
    connection: C,
    graceful_shutdown: fn(Pin<&mut C>),
    stopping: impl Future<Output = ()>,
    mut burst: Burst,
    started_calls: Arc<AtomicUsize>,
) -> hyper::Result<()> {
    let mut serving = Box::pin(connection);
    let mut stopping = pin!(stopping);
    let mut is_stopping = false;
    poll_fn(|cx| {
        if !is_stopping && stopping.as_mut().poll(cx).is_ready() {
            is_stopping = true;
            graceful_shutdown(serving.as_mut());
        }
        // The responses of calls that have just begun are written in the next round. Tokio's
        // cooperative budget for reads ends the loop.
        loop {
            let ended = serving.as_mut().poll(cx);
            let arrived = started_calls.swap(0, Ordering::Relaxed);
            burst.record(arrived);
            if arrived == 0 || ended.is_ready() {
                return ended;
            }
        }
    })
    .await
}

/// Starts each call in the task of its connection, and spawns a separate task for it once it has to
/// wait.
///
/// Calls that need no database complete immediately, without another thread that competes for the
/// connection's lock. And a client without a credential cannot send calls faster than they are
/// refused, because its connection reads nothing meanwhile.
#[derive(Clone)]
struct CallExecutor;

impl<F> Executor<F> for CallExecutor
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, call: F) {
        let mut call = Box::pin(write_timeout::abortable(call).map(drop));
        // A panic aborts this call, but no others on the connection.
        let finished = AssertUnwindSafe(call.as_mut()).catch_unwind().now_or_never();
        if finished.is_none() {
            tokio::spawn(call);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{ErrorKind, Read, Write},
        net::{Shutdown, TcpStream},
    };

    use tokio::{net::TcpListener, sync::mpsc};

    use super::*;
    use crate::transport::limits::tests::call_limits;

    /// Reports whether the client's connection is still open when a call is dropped.
    struct Probe(Arc<TcpStream>, mpsc::UnboundedSender<bool>);

    impl Drop for Probe {
        fn drop(&mut self) {
            let read = self.0.as_ref().read(&mut [0]);
            self.1.send(read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)).unwrap();
        }
    }

    #[tokio::test]
    async fn http1_call_is_cancelled_before_its_connection_closes() {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(socket.local_addr().unwrap()).unwrap();
        client.write_all(b"POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 0\r\n\r\n").unwrap();
        client.set_nonblocking(true).unwrap();
        let client = Arc::new(client);

        let (sender, mut was_open) = mpsc::unbounded_channel();
        let service = tower::service_fn(move |_| {
            client.shutdown(Shutdown::Write).unwrap();
            let probe = Probe(client.clone(), sender.clone());
            std::future::pending().inspect(move |_| drop(probe))
        });

        let minute = Duration::from_secs(60);
        let limits = call_limits();
        let draining = CancellationToken::new();
        let listener = Listener::new(socket, None, 1, minute);

        tokio::select! {
            () = serve(listener, &limits, service, minute, &draining) => unreachable!(),
            was_open = was_open.recv() => assert_eq!(was_open, Some(true)),
        }
    }

    #[tokio::test]
    async fn call_starts_inline_and_its_panic_is_isolated() {
        // Panics without a message, which would clutter the log.
        CallExecutor.execute(async { std::panic::resume_unwind(Box::new(())) });
        let (sender, mut steps) = mpsc::unbounded_channel();
        CallExecutor.execute(async move {
            sender.send("begun").unwrap();
            tokio::task::yield_now().await;
            sender.send("ended").unwrap();
        });
        assert_eq!(steps.try_recv(), Ok("begun"));
        assert_eq!(steps.recv().await, Some("ended"));
    }
}
