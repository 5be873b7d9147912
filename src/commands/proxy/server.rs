//! Client connections: HTTP/1.1, with or without TLS.

use std::{convert::Infallible, pin::pin, sync::Arc, time::Duration};

use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::ServerConfig;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
    sync::Semaphore,
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;

use super::gateway::Gateway;
use crate::transport::listener::Tls;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Also the idle timeout. It is longer than the 60 s of common load balancers, so that they close
/// an idle connection first.
const HEADER_TIMEOUT: Duration = Duration::from_secs(75);

/// The headers and the buffered body must fit into one check.
const MAX_HEADER_BYTES: usize = 64 * 1024;

/// The delay after an `accept` error, for example because the process has too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Accepts connections until it is dropped. Those that it has accepted stay open.
pub(super) async fn accept(
    listener: TcpListener,
    tls: Option<Tls>,
    max_connections: usize,
    gateway: &Arc<Gateway>,
) {
    let slots = Arc::new(Semaphore::new(max_connections));
    while let Ok(slot) = slots.clone().acquire_owned().await {
        let socket = match listener.accept().await {
            Ok((socket, _)) => socket,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        // It fails only if the client has disconnected.
        let _ = socket.set_nodelay(true);
        let (acceptor, shared) = (tls.as_ref().map(acceptor), gateway.clone());
        gateway.tasks.spawn(async move {
            let _slot = slot;
            let Some(acceptor) = acceptor else { return serve(socket, shared).await };
            if let Ok(Ok(stream)) = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(socket)).await {
                // Boxed, so that connections without TLS need no memory for it.
                Box::pin(serve(stream, shared)).await;
            }
        });
    }
}

/// An acceptor with the current certificate. It does not offer HTTP/2.
fn acceptor(tls: &Tls) -> TlsAcceptor {
    let mut config = ServerConfig::clone(&tls.borrow());
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Arc::new(config).into()
}

/// When the client disconnects, hyper drops the request's future. That cancels a waiting check, so
/// no approval is consumed for a client that has disconnected.
async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, gateway: Arc<Gateway>) {
    let draining = gateway.draining.clone();
    let service = service_fn(move |request| {
        let gateway = gateway.clone();
        async move { Ok::<_, Infallible>(gateway.respond(request).await) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_header_size(MAX_HEADER_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);
    // hyper has answered a malformed request, and a client that disconnects is not an error.
    if draining.run_until_cancelled(connection.as_mut()).await.is_none() {
        connection.as_mut().graceful_shutdown();
        let _ = connection.await;
    }
}
