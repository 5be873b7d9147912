//! Reads new events from the database and passes them to subscribers.
//!
//! One tailer reads all changed logs together, after a notification or a poll, and publishes the
//! events that no failover can remove. A subscriber at the end of its log is parked, and is woken
//! only by events of its [`Topic`]s. A subscriber that is behind reads a shared cache, and fills it
//! from the table where it has a gap. So nothing is queued for a slow subscriber, and it misses
//! nothing. Calls that wait for a decision are only woken.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use approval_api::names::Namespace;
use approval_core::approval::{Approval, Operation};
use approval_runtime::{restart::restart_on_panic, telemetry::metrics::METRICS};
use approval_store::{Store, log::Position};
use parking_lot::Mutex;
use tokio::sync::broadcast;

mod cache;
pub mod cursor;
mod lag;
mod subscribers;
mod subscription;
mod tail;
mod tailer;
mod waiter;
mod waiting;

use lag::LagTracker;
pub use subscribers::Topic;
pub use subscription::Subscription;
use tail::Tail;
use tailer::Tailer;
pub use waiter::Waiter;

/// The time between polls. With at most [`MAX_LOGS_PER_POLL`] logs, it is also the longest delay
/// after a lost notification.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Further logs wait for the next polls, so that idle tenants cost the database little.
const MAX_LOGS_PER_POLL: usize = 1_000;

/// The delay after a database error.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Follows logs. Cheap to clone.
#[derive(Clone)]
pub struct Feed {
    store: Store,
    tails: Arc<Mutex<HashMap<Namespace, Weak<Tail>>>>,
    tailer: Arc<Tailer>,
}

impl Feed {
    /// Creates a feed. It does nothing until [`run`](Self::run).
    pub fn new(store: Store) -> Self {
        Self { store, tails: Arc::default(), tailer: Arc::default() }
    }

    /// The same feed, whose subscriptions read through one principal's handle.
    pub fn with_store(&self, store: Store) -> Self {
        Self { store, tails: self.tails.clone(), tailer: self.tailer.clone() }
    }

    /// Runs the feed until it is dropped.
    pub async fn run(self) {
        // Subscribers cannot use up these connections.
        let store = self.store.for_background();
        tokio::join!(
            restart_on_panic("sending wake-ups", || self.store.send_wake_ups()),
            restart_on_panic("receiving wake-ups", || self.receive_wake_ups()),
            restart_on_panic("passing wake-ups on", || self.forward_wake_ups()),
            restart_on_panic("polling the logs", || self.poll(&store)),
            restart_on_panic("following the logs", || {
                self.wake_all();
                self.tailer.run(&store)
            })
        );
    }

    /// Follows the events of some topics after a position.
    pub fn subscribe(
        &self,
        namespace: &Namespace,
        after: Position,
        topics: Vec<Topic>,
    ) -> Subscription {
        let tail = self.tail(namespace);
        Subscription::new(self.store.clone(), self.tailer.clone(), tail, after, topics)
    }

    /// Waits for the decision on an operation, from now on.
    pub fn wait_for(&self, namespace: &Namespace, operation: &Operation) -> Waiter {
        Waiter::new(self.tail(namespace), operation)
    }

    /// Wakes the calls that wait for a request, without a read of the log. The commit that approved
    /// the request must be confirmed.
    pub fn notify_approved(&self, approval: &Approval) {
        if let Some(tail) = self.existing_tail(&approval.request.namespace) {
            tail.waiting.notify_approved(approval);
        }
    }

    fn tail(&self, namespace: &Namespace) -> Arc<Tail> {
        let mut tails = self.tails.lock();
        if let Some(tail) = tails.get(namespace).and_then(Weak::upgrade) {
            return tail;
        }
        let tail = Arc::new(Tail::new(namespace.clone()));
        tails.insert(namespace.clone(), Arc::downgrade(&tail));
        self.tailer.request_read(&tail);
        tail
    }

    fn existing_tail(&self, namespace: &Namespace) -> Option<Arc<Tail>> {
        self.tails.lock().get(namespace)?.upgrade()
    }

    /// The namespaces that somebody follows. Forgets the others.
    fn in_use(&self) -> Vec<Namespace> {
        let mut tails = self.tails.lock();
        tails.retain(|_, tail| tail.strong_count() > 0);
        tails.keys().cloned().collect()
    }

    fn wake(&self, namespace: &Namespace) {
        if let Some(tail) = self.existing_tail(namespace) {
            self.tailer.request_read(&tail);
        }
    }

    fn wake_all(&self) {
        self.in_use().iter().for_each(|namespace| self.wake(namespace));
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
                Ok(namespace) => self.wake(&namespace),
                Err(broadcast::error::RecvError::Lagged(_)) => self.wake_all(),
                // This task holds the store, so the channel never closes.
                Err(broadcast::error::RecvError::Closed) => return,
            }
        }
    }

    /// Polls the logs in use, even without an error: a connection that looks healthy may deliver no
    /// notifications.
    async fn poll(&self, store: &Store) {
        let mut lag = LagTracker::default();
        let mut remaining = Vec::new();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if remaining.is_empty() {
                remaining = self.in_use();
            }
            let namespaces = remaining.split_off(remaining.len().saturating_sub(MAX_LOGS_PER_POLL));
            if !namespaces.is_empty() {
                self.poll_once(store, namespaces, &mut lag).await;
            }
            lag.retain(|namespace, goal| {
                let Some(tail) = self.existing_tail(namespace) else { return false };
                tail.state().published().is_none_or(|published| published.revision < goal)
            });
            METRICS.feed_lag.set(lag.longest().as_secs_f64());
        }
    }

    async fn poll_once(&self, store: &Store, namespaces: Vec<Namespace>, lag: &mut LagTracker) {
        let logs = match store.logs(&namespaces).await {
            Ok(logs) => logs,
            Err(failure) => return failure.log("cannot poll the event logs"),
        };
        for (namespace, log) in namespaces.into_iter().zip(logs) {
            let Some(tail) = self.existing_tail(&namespace) else { continue };
            let published = tail.state().log;
            if published != Some(log) {
                self.tailer.request_read(&tail);
            }
            lag.observe(namespace, published.map(|log| log.end()), log.end());
        }
    }
}
