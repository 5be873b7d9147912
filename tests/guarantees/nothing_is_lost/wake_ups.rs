//! Servers wake each other with NOTIFY. Events arrive even without it, because the feed also polls.

use std::time::Duration;

use approval_client::proto::{WatchApprovalsResponse, WatchStart};
use test_support::{
    database::Database,
    edit::Edit,
    relay::Relay,
    requests::write_secret,
    server::{Process, ServerBuilder},
    stream_check::{self, EventCoverage, check_log, check_stream},
    watch::{from, next},
};
use tokio::time::timeout;

use super::{COUNT_LISTENERS, Stream, read_up_to};

/// Much longer than the time between two polls.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// One server writes, and a subscriber watches on another, which listens through a relay.
struct Servers {
    database: Database,
    relay: Relay,
    watching: Process,
    writing: Process,
    stream: Stream,
    history: Vec<WatchApprovalsResponse>,
}

impl Servers {
    /// Returns once both servers listen.
    async fn new() -> Self {
        let database = Database::new().await;
        let relay = Relay::to_database(&database.url).await;
        let settings = [("DATABASE__NOTIFY_URL", relay.url.as_str())];
        let (watching, writing) = tokio::join!(
            ServerBuilder::new(&database.url).settings(&settings).spawn(),
            ServerBuilder::new(&database.url).spawn()
        );

        let viewer = watching.caller("viewer").await;
        let mut stream = viewer.watch(from(WatchStart::Oldest)).await.unwrap();
        let history = vec![next(&mut stream).await];

        let servers = Self { database, relay, watching, writing, stream, history };
        servers.until_sessions_listen(2).await;
        servers
    }

    async fn until_sessions_listen(&self, count: i64) {
        let listening = self.database.until_count(COUNT_LISTENERS, count..=count);
        assert!(timeout(TEST_TIMEOUT, listening).await.is_ok(), "{count} sessions should listen");
    }

    async fn terminate_listening_sessions(&self) {
        let terminate =
            COUNT_LISTENERS.must_replace("count(*)", "count(pg_terminate_backend(pid))");
        assert_eq!(self.database.count(&terminate).await, 2);
    }

    /// Writes five events, each after the subscriber has received the one before.
    async fn assert_events_arrive(&mut self) {
        let backend = self.writing.caller("backend").await;
        let head = i64::try_from(stream_check::entries(&self.history).len()).unwrap();

        for revision in head + 1..=head + 5 {
            backend.require_pending(write_secret(&format!("w{revision}"))).await;
            let arrival = read_up_to(&mut self.stream, revision, &mut self.history);
            timeout(TEST_TIMEOUT, arrival).await.expect("the event should arrive").unwrap();
        }

        assert_eq!(check_stream(&self.history, EventCoverage::All), []);
        assert_eq!(check_log(&self.history, &stream_check::log(&self.database.url).await), []);
    }
}

/// The connection looks healthy until the server uses it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn events_arrive_when_the_listening_connection_is_blackholed() {
    let mut servers = Servers::new().await;
    servers.assert_events_arrive().await;

    servers.relay.swallow();

    servers.assert_events_arrive().await;
}

/// The connection works, but delivers no notifications. A server that starts in this state prints
/// the remedy and exits, so the fault begins later here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn events_arrive_when_the_session_does_not_listen() {
    let mut servers = Servers::new().await;

    // Both servers reconnect, but the relay replaces the watching server's LISTEN with UNLISTEN.
    servers.relay.unlisten();
    servers.terminate_listening_sessions().await;
    servers.until_sessions_listen(1).await;

    servers.assert_events_arrive().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn terminated_listening_connection_is_replaced() {
    let mut servers = Servers::new().await;

    servers.terminate_listening_sessions().await;
    servers.assert_events_arrive().await;

    servers.until_sessions_listen(2).await;
    assert_eq!(servers.watching.child.try_wait().unwrap(), None, "the server has exited");
    servers.assert_events_arrive().await;
}
