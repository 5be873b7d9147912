//! A TCP relay in front of a server or a database. It can be slow, stop reading, close its
//! connections, or lose a COMMIT.

use std::{
    net::SocketAddr,
    path::PathBuf,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
    time::sleep,
};
use tokio_util::task::AbortOnDropHandle;

pub use self::{postgres::CommitAction, round_trips::Trace};
use crate::harness::{TestServer, request};

mod breakpoint;
mod postgres;
mod round_trips;

/// Dropping it closes its connections.
pub struct Relay {
    pub address: SocketAddr,
    /// The URL of the server or the database through the relay.
    pub url: String,
    shared: Arc<Shared>,
    cuts: watch::Sender<usize>,
    _listening: AbortOnDropHandle<()>,
}

#[derive(Clone)]
enum Upstream {
    Server(SocketAddr),
    /// The path of its socket.
    Postgres(PathBuf),
}

struct Shared {
    upstream: Mutex<Upstream>,
    faults: postgres::Faults,
    /// The delay of each piece.
    delay: Duration,
    /// A new connection stops reading from the server after so many bytes.
    room: AtomicUsize,
    connections: AtomicUsize,
    /// Whether the server's data is held back.
    is_paused: watch::Sender<bool>,
    /// Changes when the open connections go silent.
    silences: watch::Sender<()>,
}

impl Relay {
    pub async fn new(server: SocketAddr, delay: Duration) -> Self {
        Self::start(Upstream::Server(server), delay).await
    }

    async fn start(upstream: Upstream, delay: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let room = AtomicUsize::new(usize::MAX);
        let connections = AtomicUsize::new(0);
        let shared = Arc::new(Shared {
            upstream: Mutex::new(upstream),
            faults: Default::default(),
            delay,
            room,
            connections,
            is_paused: watch::Sender::new(false),
            silences: watch::Sender::new(()),
        });
        let (cuts, cut) = watch::channel(0);
        let listening = tokio::spawn(listen(listener, shared.clone(), cut));
        let url = format!("http://{address}");
        Self { address, url, shared, cuts, _listening: AbortOnDropHandle::new(listening) }
    }

    /// Creates a hundred pending approvals, and a relay that stops before it has passed all of
    /// them.
    pub async fn of_a_hundred_pending(server: &TestServer) -> Self {
        let backend = server.caller("backend").await;
        for number in 0..100 {
            let mut request = request(&format!("w{number}"), "delete_workspace");
            request.reason = "x".repeat(2_000);
            backend.require_pending(request).await;
        }
        let relay = Self::new(server.address, Duration::ZERO).await;
        relay.narrow_to(50_000);
        relay
    }

    /// New connections stop reading from the server after so many bytes.
    pub fn narrow_to(&self, bytes: usize) {
        self.shared.room.store(bytes, Ordering::Release);
    }

    /// Holds back what the server sends, or passes it again.
    pub fn pause(&self, is_paused: bool) {
        self.shared.is_paused.send_replace(is_paused);
    }

    /// The open connections pass nothing any more, not even their end. New ones work.
    pub fn silence(&self) {
        self.shared.silences.send_replace(());
    }

    /// Closes all connections.
    pub fn cut(&self) {
        self.cuts.send_modify(|cuts| *cuts += 1);
    }

    /// How many connections clients have made.
    pub fn connections(&self) -> usize {
        self.shared.connections.load(Ordering::Acquire)
    }
}

async fn listen(listener: TcpListener, shared: Arc<Shared>, cut: watch::Receiver<usize>) {
    while let Ok((caller, _)) = listener.accept().await {
        shared.connections.fetch_add(1, Ordering::AcqRel);
        let shared = shared.clone();
        let mut cut = cut.clone();
        cut.mark_unchanged();
        let mut silenced = shared.silences.subscribe();
        tokio::spawn(async move {
            // It owns the sockets, which must stay open during a silence.
            let mut forwarding = pin!(forward(caller, &shared));
            tokio::select! {
                biased;
                _ = cut.changed() => {}
                _ = silenced.changed() => drop(cut.changed().await),
                _ = &mut forwarding => {}
            }
        });
    }
}

async fn forward(caller: TcpStream, shared: &Shared) -> std::io::Result<()> {
    let upstream = shared.upstream.lock().clone();
    let server = match upstream {
        Upstream::Server(address) => TcpStream::connect(address).await?,
        Upstream::Postgres(socket) => {
            return postgres::forward_session(caller, &socket, &shared.faults).await;
        }
    };
    let (from_caller, to_caller) = caller.into_split();
    let (from_server, to_server) = server.into_split();
    let room = shared.room.load(Ordering::Acquire);
    tokio::select! {
        ended = pass(from_caller, to_server, shared.delay, usize::MAX, None) => ended,
        ended = pass(from_server, to_caller, shared.delay, room, Some(&shared.is_paused)) => ended,
    }
}

async fn pass(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    delay: Duration,
    mut room: usize,
    is_paused: Option<&watch::Sender<bool>>,
) -> std::io::Result<()> {
    let mut piece = vec![0; 16 * 1024];
    loop {
        if room == 0 {
            std::future::pending::<()>().await;
        }
        let most = room.min(piece.len());
        let read = from.read(&mut piece[..most]).await?;
        if read == 0 {
            return Ok(());
        }
        sleep(delay).await;
        if let Some(is_paused) = is_paused {
            let _ = is_paused.subscribe().wait_for(|is_paused| !is_paused).await;
        }
        to.write_all(&piece[..read]).await?;
        room -= read;
    }
}
