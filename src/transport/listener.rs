//! Accepts connections, and closes those of clients that do not respond.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use rustls::ServerConfig;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
    time::{Sleep, sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_util::{either::Either, sync::WaitForCancellationFutureOwned};
use tonic::codegen::Bytes;

use super::{
    connections::{ConnectionHandle, ConnectionSlot, Connections},
    limits::Limits,
};
use crate::auth::mtls::Certificate;

/// Longest time for the TLS handshake and the first bytes of HTTP. After it, a silent connection is
/// closed.
const GREETING_PATIENCE: Duration = Duration::from_secs(10);

/// The first bytes of an HTTP/2 client (RFC 9113, section 3.4).
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The pause after an error of `accept`, for example because the process has too many open files.
const PAUSE: Duration = Duration::from_millis(100);

/// The current TLS configuration. Changes apply to new connections.
pub type Tls = watch::Receiver<Arc<ServerConfig>>;

/// Accepts connections. When this is dropped, the socket is closed and handshakes end. Established
/// connections continue.
pub(crate) struct Listener {
    socket: TcpListener,
    tls: Option<Tls>,
    connections: Arc<Connections>,
    /// Longest time for a client to accept no data. It may still answer TCP's probes, which would
    /// keep the connection open for ever.
    unread: Duration,
    /// The handshakes, each in its own task, so that slow ones delay nobody. The limit on
    /// connections covers them.
    greetings: JoinSet<Option<Connection>>,
}

impl Listener {
    pub(crate) fn new(socket: TcpListener, tls: Option<Tls>, limits: Limits) -> Self {
        let connections = Connections::new(limits.connections);
        Self { socket, tls, connections, unread: limits.unread, greetings: JoinSet::new() }
    }

    /// The next connection that speaks HTTP.
    pub(crate) async fn next(&mut self) -> Connection {
        loop {
            tokio::select! {
                accepted = self.socket.accept() => match accepted {
                    Ok((socket, _)) => self.receive(socket),
                    // The client has closed this connection already.
                    Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept connections; making room");
                        self.connections.make_room();
                        sleep(PAUSE).await;
                    }
                },
                Some(greeted) = self.greetings.join_next() => {
                    if let Ok(Some(connection)) = greeted {
                        return connection;
                    }
                }
            }
        }
    }

    /// Without a slot, the connection is closed at once, so that the client can try another server.
    fn receive(&mut self, socket: TcpStream) {
        let Some(slot) = self.connections.slot() else {
            tracing::warn!("refused a connection: all others have calls in progress");
            return;
        };
        let tls = self.tls.as_ref().map(|tls| tls.borrow().clone());
        let unread = self.unread;
        self.greetings.spawn(async move {
            let closing = slot.connection().closing().clone();
            let greeted = timeout(GREETING_PATIENCE, greet(socket, tls, unread, slot));
            match closing.run_until_cancelled(greeted).await {
                Some(Ok(Ok(connection))) => Some(connection),
                // Failed handshakes are common and not an error of the server.
                Some(Ok(Err(why))) => {
                    tracing::debug!(%why, "a connection did not come about");
                    None
                }
                Some(Err(_)) => {
                    tracing::debug!("a connection did not come about in time");
                    None
                }
                None => None,
            }
        });
    }
}

async fn greet(
    socket: TcpStream,
    tls: Option<Arc<ServerConfig>>,
    unread: Duration,
    slot: ConnectionSlot,
) -> io::Result<Connection> {
    // The transport sets this only on sockets that it accepts itself.
    socket.set_nodelay(true)?;
    let (mut stream, certificate) = match tls {
        None => (Either::Left(socket), None),
        Some(config) => {
            let stream = TlsAcceptor::from(config).accept(socket).await?;
            let session = stream.get_ref().1;
            let shown = session.peer_certificates().and_then(|chain| chain.first());
            let certificate = shown.and_then(|shown| Certificate::read(shown)).map(Arc::new);
            (Either::Right(Box::new(stream)), certificate)
        }
    };
    // Others than clients of HTTP/2 begin with a request, which can be shorter than the preface.
    let mut greeting = Vec::with_capacity(PREFACE.len());
    while greeting.len() < PREFACE.len() && PREFACE.starts_with(&greeting) {
        if (&mut stream)
            .take((PREFACE.len() - greeting.len()) as u64)
            .read_buf(&mut greeting)
            .await?
            == 0
        {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let connection = slot.connection().clone();
    Ok(Connection {
        stream,
        is_http2: greeting == PREFACE,
        greeting: greeting.into(),
        closing: Box::pin(connection.closing().clone().cancelled_owned()),
        unread,
        stalled: None,
        gathered: false,
        begun: Arc::default(),
        peer: Peer { certificate, connection },
        _seat: slot,
    })
}

/// The client of a connection. The transport adds it to the extensions of each request.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    /// The client's verified certificate.
    pub(crate) certificate: Option<Arc<Certificate>>,
    /// The connection.
    pub(crate) connection: Arc<ConnectionHandle>,
}

/// A connection with a client.
pub(crate) struct Connection {
    stream: Either<TcpStream, Box<TlsStream<TcpStream>>>,
    /// Whether it speaks HTTP/2, or else HTTP/1.1.
    is_http2: bool,
    /// Bytes that were read in the handshake and not processed yet.
    greeting: Bytes,
    /// Ready when the connection must close.
    closing: Pin<Box<WaitForCancellationFutureOwned>>,
    unread: Duration,
    /// The time until which the client must accept data, while it accepts none.
    stalled: Option<Pin<Box<Sleep>>>,
    /// Whether other responses had a chance to join the next write.
    gathered: bool,
    begun: Arc<AtomicUsize>,
    peer: Peer,
    _seat: ConnectionSlot,
}

impl Connection {
    /// Whether it speaks HTTP/2, or else HTTP/1.1.
    pub(crate) fn is_http2(&self) -> bool {
        self.is_http2
    }

    /// The client.
    pub(crate) fn peer(&self) -> &Peer {
        &self.peer
    }

    /// Counts the calls that have begun since the transport last reset this. Writes wait until it
    /// is zero, and do not wake their task: the transport must poll again after a reset.
    pub(crate) fn begun(&self) -> Arc<AtomicUsize> {
        self.begun.clone()
    }

    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        match self.closing.as_mut().poll(cx) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionAborted.into()),
            Poll::Pending => Ok(()),
        }
    }

    /// Lets other responses join a write, so that each does not need a packet of its own.
    ///
    /// Calls that arrive together begin one after the other, and HTTP/2 tries to write after each.
    /// A batch also completes many calls together. For these, the task yields once.
    fn gather(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let had_a_chance = std::mem::replace(&mut self.gathered, true);
        if self.begun.load(Ordering::Relaxed) > 0 {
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
        self.check(cx)?;
        let sent = send(Pin::new(&mut self.stream), cx);
        if sent.is_ready() {
            self.stalled = None;
            return sent;
        }
        let unread = self.unread;
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(sleep(unread)));
        stalled.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(cx)?;
        if !self.greeting.is_empty() {
            let length = buf.remaining().min(self.greeting.len());
            buf.put_slice(&self.greeting.split_to(length));
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.gather(cx));
        self.send(cx, |stream, cx| stream.poll_write(cx, buf))
    }

    /// `false`, so that h2 combines small messages of up to 1 KiB. With vectored writes it sends
    /// messages from 256 bytes separately.
    fn is_write_vectored(&self) -> bool {
        false
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.gathered = false;
        self.send(cx, |stream, cx| stream.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.send(cx, |stream, cx| stream.poll_shutdown(cx))
    }
}
