//! Faults in PostgreSQL's protocol: the relay can lose a COMMIT, its response, or a LISTEN. It also
//! records the statements that it passes.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    io,
    path::Path,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncBufRead, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, BufWriter},
    net::{TcpStream, UnixStream},
    sync::watch,
};
use tokio_postgres::{Config, config::Host};

use super::{Relay, Upstream, breakpoint::Breakpoint, round_trips::Tracer};
use crate::database::label;

/// The length of a message's header. The first message of a session has no type (PostgreSQL
/// documentation, "Message Formats").
const STARTUP_HEADER: usize = 4;
const HEADER: usize = 5;

/// Types of messages.
const QUERY: u8 = b'Q';
const PARSE: u8 = b'P';
const BIND: u8 = b'B';
const UNLISTEN: &[u8] = b"Q\0\0\0\x0fUNLISTEN *\0";
const BIND_COMPLETE: u8 = b'2';
const ERROR_RESPONSE: u8 = b'E';
const COMMAND_COMPLETE: u8 = b'C';
const READY_FOR_QUERY: u8 = b'Z';

/// How the relay handles a COMMIT.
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

pub(super) struct Faults {
    actions: Mutex<Box<dyn FnMut() -> CommitAction + Send>>,
    disrupted: watch::Sender<usize>,
    swallows: AtomicBool,
    unlistens: AtomicBool,
    held_label: Mutex<Option<&'static str>>,
    statement_timeouts: AtomicUsize,
    sessions: Mutex<Vec<SessionLog>>,
    pub(super) tracer: Tracer,
    pub(super) breakpoint: Breakpoint,
    response_bytes: AtomicUsize,
}

/// The labels of one session's statements. An unlabelled statement is recorded in full.
#[derive(Default)]
struct SessionLog {
    prepared: HashMap<String, String>,
    executed: Vec<String>,
    /// The prepared statements that were sent, and that PostgreSQL has not started to answer.
    unanswered: VecDeque<String>,
    /// Complete texts, because variants of a statement can share a label.
    parsed: HashSet<String>,
    reparsed: Vec<String>,
}

impl SessionLog {
    /// Returns the statement that the message executes, if any.
    fn record(&mut self, message: &[u8]) -> Option<&String> {
        let executed_before = self.executed.len();
        let mut strings = message[HEADER..].split(|byte| *byte == 0).map(String::from_utf8_lossy);
        match (message[0], strings.next(), strings.next()) {
            (QUERY, Some(text), _) => {
                // Transaction control has no label.
                if label(&text).is_some() {
                    self.record_parse(&text);
                }
                self.executed.push(text.into_owned());
            }
            (PARSE, Some(name), Some(text)) => {
                self.record_parse(&text);
                self.prepared.insert(name.into_owned(), label(&text).unwrap_or(&text).to_owned());
            }
            (BIND, _portal, Some(name)) => {
                let statement = &self.prepared[&*name];
                self.executed.push(statement.clone());
                self.unanswered.push_back(statement.clone());
            }
            _ => {}
        }
        self.executed.get(executed_before)
    }

    fn record_parse(&mut self, text: &str) {
        if !self.parsed.insert(text.to_owned()) {
            self.reparsed.push(label(text).unwrap_or(text).to_owned());
        }
    }
}

impl Default for Faults {
    fn default() -> Self {
        Self {
            actions: Mutex::new(Box::new(|| CommitAction::Passed)),
            disrupted: watch::Sender::new(0),
            swallows: AtomicBool::new(false),
            unlistens: AtomicBool::new(false),
            held_label: Mutex::default(),
            statement_timeouts: AtomicUsize::new(0),
            sessions: Mutex::default(),
            tracer: Tracer::default(),
            breakpoint: Breakpoint::default(),
            response_bytes: AtomicUsize::new(0),
        }
    }
}

fn socket_of(config: &Config) -> Upstream {
    let [Host::Unix(dir)] = config.get_hosts() else { panic!("not one socket: {config:?}") };
    Upstream::Postgres(dir.join(".s.PGSQL.5432"))
}

impl Relay {
    /// Starts a relay in front of a database. At first it passes everything.
    pub async fn to_database(url: &str) -> Self {
        let config: Config = url.parse().unwrap();
        let user = config.get_user().unwrap();
        let name = config.get_dbname().unwrap();
        let relay = Self::start(socket_of(&config), Duration::ZERO).await;
        let port = relay.address.port();
        Self { url: format!("host=127.0.0.1 port={port} user={user} dbname={name}"), ..relay }
    }

    /// Sends new connections to another cluster, as when a name moves. Open ones stay.
    pub fn redirect(&self, url: &str) {
        *self.shared.upstream.lock() = socket_of(&url.parse().unwrap());
    }

    /// Sets the fates of the next COMMITs. The relay passes all later ones.
    pub fn next(&self, actions: &[CommitAction]) {
        let mut actions: VecDeque<CommitAction> = actions.iter().copied().collect();
        self.each(move || actions.pop_front().unwrap_or(CommitAction::Passed));
    }

    /// Sets the function that decides the fate of each COMMIT.
    pub fn each(&self, action: impl FnMut() -> CommitAction + Send + 'static) {
        *self.shared.faults.actions.lock() = Box::new(action);
    }

    /// Accepts everything from now on, in both directions, and passes nothing.
    pub fn swallow(&self) {
        self.shared.faults.swallows.store(true, Ordering::Relaxed);
    }

    /// From now on replaces LISTEN, so that the session gets a response and does not listen.
    pub fn unlisten(&self) {
        self.shared.faults.unlistens.store(true, Ordering::Relaxed);
    }

    /// From now on, a session passes nothing more once it runs the statement with this label.
    pub fn hold_statement(&self, label: &'static str) {
        *self.shared.faults.held_label.lock() = Some(label);
    }

    /// How many COMMITs did not pass, or their responses. These count once PostgreSQL has
    /// committed.
    pub fn disrupted(&self) -> usize {
        *self.shared.faults.disrupted.borrow()
    }

    /// How many statements PostgreSQL has cancelled. Lock timeouts have another code.
    pub fn statement_timeouts(&self) -> usize {
        self.shared.faults.statement_timeouts.load(Ordering::Relaxed)
    }

    /// How many bytes PostgreSQL has sent, in all sessions.
    pub fn bytes_from_database(&self) -> usize {
        self.shared.faults.response_bytes.load(Ordering::Relaxed)
    }

    /// The statements that each session has run, in order: their labels, or else their texts.
    pub fn statements(&self) -> Vec<Vec<String>> {
        self.shared.faults.sessions.lock().iter().map(|log| log.executed.clone()).collect()
    }

    /// How often the statement with this label has run.
    pub fn runs_of(&self, label: &str) -> usize {
        self.statements().iter().flatten().filter(|statement| *statement == label).count()
    }

    /// The statements that a session has parsed again, since the last call of this method.
    pub fn take_reparsed(&self) -> Vec<String> {
        let mut sessions = self.shared.faults.sessions.lock();
        sessions.iter_mut().flat_map(|log| std::mem::take(&mut log.reparsed)).collect()
    }

    /// Waits until `disrupted` has reached a number.
    pub async fn until_disrupted(&self, times: usize) {
        let mut disrupted = self.shared.faults.disrupted.subscribe();
        disrupted.wait_for(|disrupted| *disrupted >= times).await.expect("the sender is ours");
    }
}

/// Passes the messages of one session until one side closes it, or a fate does.
pub(super) async fn forward_session(
    client: TcpStream,
    socket: &Path,
    faults: &Faults,
) -> io::Result<()> {
    client.set_nodelay(true)?;
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = UnixStream::connect(socket).await?.into_split();
    let action = Mutex::new(CommitAction::Passed);
    let session = {
        let mut sessions = faults.sessions.lock();
        sessions.push(SessionLog::default());
        sessions.len() - 1
    };
    tokio::select! {
        ended = client_to_server(BufReader::new(from_client), BufWriter::new(to_server), &action, session, faults) => ended,
        ended = server_to_client(BufReader::new(from_server), BufWriter::new(to_client), &action, session, faults) => ended,
    }
}

async fn client_to_server(
    mut from: BufReader<impl AsyncRead + Unpin>,
    mut to: impl AsyncWrite + Unpin,
    action: &Mutex<CommitAction>,
    session: usize,
    faults: &Faults,
) -> io::Result<()> {
    // The service does not use TLS here, so a session begins with its startup message.
    let mut message = read(&mut from, STARTUP_HEADER).await?;
    loop {
        let statement = faults.sessions.lock()[session].record(&message).cloned();
        if let Some(statement) = statement {
            faults.tracer.record_statement(session, &statement);
            let held_label = *faults.held_label.lock();
            if held_label.is_some_and(|label| label == statement) {
                std::future::pending::<()>().await;
            }
        }
        if message[0] == QUERY && message.ends_with(b"COMMIT\0") {
            let chosen = faults.actions.lock()();
            *action.lock() = chosen;
            if chosen == CommitAction::Lost {
                faults.disrupted.send_modify(|disrupted| *disrupted += 1);
                return Ok(());
            }
        }
        if message[0] == QUERY
            && message[HEADER..].starts_with(b"LISTEN ")
            && faults.unlistens.load(Ordering::Relaxed)
        {
            message = UNLISTEN.to_vec();
        }
        if !faults.swallows.load(Ordering::Relaxed) {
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
    session: usize,
    faults: &Faults,
) -> io::Result<()> {
    loop {
        let message = read(&mut from, HEADER).await?;
        faults.response_bytes.fetch_add(message.len(), Ordering::Relaxed);
        if message[0] == ERROR_RESPONSE && String::from_utf8_lossy(&message).contains("C57014\0") {
            faults.statement_timeouts.fetch_add(1, Ordering::Relaxed);
        }
        if message[0] == BIND_COMPLETE {
            let answered = faults.sessions.lock()[session].unanswered.pop_front();
            faults.breakpoint.hold_response(&answered.unwrap_or_default()).await;
        }
        if message[0] == READY_FOR_QUERY {
            faults.tracer.record_response(session).await;
        }
        let action = *action.lock();
        // The responses to the statements that were sent together with the COMMIT come first.
        let is_end = message[0] == COMMAND_COMPLETE
            && [&b"COMMIT\0"[..], b"ROLLBACK\0"].contains(&&message[HEADER..]);
        if is_end && action != CommitAction::Passed {
            faults.disrupted.send_modify(|disrupted| *disrupted += 1);
            if action == CommitAction::AnswerHeld {
                std::future::pending::<()>().await;
            }
            return Ok(());
        }
        if !faults.swallows.load(Ordering::Relaxed) {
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
    let (_, length) = message.split_last_chunk().unwrap();
    let length = u32::from_be_bytes(*length) as usize;
    message.resize(header - STARTUP_HEADER + length, 0);
    from.read_exact(&mut message[header..]).await?;
    Ok(message)
}
