//! Client connections: HTTP/1.1, with or without TLS. The authority's own listener accepts them,
//! times out silent ones, and closes an idle one when a new one needs its slot.

use std::{
    convert::Infallible,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use approval_runtime::{
    connections::BusyGuard,
    listener::{Listener, Tls},
};
use http::{HeaderValue, header::CONNECTION};
use http_body::{Body, Frame, SizeHint};
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::ServerConfig;
use tokio::{net::TcpListener, sync::watch};

use super::{client::Client, gateway::Gateway};

/// Also the idle timeout. It is longer than the 60 s of common load balancers, so that they close
/// an idle connection first.
const HEADER_TIMEOUT: Duration = Duration::from_secs(75);

/// How long a client may refuse to read.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// The headers and the buffered body must fit into one check.
const MAX_HEADER_BYTES: usize = 64 * 1024;

/// The limit of each connection's buffers. hyper's default is about 400 KiB.
const MAX_BUFFER_BYTES: usize = 128 * 1024;

/// Accepts connections until it is dropped. Those that it has accepted stay open.
pub(super) async fn accept(
    socket: TcpListener,
    tls: Option<Tls>,
    max_connections: usize,
    gateway: &Arc<Gateway>,
) {
    let tls = tls.map(without_http2);
    let mut listener = Listener::new(socket, tls, max_connections, WRITE_TIMEOUT);
    loop {
        let client = Client::new(listener.next().await);
        gateway.tasks.spawn(serve(client, gateway.clone()));
    }
}

/// Follows the current certificate, but offers only HTTP/1.1.
fn without_http2(mut tls: Tls) -> Tls {
    let convert = |tls: &mut Tls| {
        let mut config = ServerConfig::clone(&tls.borrow_and_update());
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Arc::new(config)
    };
    let (sender, converted) = watch::channel(convert(&mut tls));
    tokio::spawn(async move {
        while tls.changed().await.is_ok() {
            sender.send_replace(convert(&mut tls));
        }
    });
    converted
}

async fn serve(client: Client, gateway: Arc<Gateway>) {
    let (draining, closing) = (gateway.draining.clone(), gateway.closing.clone());
    let stream = TokioIo::new(client.clone());
    let service = service_fn(move |request| {
        let (gateway, client) = (gateway.clone(), client.clone());
        async move {
            let (mut response, busy) = gateway.respond(request, &client).await;
            if client.has_lost_input() {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response.map(|body| BusyBody { body, _busy: busy }))
        }
    });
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

/// A response body that keeps its connection busy until it ends.
struct BusyBody<B> {
    body: B,
    _busy: Option<BusyGuard>,
}

impl<B: Body + Unpin> Body for BusyBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
