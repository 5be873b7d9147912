//! A backend that knows nothing of approvals.

use std::{net::SocketAddr, sync::Arc};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};
use tokio_util::task::AbortOnDropHandle;

/// A backend that executes every request that reaches it, and records it.
pub struct Backend {
    pub address: SocketAddr,
    executed: Arc<Mutex<Vec<Executed>>>,
    _serving: AbortOnDropHandle<()>,
}

impl Backend {
    pub async fn start() -> Self {
        Self::that_fails(0).await
    }

    /// The first requests get the status 503 after they were executed.
    pub async fn that_fails(times: usize) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let executed = Arc::<Mutex<Vec<Executed>>>::default();
        let record = executed.clone();
        let serving = AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                let (connection, _) = listener.accept().await.unwrap();
                tokio::spawn(execute(connection, record.clone(), times));
            }
        }));
        Self { address, executed, _serving: serving }
    }

    /// All requests that it has executed.
    pub fn executed(&self) -> Vec<Executed> {
        self.executed.lock().clone()
    }

    pub fn lines(&self) -> Vec<String> {
        self.executed().into_iter().map(|executed| executed.line).collect()
    }
}

/// A request that reached the backend.
#[derive(Clone, Debug)]
pub struct Executed {
    /// The method and the path.
    pub line: String,
    /// The values of `x-approval-id`.
    pub approvals: Vec<String>,
    /// Whether Envoy announced a time after which it gives up on the response.
    pub has_timeout: bool,
}

/// Executes one request. Its own parser takes paths that a library would refuse.
async fn execute(
    connection: TcpStream,
    record: Arc<Mutex<Vec<Executed>>>,
    failures: usize,
) -> std::io::Result<()> {
    let mut connection = BufReader::new(connection);
    let mut line = String::new();
    let mut approvals = Vec::new();
    let mut length = 0;
    let mut has_timeout = false;
    if connection.read_line(&mut line).await? == 0 {
        return Ok(());
    }
    loop {
        let mut header = String::new();
        connection.read_line(&mut header).await?;
        match header.trim().split_once(':') {
            Some(("x-approval-id", id)) => approvals.push(id.trim().to_owned()),
            Some(("content-length", text)) => length = text.trim().parse().unwrap(),
            Some(("x-envoy-expected-rq-timeout-ms", _)) => has_timeout = true,
            Some(_) => {}
            None => break,
        }
    }
    connection.read_exact(&mut vec![0; length]).await?;
    let line = line.trim().trim_end_matches(" HTTP/1.1").to_owned();
    let count = {
        let mut record = record.lock();
        record.push(Executed { line, approvals, has_timeout });
        record.len()
    };
    let status = if count <= failures { "503 Failed" } else { "200 OK" };
    let answer = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 4\r\n\r\ndone");
    connection.write_all(answer.as_bytes()).await
}
