//! A small HTTP/1.1 server with limits, for the admin endpoints and the inbox page.

use std::time::Duration;

use axum::Router;
use hyper::{Request, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{net::TcpListener, task::JoinSet, time::timeout};
use tower::ServiceExt;

use crate::listener::{ClientConnection, Listener};

#[derive(Clone, Copy, Debug)]
pub struct HttpLimits {
    /// The maximum number of connections. At the limit, a new one evicts the least recently used,
    /// preferring those that have sent no request, and then the anonymous ones.
    pub connections: usize,
    pub max_connection_age: Duration,
    /// The timeout for a request's headers, measured from the end of the previous response.
    pub header_timeout: Duration,
    /// How long a client may refuse to accept data.
    pub write_timeout: Duration,
    /// The largest header, in bytes.
    pub header_bytes: usize,
    /// Whether a connection carries several requests.
    pub keep_alive: bool,
}

/// A marker in the extensions of a request whose connection comes from this machine.
#[derive(Clone, Copy, Debug)]
pub struct LocalClient;

/// Serves requests until it is dropped. A handler is cancelled when its client disconnects.
/// Each request has its [`Peer`](crate::listener::Peer) as an extension.
pub async fn serve(socket: TcpListener, app: Router, limits: HttpLimits) {
    let mut listener = Listener::new(socket, None, limits.connections, limits.write_timeout);
    let mut connections = JoinSet::new();
    loop {
        let client = listener.next().await;
        while connections.try_join_next().is_some() {}
        connections.spawn(serve_connection(client, app.clone(), limits));
    }
}

async fn serve_connection(client: ClientConnection, app: Router, limits: HttpLimits) {
    let peer = client.peer().clone();
    let closing = peer.connection.closing().clone();
    let is_local = client.is_local;
    let service = service_fn(move |mut request: Request<Incoming>| {
        if is_local {
            request.extensions_mut().insert(LocalClient);
        }
        peer.connection.mark_used();
        request.extensions_mut().insert(peer.clone());
        app.clone().oneshot(request)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.header_timeout)
        .max_buf_size(limits.header_bytes)
        .keep_alive(limits.keep_alive)
        // Otherwise it copies responses, and their memory is no longer counted.
        .writev(true)
        .serve_connection(TokioIo::new(client), service);
    // A client that disconnects or sends nothing is not a server error.
    let _ = timeout(limits.max_connection_age, closing.run_until_cancelled(connection)).await;
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use tokio::{
        io::AsyncWriteExt,
        net::TcpStream,
        sync::{mpsc, oneshot},
    };

    use super::*;

    /// The inbox relies on this to end a long search.
    #[tokio::test]
    async fn handler_is_cancelled_when_its_client_disconnects() {
        let (started, mut handlers) = mpsc::unbounded_channel();
        let endless = move || async move {
            let (_alive, ended) = oneshot::channel::<()>();
            started.send(ended).unwrap();
            std::future::pending::<()>().await;
        };

        let limits = HttpLimits {
            connections: 8,
            max_connection_age: Duration::from_hours(1),
            header_timeout: Duration::from_hours(1),
            write_timeout: Duration::from_hours(1),
            header_bytes: 8_192,
            keep_alive: true,
        };
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(socket.local_addr().unwrap()).await.unwrap();
        tokio::spawn(serve(socket, Router::new().route("/", get(endless)), limits));

        client.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
        let ended = handlers.recv().await.unwrap();

        drop(client);
        assert!(timeout(Duration::from_mins(1), ended).await.is_ok());
    }
}
