//! A small HTTP/1.1 server with limits, for the admin endpoints and the inbox page.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::Router;
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};
use tower::ServiceExt;

/// The delay after a failure to accept a connection.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
pub struct HttpLimits {
    /// The maximum number of connections. At the limit, a new one evicts the oldest, preferring
    /// those that have sent no request.
    pub connections: usize,
    pub max_connection_age: Duration,
    /// The timeout for a request's headers, measured from the end of the previous response.
    pub header_timeout: Duration,
    /// The largest header, in bytes.
    pub header_bytes: usize,
    /// Whether a connection carries several requests.
    pub keep_alive: bool,
}

/// Serves requests until it is dropped.
pub async fn serve(listener: TcpListener, app: Router, limits: HttpLimits) {
    let (mut connections, mut oldest_first) = (JoinSet::new(), VecDeque::new());
    loop {
        let socket = match listener.accept().await {
            Ok((socket, _)) => socket,
            Err(error) => {
                tracing::warn!(%error, "an HTTP listener cannot accept connections");
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        while connections.try_join_next().is_some() {}
        oldest_first.retain(|(open, _): &OpenConnection| !open.is_finished());
        if oldest_first.len() >= limits.connections {
            let silent = oldest_first.iter().position(|(_, used)| !used.load(Ordering::Relaxed));
            if let Some((first, _)) = oldest_first.remove(silent.unwrap_or_default()) {
                first.abort();
            }
        }
        let used = Arc::new(AtomicBool::new(false));
        let connection =
            connections.spawn(serve_connection(socket, app.clone(), limits, used.clone()));
        oldest_first.push_back((connection, used));
    }
}

/// A connection, and whether a request has arrived on it.
type OpenConnection = (AbortHandle, Arc<AtomicBool>);

async fn serve_connection(
    socket: TcpStream,
    app: Router,
    limits: HttpLimits,
    used: Arc<AtomicBool>,
) {
    let service = service_fn(move |request| {
        used.store(true, Ordering::Relaxed);
        app.clone().oneshot(request)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.header_timeout)
        .max_buf_size(limits.header_bytes)
        .keep_alive(limits.keep_alive)
        .serve_connection(TokioIo::new(socket), service);
    // A client that disconnects or sends nothing is not a server error.
    let _ = timeout(limits.max_connection_age, connection).await;
}
