//! The endpoints that the cases of `clients/conformance/` name.

use std::{net::SocketAddr, time::Duration};

use test_support::{fake::Fake, port::unused_address};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket, TcpStream},
    time::timeout,
};

use super::script;

/// A connection that takes longer finds the queue full. On a slower machine the endpoint is silent,
/// which is as bad.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

pub struct Endpoints {
    server: Fake,
    gone: SocketAddr,
    closes: SocketAddr,
    silent: SocketAddr,
    http1: SocketAddr,
    deaf: FullListener,
}

/// A listener that accepts nothing, and whose queue is full. The system drops what more comes, as
/// many firewalls do.
struct FullListener {
    listener: TcpListener,
    _queued: Vec<TcpStream>,
}

impl Endpoints {
    pub const NAMES: [&str; 6] = ["server", "gone", "closes", "silent", "http1", "deaf"];

    pub async fn open() -> Self {
        let gone = unused_address();
        let closes = peer(|_| async {}).await;
        let silent = peer(|connection| async move {
            std::future::pending::<()>().await;
            drop(connection);
        })
        .await;
        let http1 = peer(|mut connection| async move {
            let mut preface = [0; 24];
            let _ = connection.read_exact(&mut preface).await;
            let _ = connection.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
        })
        .await;
        let deaf = FullListener::listen().await;
        Self { server: script::server().await, gone, closes, silent, http1, deaf }
    }

    pub fn address(&self, name: &str) -> SocketAddr {
        match name {
            "server" => self.server.address,
            "gone" => self.gone,
            "closes" => self.closes,
            "silent" => self.silent,
            "http1" => self.http1,
            "deaf" => self.deaf.listener.local_addr().unwrap(),
            other => panic!("no endpoint {other}"),
        }
    }
}

impl FullListener {
    async fn listen() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listener = socket.listen(0).unwrap();
        let address = listener.local_addr().unwrap();
        let mut queued = Vec::new();
        while let Ok(Ok(one)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            queued.push(one);
        }
        Self { listener, _queued: queued }
    }
}

/// A server that accepts connections and handles each as told.
async fn peer<Done: Future<Output = ()> + Send + 'static>(
    behave: impl Fn(TcpStream) -> Done + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(behave(connection));
        }
    });
    address
}
