//! A backend that keeps its connections open, and records each complete request.

use std::{net::SocketAddr, sync::Arc};

use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;
use tonic::codegen::Bytes;

/// Records each request. A path that ends with a number gets that status, and for one that ends
/// with `broken` it closes the connection.
pub struct Backend {
    pub address: SocketAddr,
    executed: Executed,
    _serving: AbortOnDropHandle<()>,
}

impl Backend {
    pub async fn start(tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let executed = Executed::default();
        let log = executed.clone();
        let serving = AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                let (socket, _) = listener.accept().await.unwrap();
                match &tls {
                    None => drop(tokio::spawn(execute(socket, log.clone()))),
                    Some(tls) => {
                        let Ok(stream) = tls.accept(socket).await else { continue };
                        tokio::spawn(execute(stream, log.clone()));
                    }
                }
            }
        }));
        Self { address, executed, _serving: serving }
    }

    pub fn last(&self) -> Request<Bytes> {
        self.executed.lock().last().unwrap().clone()
    }

    /// The method and the target of each request.
    pub fn lines(&self) -> Vec<String> {
        let executed = self.executed.lock();
        executed.iter().map(|one| format!("{} {}", one.method(), one.uri())).collect()
    }

    pub fn count(&self) -> usize {
        self.executed.lock().len()
    }
}

type Executed = Arc<Mutex<Vec<Request<Bytes>>>>;

async fn execute(stream: impl AsyncRead + AsyncWrite + Unpin, log: Executed) {
    let service = service_fn(move |request: Request<Incoming>| {
        let log = log.clone();
        async move {
            let (head, body) = request.into_parts();
            let last = head.uri.path().rsplit('/').next().unwrap_or_default().to_owned();
            let body = body.collect().await.map_err(|_| "the body ends early")?;
            assert!(body.trailers().is_none(), "nobody has checked them");
            log.lock().push(Request::from_parts(head, body.to_bytes()));
            let response = Response::builder().status(last.parse::<u16>().unwrap_or(200));
            let response = response.header("location", "/moved").header("set-cookie", "session=1");
            let response = response.body("done".to_owned()).unwrap();
            if last == "broken" { Err("broken") } else { Ok(response) }
        }
    });
    let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}
