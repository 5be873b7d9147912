//! The local callback that receives the code from the browser.

use std::{convert::Infallible, sync::OnceLock, time::Duration};

use approval_runtime::listener::{ClientConnection, Listener};
use http::{Request, Response, StatusCode, header};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{net::TcpListener, sync::mpsc};

const MAX_CONNECTIONS: usize = 64;

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits for `GET /?code=CODE`.
pub(super) async fn code(socket: TcpListener) -> String {
    let mut listener = Listener::new(socket, None, MAX_CONNECTIONS, WRITE_TIMEOUT);
    let (sender, mut codes) = mpsc::channel(1);
    loop {
        tokio::select! {
            Some(code) = codes.recv() => return code,
            client = listener.next() => {
                tokio::spawn(answer(client, sender.clone()));
            }
        }
    }
}

/// Handles one request. The code is passed on only after the browser has the response, because the
/// command exits soon afterwards.
async fn answer(client: ClientConnection, codes: mpsc::Sender<String>) {
    let received = OnceLock::new();
    let service = service_fn(async |request: Request<Incoming>| {
        let query = request.uri().query().unwrap_or_default();
        let mut fields = form_urlencoded::parse(query.as_bytes());
        let (status, text) = match fields.find(|(name, _)| name == "code") {
            Some((_, code)) => {
                received.get_or_init(|| code.into_owned());
                (StatusCode::OK, "You can close this window and return to the terminal.\n")
            }
            None => (StatusCode::NOT_FOUND, "Page not found.\n"),
        };

        let mut response = Response::new(text.to_owned());
        *response.status_mut() = status;
        let kind = header::HeaderValue::from_static("text/plain; charset=utf-8");
        response.headers_mut().insert(header::CONTENT_TYPE, kind);
        Ok::<_, Infallible>(response)
    });

    let connection =
        http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(client), service);
    // A browser that disconnects early has still sent its code.
    let _ = connection.await;

    if let Some(code) = received.into_inner() {
        // Nobody waits for a second code.
        let _ = codes.send(code).await;
    }
}
