//! A proxy between a server and PostgreSQL that can lose a COMMIT or its response.

use std::{
    collections::VecDeque,
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncBufRead, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, BufWriter},
    net::{TcpListener, TcpStream, UnixStream},
    sync::watch,
    task::{JoinHandle, JoinSet},
};
use tokio_postgres::{Config, config::Host};

/// The length of a message's header. The first message of a session has no type (PostgreSQL
/// documentation, "Message Formats").
const STARTUP_HEADER: usize = 4;
const HEADER: usize = 5;

/// Types of messages.
const QUERY: u8 = b'Q';
const UNLISTEN: &[u8] = b"Q\0\0\0\x0fUNLISTEN *\0";
const COMMAND_COMPLETE: u8 = b'C';

/// How the proxy handles a COMMIT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitAction {
    /// Passes the COMMIT and its response.
    Passed,
    /// Passes the COMMIT, and closes the connection instead of passing the response.
    AnswerLost,
    /// Passes the COMMIT, and never the response.
    AnswerHeld,
    /// Closes the connection instead of passing the COMMIT, so that PostgreSQL rolls back.
    Lost,
}

/// A proxy in front of a database. Dropping it closes its connections.
pub struct Proxy {
    /// The URL of the database through the proxy.
    pub url: String,
    shared: Arc<Shared>,
    listening: JoinHandle<()>,
}

struct Shared {
    socket: PathBuf,
    actions: Mutex<Box<dyn FnMut() -> CommitAction + Send>>,
    disrupted: watch::Sender<usize>,
    swallows: AtomicBool,
    unlistens: AtomicBool,
}

impl Proxy {
    /// Starts a proxy that passes everything.
    pub async fn new(url: &str) -> Self {
        let config: Config = url.parse().expect("a URL");
        let [Host::Unix(dir)] = config.get_hosts() else { panic!("one socket: {url}") };
        let user = config.get_user();
        let name = config.get_dbname();
        let shared = Arc::new(Shared {
            socket: dir.join(".s.PGSQL.5432"),
            actions: Mutex::new(Box::new(|| CommitAction::Passed)),
            disrupted: watch::Sender::new(0),
            swallows: AtomicBool::new(false),
            unlistens: AtomicBool::new(false),
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        Self {
            url: format!(
                "host=127.0.0.1 port={port} user={} dbname={}",
                user.expect("a user"),
                name.expect("a database")
            ),
            listening: tokio::spawn(listen(listener, shared.clone())),
            shared,
        }
    }

    /// Sets the fates of the next COMMITs. The proxy passes all later ones.
    pub fn next(&self, actions: &[CommitAction]) {
        let mut actions: VecDeque<CommitAction> = actions.iter().copied().collect();
        self.each(move || actions.pop_front().unwrap_or(CommitAction::Passed));
    }

    /// Sets the function that decides the fate of each COMMIT.
    pub fn each(&self, action: impl FnMut() -> CommitAction + Send + 'static) {
        *self.shared.actions.lock() = Box::new(action);
    }

    /// Accepts everything from now on, in both directions, and passes nothing.
    pub fn swallow(&self) {
        self.shared.swallows.store(true, Ordering::Relaxed);
    }

    /// From now on replaces LISTEN, so that the session gets a response and does not listen.
    pub fn unlisten(&self) {
        self.shared.unlistens.store(true, Ordering::Relaxed);
    }

    /// How many COMMITs did not pass, or their responses. These count once PostgreSQL has
    /// committed.
    pub fn disrupted(&self) -> usize {
        *self.shared.disrupted.borrow()
    }

    /// Waits until `disrupted` has reached a number.
    pub async fn until_disrupted(&self, times: usize) {
        let mut disrupted = self.shared.disrupted.subscribe();
        disrupted.wait_for(|disrupted| *disrupted >= times).await.expect("the sender is ours");
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.listening.abort();
    }
}

async fn listen(listener: TcpListener, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let (client, _) = accepted.expect("a connection");
                connections.spawn(forward_session(client, shared.clone()));
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Passes the messages of one session until one side closes it, or a fate does.
async fn forward_session(client: TcpStream, shared: Arc<Shared>) -> io::Result<()> {
    client.set_nodelay(true)?;
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = UnixStream::connect(&shared.socket).await?.into_split();
    let action = Mutex::new(CommitAction::Passed);
    tokio::select! {
        ended = client_to_server(BufReader::new(from_client), BufWriter::new(to_server), &action, &shared) => ended,
        ended = server_to_client(BufReader::new(from_server), BufWriter::new(to_client), &action, &shared) => ended,
    }
}

async fn client_to_server(
    mut from: BufReader<impl AsyncRead + Unpin>,
    mut to: impl AsyncWrite + Unpin,
    action: &Mutex<CommitAction>,
    shared: &Shared,
) -> io::Result<()> {
    // The service does not use TLS here, so a session begins with its startup message.
    let mut message = read(&mut from, STARTUP_HEADER).await?;
    loop {
        if message[0] == QUERY && message[HEADER..] == *b"COMMIT\0" {
            let chosen = shared.actions.lock()();
            *action.lock() = chosen;
            if chosen == CommitAction::Lost {
                shared.disrupted.send_modify(|disrupted| *disrupted += 1);
                return Ok(());
            }
        }
        if message[0] == QUERY
            && message[HEADER..].starts_with(b"LISTEN ")
            && shared.unlistens.load(Ordering::Relaxed)
        {
            message = UNLISTEN.to_vec();
        }
        if !shared.swallows.load(Ordering::Relaxed) {
            to.write_all(&message).await?;
        }
        if from.buffer().is_empty() {
            to.flush().await?;
        }
        message = read(&mut from, HEADER).await?;
    }
}

async fn server_to_client(
    mut from: BufReader<impl AsyncRead + Unpin>,
    mut to: impl AsyncWrite + Unpin,
    action: &Mutex<CommitAction>,
    shared: &Shared,
) -> io::Result<()> {
    loop {
        let message = read(&mut from, HEADER).await?;
        let action = *action.lock();
        // The responses to the statements that were sent together with the COMMIT come first.
        let is_end = message[0] == COMMAND_COMPLETE
            && [&b"COMMIT\0"[..], b"ROLLBACK\0"].contains(&&message[HEADER..]);
        if is_end && action != CommitAction::Passed {
            shared.disrupted.send_modify(|disrupted| *disrupted += 1);
            if action == CommitAction::AnswerHeld {
                std::future::pending::<()>().await;
            }
            return Ok(());
        }
        if !shared.swallows.load(Ordering::Relaxed) {
            to.write_all(&message).await?;
        }
        if from.buffer().is_empty() {
            to.flush().await?;
        }
    }
}

/// Reads one message. `header` is the length of its header, which ends with the length of the
/// message.
async fn read(from: &mut (impl AsyncBufRead + Unpin), header: usize) -> io::Result<Vec<u8>> {
    let mut message = vec![0; header];
    from.read_exact(&mut message).await?;
    let (_, length) = message.split_last_chunk().expect("four bytes");
    let length = u32::from_be_bytes(*length) as usize;
    message.resize(header - STARTUP_HEADER + length, 0);
    from.read_exact(&mut message[header..]).await?;
    Ok(message)
}
