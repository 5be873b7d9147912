//! Clients and subscribers at work, and the record of it.

use std::{
    collections::HashMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use approval_client::proto::WatchApprovalsResponse;
use fastrand::Rng;
use futures_util::future::join_all;
use parking_lot::Mutex;
use test_support::{
    database::connect,
    harness::Caller,
    history::{
        client::{Address, Client, RecentApprovals},
        outcome::{read, stops, tree_changes, uses},
        record::{Call, History, Terms},
    },
    poll::eventually,
    stream_check::{self as feed, EventCoverage, check_log, check_stream},
};
use tokio::{
    sync::watch,
    task::{JoinError, JoinHandle},
};

use super::subscriber;

/// The workspaces and their first parents. Clients move and delete them, but only within `tree`.
const TREE: [(&str, &str); 4] = [("tree", ""), ("spare", "tree"), ("w1", "tree"), ("w2", "w1")];

/// Subscribers alternate between these. The second sees only `tree`.
const SUBSCRIBERS: [&str; 2] = ["viewer", "tree-approver"];

/// How many clients there are, and how fast they call.
pub struct TrafficConfig {
    pub clients: usize,
    pub subscribers: usize,
    /// Each client makes at least so many calls.
    pub calls_of_each: usize,
    /// Milliseconds between two calls of a client.
    pub pause: Range<u64>,
}

pub struct Traffic {
    began: Instant,
    enough: Arc<AtomicBool>,
    /// When the latest successful write began.
    last_write: Arc<Mutex<Duration>>,
    clients: Vec<JoinHandle<Vec<Call>>>,
    end: watch::Sender<Option<i64>>,
    subscribers: Vec<JoinHandle<Vec<WatchApprovalsResponse>>>,
}

impl Traffic {
    pub async fn start(servers: &[Address], config: &TrafficConfig, rng: &mut Rng) -> Self {
        let admin = Caller::lazy(servers[0].borrow().unwrap(), "admin");
        for (workspace, parent) in TREE {
            // A COMMIT may be lost here, too. Then the second attempt finds the workspace.
            eventually("the workspace is stored", async || {
                admin.put_workspace(workspace, parent).await.is_ok()
            })
            .await;
        }
        let began = Instant::now();
        let board = Arc::new(RecentApprovals::default());
        let enough = Arc::new(AtomicBool::new(false));
        let last_write = Arc::new(Mutex::new(Duration::ZERO));
        let clients = (0..config.clients).map(|number| {
            let client = Client {
                number,
                rng: rng.fork(),
                began,
                servers: servers.to_vec(),
                board: board.clone(),
                calls: Vec::new(),
                callers: HashMap::new(),
            };
            tokio::spawn(work(
                client,
                config.calls_of_each,
                config.pause.clone(),
                enough.clone(),
                last_write.clone(),
            ))
        });
        let clients = clients.collect();
        let (end, ending) = watch::channel(None);
        let subscribers = SUBSCRIBERS.into_iter().cycle().take(config.subscribers).map(|subject| {
            let rng = rng.fork();
            tokio::spawn(subscriber::follow(servers.to_vec(), subject, rng, ending.clone()))
        });
        Self { began, enough, last_write, clients, end, subscribers: subscribers.collect() }
    }

    /// The time, as it is recorded.
    pub fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Waits until a write that begins from now on has succeeded.
    pub async fn until_a_write_succeeds(&self) {
        let now = self.now();
        eventually("a write succeeds", async || *self.last_write.lock() > now).await;
    }

    /// Stops the clients, the subscribers and then the servers. Returns the history, and what
    /// the clients and subscribers found wrong.
    pub async fn end<S>(self, servers: S, url: &str, terms: Terms) -> (History, Vec<String>) {
        self.enough.store(true, Ordering::Relaxed);
        let mut violations = Vec::new();
        let calls = without_panics(join_all(self.clients).await, &mut violations);
        self.end.send_replace(feed::log(url).await.last().map(|last| last.revision));
        let subscribers = without_panics(join_all(self.subscribers).await, &mut violations);
        drop(servers);

        let (events, rows) = read(&connect(url).await).await;
        let uses = uses(&connect(url).await).await;
        let stops = stops(&connect(url).await).await;
        let tree_changes = tree_changes(&connect(url).await).await;
        let log = feed::log(url).await;
        for (sent, subject) in subscribers.iter().zip(SUBSCRIBERS.into_iter().cycle()) {
            // Background jobs continued after the subscriber had left.
            let reached = sent.last().map_or(0, test_support::watch::revision);
            let mut expected = log.clone();
            expected.retain(|entry| entry.revision <= reached);
            let mut coverage = EventCoverage::All;
            if subject == "tree-approver" {
                expected.retain(|entry| TREE.iter().any(|(id, _)| entry.workspace == *id));
                coverage = EventCoverage::Some;
            }
            let found = check_stream(sent, coverage).into_iter().chain(check_log(sent, &expected));
            violations.extend(found.map(|violation| format!("a subscriber: {violation:?}")));
        }
        let calls = calls.into_iter().flatten().collect();
        (
            History { calls, events, rows, uses, stops, tree_changes, terms, ..History::default() },
            violations,
        )
    }
}

async fn work(
    mut client: Client,
    calls: usize,
    pause: Range<u64>,
    enough: Arc<AtomicBool>,
    last_write: Arc<Mutex<Duration>>,
) -> Vec<Call> {
    while client.calls.len() < calls || !enough.load(Ordering::Relaxed) {
        client.step().await;
        if let Some(write) = client.calls.last().filter(|call| call.is_acknowledged_write()) {
            let mut last_write = last_write.lock();
            *last_write = write.began.max(*last_write);
        }
        // Leave the processor to the others for a while.
        tokio::time::sleep(Duration::from_millis(client.rng.u64(pause.clone()))).await;
    }
    client.calls
}

/// A client or subscriber panics when a server violates the API.
fn without_panics<T>(ended: Vec<Result<T, JoinError>>, violations: &mut Vec<String>) -> Vec<T> {
    let ended = ended.into_iter().map(|it| it.map_err(|panic| violations.push(panic.to_string())));
    ended.filter_map(Result::ok).collect()
}
