//! Reads new events from the database and passes them to subscribers.
//!
//! Each namespace with subscribers has one tailer. It reads new events once, after a notification
//! or a poll, and publishes those that no failover can remove. A subscriber that falls behind reads
//! the table by itself until it reaches the tail. That way it misses nothing and delays no other
//! subscriber. Calls that wait for a decision are only woken.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use approval_api::names::{Namespace, Principal};
use approval_core::{approval::Operation, error::Error};
use approval_runtime::{
    restart::restart_on_panic,
    telemetry::{metrics::METRICS, outage::report_lost_events},
};
use approval_store::{
    Store,
    log::{Position, events::LoggedEvent},
};
use tokio::sync::{Notify, broadcast, watch};

use crate::retry::log_retry;

pub mod cursor;
mod lag;
mod subscription;
mod waiting;

use lag::LagTracker;
pub use subscription::Subscription;
pub use waiting::Waiter;
use waiting::Waiters;

/// The longest delay of an event whose notification was lost.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Events that the tail keeps. Subscribers that are further behind read the table.
const TAIL_CAPACITY: usize = 1024;

/// The maximum memory for the events of all tails, in bytes.
const MAX_CACHE_BYTES: usize = 8 * 1024 * 1024;

/// The maximum number of events in one read of the table. Each can have the largest context.
const MAX_PAGE_SIZE: i64 = 128;

/// Events in a subscriber's first read. The number doubles with each read, so that little memory is
/// used for a client that does not read.
const FIRST_PAGE_SIZE: i64 = 32;

/// The delay after a database error.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Follows logs. Cheap to clone.
#[derive(Clone)]
pub struct Feed {
    store: Store,
    /// For the tailers, so that subscribers do not delay them.
    tailer_store: Store,
    tails: Arc<Mutex<HashMap<Namespace, Weak<Tail>>>>,
    cache: Arc<Mutex<EventCache>>,
}

/// The newest events of all tails. If an event is no longer here, subscribers read the table.
#[derive(Default)]
struct EventCache {
    events: VecDeque<Arc<LoggedEvent>>,
    bytes: usize,
}

impl EventCache {
    fn insert(&mut self, logged: Arc<LoggedEvent>) {
        self.bytes += logged.bytes();
        self.events.push_back(logged);
        while self.bytes > MAX_CACHE_BYTES {
            let Some(oldest) = self.events.pop_front() else { return };
            self.bytes -= oldest.bytes();
        }
    }
}

/// The newest events of one log. It exists while it has a follower.
struct Tail {
    messages: broadcast::Sender<TailMessage>,
    /// The last published position. `None` until the tailer has found the log's end.
    published: watch::Sender<Option<Position>>,
    waiting: Waiters,
    wake: Arc<Notify>,
}

/// A message from a tailer to its subscribers.
#[derive(Clone)]
enum TailMessage {
    Event(Weak<LoggedEvent>),
    /// The log may have been replaced. Each subscriber must check its position.
    Resync,
}

impl TailMessage {
    /// `None` means that the subscriber must read the table.
    fn event(self) -> Option<Arc<LoggedEvent>> {
        match self {
            Self::Event(logged) => logged.upgrade(),
            Self::Resync => None,
        }
    }
}

impl Drop for Tail {
    /// Wakes the tailer, which exits if the log has no followers.
    fn drop(&mut self) {
        self.wake.notify_one();
    }
}

impl Feed {
    /// Creates a feed. It does nothing until [`run`](Self::run).
    pub fn new(store: Store) -> Self {
        Self {
            tailer_store: store.for_background(),
            store,
            tails: Arc::default(),
            cache: Arc::default(),
        }
    }

    /// The same feed for one principal. Its subscriptions share a small number of connections.
    pub fn for_reader(&self, principal: &Principal) -> Self {
        Self { store: self.store.for_reader(principal), ..self.clone() }
    }

    /// Runs the feed until it is dropped: exchanges notifications with other servers, and polls.
    pub async fn run(self) {
        tokio::join!(
            restart_on_panic("sending wake-ups", || self.store.send_wake_ups()),
            restart_on_panic("receiving wake-ups", || self.receive_wake_ups()),
            restart_on_panic("passing wake-ups on", || self.forward_wake_ups()),
            restart_on_panic("polling the logs", || self.poll())
        );
    }

    /// Follows a log after a position.
    pub fn subscribe(&self, namespace: &Namespace, after: Position) -> Subscription {
        Subscription::new(self.store.clone(), namespace.clone(), self.tail(namespace), after)
    }

    /// Waits for the decision on an operation, from now on.
    pub fn wait_for(&self, namespace: &Namespace, operation: &Operation) -> Waiter {
        Waiter::new(self.tail(namespace), operation)
    }

    /// The tail of a log. Starts its tailer if there is none.
    fn tail(&self, namespace: &Namespace) -> Arc<Tail> {
        let mut tails = self.tails.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(tail) = tails.get(namespace).and_then(Weak::upgrade) {
            return tail;
        }
        let tail = Arc::new(Tail {
            messages: broadcast::channel(TAIL_CAPACITY).0,
            published: watch::channel(None).0,
            waiting: Waiters::default(),
            wake: Arc::default(),
        });
        tails.insert(namespace.clone(), Arc::downgrade(&tail));
        let store = self.tailer_store.clone();
        let cache = self.cache.clone();
        let namespace = namespace.clone();
        let followed = Arc::downgrade(&tail);
        tokio::spawn(async move {
            let work = || follow(&store, &namespace, &followed, &cache);
            restart_on_panic("following a log", work).await;
        });
        tail
    }

    /// The tails in use. Forgets the others.
    fn in_use(&self) -> Vec<(Namespace, Arc<Tail>)> {
        let mut tails = self.tails.lock().unwrap_or_else(PoisonError::into_inner);
        tails.retain(|_, tail| tail.strong_count() > 0);
        tails.iter().filter_map(|(name, tail)| Some((name.clone(), tail.upgrade()?))).collect()
    }

    fn wake_all(&self) {
        self.in_use().iter().for_each(|(_, tail)| tail.wake.notify_one());
    }

    async fn receive_wake_ups(&self) {
        loop {
            let failure = self.store.receive_wake_ups(|| self.wake_all()).await;
            failure.log("no notifications from other servers; polling instead");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn forward_wake_ups(&self) {
        let mut wake_ups = self.store.announcer().listen();
        loop {
            match wake_ups.recv().await {
                Ok(namespace) => {
                    let tails = self.tails.lock().unwrap_or_else(PoisonError::into_inner);
                    if let Some(tail) = tails.get(&namespace).and_then(Weak::upgrade) {
                        tail.wake.notify_one();
                    }
                }
                Err(broadcast::error::RecvError::Lagged(_)) => self.wake_all(),
                // This task holds the store, so the channel never closes.
                Err(broadcast::error::RecvError::Closed) => return,
            }
        }
    }

    /// Polls all logs in use with one statement, even without an error: a connection that looks
    /// healthy may deliver no notifications.
    async fn poll(&self) {
        let mut lag = LagTracker::default();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let in_use: HashMap<Namespace, Arc<Tail>> = self.in_use().into_iter().collect();
            lag.retain(|namespace| in_use.contains_key(namespace));
            if in_use.is_empty() {
                METRICS.feed_lag.set(0.0);
                continue;
            }
            let namespaces: Vec<Namespace> = in_use.keys().cloned().collect();
            match self.tailer_store.heads(&namespaces).await {
                Ok(heads) => {
                    for (namespace, head) in heads {
                        let Some(tail) = in_use.get(&namespace) else { continue };
                        let published = *tail.published.borrow();
                        if published != Some(head) {
                            tail.wake.notify_one();
                        }
                        lag.observe(namespace, published, head);
                    }
                }
                Err(failure) => failure.log("cannot poll the event logs"),
            }
            METRICS.feed_lag.set(lag.longest().as_secs_f64());
        }
    }
}

/// The tailer: publishes new events whenever it is woken, until nobody follows the log.
async fn follow(
    store: &Store,
    namespace: &Namespace,
    tail: &Weak<Tail>,
    cache: &Mutex<EventCache>,
) {
    let Some(wake) = tail.upgrade().map(|tail| tail.wake.clone()) else {
        return;
    };
    loop {
        {
            let Some(tail) = tail.upgrade() else { return };
            if let Err(error) = publish(store, namespace, &tail, cache).await {
                log_retry(&error, &format!("cannot read the event log; retrying ({namespace})"));
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
        }
        wake.notified().await;
    }
}

async fn publish(
    store: &Store,
    namespace: &Namespace,
    tail: &Tail,
    cache: &Mutex<EventCache>,
) -> Result<(), Error> {
    let published = *tail.published.borrow();
    let Some(mut published) = published else {
        let log = store.confirmed_log(namespace).await?;
        tail.published.send_replace(Some(log.end()));
        // Subscribers read earlier events from the table, and waiting calls ask the executor.
        tail.waiting.notify_all();
        return Ok(());
    };
    loop {
        let page = match store.confirmed_events_after(namespace, published, MAX_PAGE_SIZE).await {
            Ok(page) => page,
            Err(changed @ (Error::HistoryChanged | Error::CursorExpired)) => {
                if changed == Error::HistoryChanged {
                    report_lost_events(namespace, published.revision);
                }
                // The tailer starts again at the end of the log. Subscribers check their own
                // positions.
                tail.published.send_replace(None);
                let _ = tail.messages.send(TailMessage::Resync);
                return Err(changed);
            }
            Err(error) => return Err(error),
        };
        let Some(last) = page.last() else { return Ok(()) };
        published = Position { revision: last.revision, tag: last.tag };
        // Publish the position before the events, so that a subscriber that drops an early event
        // finds it in the table.
        tail.published.send_replace(Some(published));
        for logged in page {
            if let Some(event) = logged.approval_event() {
                tail.waiting.notify(event);
            }
            let logged = Arc::new(logged);
            // Without a subscriber, the event is not kept.
            if tail.messages.send(TailMessage::Event(Arc::downgrade(&logged))).is_ok() {
                cache.lock().unwrap_or_else(PoisonError::into_inner).insert(logged);
            }
        }
    }
}
