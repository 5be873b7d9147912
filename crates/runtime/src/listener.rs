//! Accepts connections, and closes those of clients that do not respond.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use hyper::body::Bytes;
use rustls::ServerConfig;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpSocket, TcpStream},
    sync::watch,
    task::JoinSet,
    time::{Sleep, sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_util::{either::Either, sync::WaitForCancellationFutureOwned};

use crate::{
    certificate::Certificate,
    connections::{ConnectionHandle, ConnectionSlot, Connections},
};

/// The maximum time for the TLS handshake and the first bytes of HTTP. After that, an idle
/// connection is closed.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The first bytes of an HTTP/2 client (RFC 9113, section 3.4).
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The delay after an `accept` error, for example because the process has too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Connections that can wait to be accepted. nginx opens one for each stream, so thousands arrive
/// together after a restart. Linux lowers this to `net.core.somaxconn`, which is 4,096 by default.
const LISTEN_BACKLOG: u32 = 4096;

/// The current TLS configuration. Changes apply to new connections.
pub type Tls = watch::Receiver<Arc<ServerConfig>>;

/// Listens like [`TcpListener::bind`], whose backlog is only 128.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    // Otherwise a restarted server must wait until its old connections have left TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(LISTEN_BACKLOG)
}

/// Accepts connections. When this is dropped, the socket is closed and handshakes are aborted.
/// Established connections continue.
pub struct Listener {
    socket: TcpListener,
    tls: Option<Tls>,
    connections: Arc<Connections>,
    /// How long a client may refuse to accept data. It may still answer TCP's probes, which would
    /// keep the connection open forever.
    write_timeout: Duration,
    /// The handshakes, each in its own task, so that slow ones do not block others. The limit on
    /// connections covers them.
    handshakes: JoinSet<Option<ClientConnection>>,
}

impl Listener {
    pub fn new(
        socket: TcpListener,
        tls: Option<Tls>,
        max_connections: usize,
        write_timeout: Duration,
    ) -> Self {
        let connections = Connections::new(max_connections);
        Self { socket, tls, connections, write_timeout, handshakes: JoinSet::new() }
    }

    /// The next connection that speaks HTTP.
    pub async fn next(&mut self) -> ClientConnection {
        loop {
            tokio::select! {
                accepted = self.socket.accept() => match accepted {
                    Ok((socket, _)) => self.start_handshake(socket),
                    // The client has closed this connection already.
                    Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept connections; closing an idle one");
                        self.connections.make_room();
                        sleep(ACCEPT_RETRY_DELAY).await;
                    }
                },
                Some(established) = self.handshakes.join_next() => {
                    if let Ok(Some(connection)) = established {
                        return connection;
                    }
                }
            }
        }
    }

    /// Starts a connection's handshake. Without a slot, the connection is closed at once, so that
    /// the client can try another server.
    fn start_handshake(&mut self, socket: TcpStream) {
        let Some(slot) = self.connections.slot() else {
            tracing::warn!("refused a connection: all others have calls in progress");
            return;
        };
        let tls = self.tls.as_ref().map(|tls| tls.borrow().clone());
        let write_timeout = self.write_timeout;
        self.handshakes.spawn(async move {
            let closing = slot.connection().closing().clone();
            let established =
                timeout(HANDSHAKE_TIMEOUT, handshake(socket, tls, write_timeout, slot));
            match closing.run_until_cancelled(established).await {
                Some(Ok(Ok(connection))) => Some(connection),
                // Failed handshakes are common and not a server error.
                Some(Ok(Err(why))) => {
                    tracing::debug!(%why, "a connection handshake failed");
                    None
                }
                Some(Err(_)) => {
                    tracing::debug!("a connection handshake timed out");
                    None
                }
                None => None,
            }
        });
    }
}

async fn handshake(
    socket: TcpStream,
    tls: Option<Arc<ServerConfig>>,
    write_timeout: Duration,
    slot: ConnectionSlot,
) -> io::Result<ClientConnection> {
    // The transport sets this only on sockets that it accepts itself.
    socket.set_nodelay(true)?;
    let is_local = is_same_machine(socket.peer_addr()?.ip(), socket.local_addr()?.ip());

    let (mut stream, certificate) = match tls {
        None => (Either::Left(socket), None),
        Some(config) => {
            let stream = TlsAcceptor::from(config).accept(socket).await?;
            let session = stream.get_ref().1;
            let leaf = session.peer_certificates().and_then(|chain| chain.first());
            let certificate = leaf.and_then(|leaf| Certificate::read(leaf)).map(Arc::new);
            (Either::Right(Box::new(stream)), certificate)
        }
    };

    let first_bytes = read_first_bytes(&mut stream).await?;

    let connection = slot.connection().clone();
    Ok(ClientConnection {
        stream,
        is_local,
        is_http2: first_bytes == PREFACE,
        first_bytes: first_bytes.into(),
        closing: Box::pin(connection.closing().clone().cancelled_owned()),
        write_timeout,
        stalled: None,
        coalesced: false,
        started_calls: Arc::default(),
        peer: Peer { certificate, connection },
        _slot: slot,
    })
}

/// Reads until the bytes are the HTTP/2 preface, or differ from it.
async fn read_first_bytes(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    // Clients that don't speak HTTP/2 start with a request, which can be shorter than the preface.
    let mut first_bytes = Vec::with_capacity(PREFACE.len());
    while first_bytes.len() < PREFACE.len() && PREFACE.starts_with(&first_bytes) {
        let missing = (PREFACE.len() - first_bytes.len()) as u64;
        if (&mut *stream).take(missing).read_buf(&mut first_bytes).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(first_bytes)
}

/// A client that connects to an address of its own machine has that address, or a loopback address.
fn is_same_machine(client: IpAddr, server: IpAddr) -> bool {
    client == server || client.to_canonical().is_loopback()
}

/// The client of a connection. The transport adds it to the extensions of each request.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The client's verified certificate.
    pub certificate: Option<Arc<Certificate>>,
    pub connection: Arc<ConnectionHandle>,
}

pub struct ClientConnection {
    stream: Either<TcpStream, Box<TlsStream<TcpStream>>>,
    /// Whether the client is on this machine.
    pub(crate) is_local: bool,
    /// Whether it speaks HTTP/2, or else HTTP/1.1.
    is_http2: bool,
    /// Bytes that were read in the handshake and not processed yet.
    first_bytes: Bytes,
    /// Ready when the connection must close.
    closing: Pin<Box<WaitForCancellationFutureOwned>>,
    write_timeout: Duration,
    /// The deadline for a stalled client to accept data again.
    stalled: Option<Pin<Box<Sleep>>>,
    /// Whether other responses had a chance to join the next write.
    coalesced: bool,
    started_calls: Arc<AtomicUsize>,
    peer: Peer,
    _slot: ConnectionSlot,
}

impl ClientConnection {
    /// Whether it speaks HTTP/2, or else HTTP/1.1.
    pub fn is_http2(&self) -> bool {
        self.is_http2
    }

    pub fn peer(&self) -> &Peer {
        &self.peer
    }

    /// Counts the calls that have begun since the transport last reset this. Writes wait until it
    /// is zero, and do not wake their task: the transport must poll again after a reset.
    pub fn started_calls(&self) -> Arc<AtomicUsize> {
        self.started_calls.clone()
    }

    fn check_open(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        match self.closing.as_mut().poll(cx) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionAborted.into()),
            Poll::Pending => Ok(()),
        }
    }

    /// Lets other responses join a write, so that each does not need its own packet.
    ///
    /// Calls that arrive together begin one after the other, and HTTP/2 tries to write after each.
    /// A batch also completes many calls together. For these, the task yields once.
    fn coalesce(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let had_a_chance = std::mem::replace(&mut self.coalesced, true);
        if self.started_calls.load(Ordering::Relaxed) > 0 {
            return Poll::Pending;
        }
        if had_a_chance {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Fails if the connection must close or the client has accepted no data for too long.
    fn send<T>(
        &mut self,
        cx: &mut Context<'_>,
        send: impl FnOnce(
            Pin<&mut Either<TcpStream, Box<TlsStream<TcpStream>>>>,
            &mut Context<'_>,
        ) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.check_open(cx)?;
        let sent = send(Pin::new(&mut self.stream), cx);
        if sent.is_ready() {
            self.stalled = None;
            return sent;
        }
        let write_timeout = self.write_timeout;
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(sleep(write_timeout)));
        stalled.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for ClientConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_open(cx)?;
        if !self.first_bytes.is_empty() {
            let length = buf.remaining().min(self.first_bytes.len());
            buf.put_slice(&self.first_bytes.split_to(length));
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for ClientConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.is_http2 {
            ready!(self.coalesce(cx));
        }
        self.send(cx, |stream, cx| stream.poll_write(cx, buf))
    }

    /// `false`, so that h2 combines small messages of up to 1 KiB. With vectored writes it sends
    /// messages from 256 bytes separately.
    fn is_write_vectored(&self) -> bool {
        false
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.coalesced = false;
        self.send(cx, |stream, cx| stream.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.send(cx, |stream, cx| stream.poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_with_another_address_is_not_local() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        for (client, server, is_local) in [
            ("127.0.0.1", "127.0.0.2", true),
            ("::ffff:127.0.0.1", "::ffff:127.0.0.2", true),
            ("10.1.2.3", "10.1.2.3", true),
            ("10.1.2.4", "10.1.2.3", false),
            ("::ffff:10.1.2.4", "::ffff:10.1.2.3", false),
        ] {
            assert_eq!(is_same_machine(ip(client), ip(server)), is_local, "{client}");
        }
    }
}
