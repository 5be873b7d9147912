//! Events arrive without the wake-ups of other servers, since the feed also polls.

use std::time::{Duration, Instant};

use approval_client::proto::{WatchApprovalsResponse, WatchStart};
use tonic::Streaming;

use super::read_up_to;
use crate::{
    database::Database,
    edit::Edit,
    poll::eventually,
    relay::Relay,
    server::{Process, ServerBuilder},
    stream_check::{self, EventCoverage, check_log, check_stream},
    watch::{from, next},
};

/// Events in a test. Each is written after the one before has arrived.
const EVENTS: i64 = 5;

/// Much longer than the time between two polls.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Sessions that listen for wake-ups.
const COUNT_LISTENERS: &str = "SELECT count(*) FROM pg_stat_activity
    WHERE datname = current_database() AND (query LIKE 'LISTEN%' OR query LIKE 'SELECT /* ping()%')";

/// A server that listens through a proxy, and another one that writes.
struct Servers {
    database: Database,
    proxy: Relay,
    watched: Process,
    written: Process,
    stream: Streaming<WatchApprovalsResponse>,
    history: Vec<WatchApprovalsResponse>,
}

impl Servers {
    async fn new() -> Self {
        let database = Database::new().await;
        let proxy = Relay::to_database(&database.url).await;
        let settings = [("DATABASE__NOTIFY_URL", proxy.url.as_str())];
        let (watched, written) = tokio::join!(
            ServerBuilder::new(&database.url).settings(&settings).spawn(),
            ServerBuilder::new(&database.url).spawn()
        );
        let viewer = watched.caller("viewer").await;
        let mut stream = viewer.watch(from(WatchStart::Oldest)).await.expect("a stream");
        let history = vec![next(&mut stream).await];
        Self { database, proxy, watched, written, stream, history }
    }

    async fn until_listening(&self, sessions: i64) {
        let listen = async || self.database.count(COUNT_LISTENERS).await == sessions;
        let waited =
            tokio::time::timeout(TEST_TIMEOUT, eventually("the sessions listen", listen)).await;
        assert!(waited.is_ok(), "{sessions} sessions should listen");
    }

    /// Ends the sessions that listen.
    async fn end_listening(&self) {
        let terminate =
            COUNT_LISTENERS.must_replace("count(*)", "count(pg_terminate_backend(pid))");
        assert_eq!(self.database.count(&terminate).await, 2);
    }

    /// Writes through one server and waits for the events at the other.
    async fn write_and_watch(&mut self, fault: &str) {
        let backend = self.written.caller("backend").await;
        let reached = stream_check::entries(&self.history).len();
        let first = i64::try_from(reached).expect("fits") + 1;
        let mut delays = Vec::new();
        for revision in first..first + EVENTS {
            backend.require(&format!("w{revision}"), "secret_write").await;
            let written = Instant::now();
            let arrives = read_up_to(&mut self.stream, revision, &mut self.history);
            let arrived = tokio::time::timeout(TEST_TIMEOUT, arrives).await;
            arrived.expect("the poll finds it").expect("the stream goes on");
            delays.push(written.elapsed());
        }
        println!("{fault}: from the answer to the subscriber {delays:?}");
        assert_eq!(check_stream(&self.history, EventCoverage::All), []);
        assert_eq!(check_log(&self.history, &stream_check::log(&self.database.url).await), []);
    }
}

/// The connection looks healthy until the server uses it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn events_arrive_when_the_listening_connection_is_blackholed() {
    let mut servers = Servers::new().await;
    servers.until_listening(2).await;
    servers.write_and_watch("wake-ups arrive").await;
    servers.proxy.swallow();
    servers.write_and_watch("everything is swallowed").await;
}

/// The connection works but delivers no notifications. A server that starts in this state prints
/// the remedy and exits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn events_arrive_when_the_session_does_not_listen() {
    let mut servers = Servers::new().await;
    servers.until_listening(2).await;
    servers.proxy.unlisten();
    servers.end_listening().await;
    // Only the session of the other server. The proxy replaces LISTEN of this one.
    servers.until_listening(1).await;
    servers.write_and_watch("UNLISTEN behind its back").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_terminated_listening_connection_is_replaced() {
    let mut servers = Servers::new().await;
    servers.until_listening(2).await;
    servers.end_listening().await;
    servers.write_and_watch("terminated").await;
    servers.until_listening(2).await;
    assert!(servers.watched.child.id().is_some());
    servers.write_and_watch("listening again").await;
}
