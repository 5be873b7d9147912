//! The in-memory state of a log that has subscribers or waiting calls.

use approval_api::names::Namespace;
use approval_core::error::Error;
use approval_store::log::{Log, Position, events::LoggedEvent};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::{cache::EventCache, subscribers::Subscribers, waiting::Waiters};

/// Numbers the requests to read a log, from 1.
pub(super) type Ticket = u64;

pub(super) struct Tail {
    pub(super) namespace: Namespace,
    pub(super) waiting: Waiters,
    pub(super) reads: watch::Sender<Reads>,
    state: Mutex<TailState>,
}

/// The newest tickets that the tailer has answered.
#[derive(Default)]
pub(super) struct Reads {
    /// Everything that was committed before this ticket was issued is published.
    pub(super) completed: Ticket,
    pub(super) failed: Ticket,
}

/// One lock covers all of this, so no event is published between a subscriber's last look at the
/// cache and its parking.
#[derive(Default)]
pub(super) struct TailState {
    /// The log, up to the last published event. `None` before the first read.
    pub(super) log: Option<Log>,
    pub(super) cache: EventCache,
    pub(super) subscribers: Subscribers,
    pub(super) last_ticket: Ticket,
    /// Whether it is in the tailer's queue.
    pub(super) is_queued: bool,
}

impl TailState {
    pub(super) fn published(&self) -> Option<Position> {
        self.log.as_ref().map(Log::end)
    }
}

impl Tail {
    pub(super) fn new(namespace: Namespace) -> Self {
        Self {
            namespace,
            waiting: Waiters::default(),
            reads: watch::Sender::default(),
            state: Mutex::default(),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, TailState> {
        self.state.lock()
    }

    /// Waits until the tailer has answered a ticket.
    pub(super) async fn until_read(&self, ticket: Ticket) -> Result<(), Error> {
        let mut reads = self.reads.subscribe();
        match reads.wait_for(|reads| reads.completed.max(reads.failed) >= ticket).await {
            Ok(reads) if reads.completed >= ticket => Ok(()),
            Ok(_) | Err(_) => Err(Error::StoreUnavailable),
        }
    }

    /// Continues at the end of a log. Subscribers check their own positions against the table, and
    /// waiting calls ask the executor.
    pub(super) fn restart(&self, log: Log) {
        let mut state = self.state();
        if let Some(published) = state.published() {
            state.subscribers.wake_all(published);
        }
        state.cache.invalidate_all();
        state.log = Some(log);
        self.waiting.notify_all();
    }

    /// Publishes the events that follow the published ones. `log` was read just before them.
    pub(super) fn publish(&self, log: Log, events: Vec<LoggedEvent>) {
        let mut state = self.state();
        let Some(old) = state.log else {
            drop(state);
            return self.restart(log);
        };
        if (old.epoch, old.floor, old.erasures) != (log.epoch, log.floor, log.erasures) {
            state.cache.invalidate_all();
        }
        for logged in &events {
            if logged.entry.move_paths().is_some() {
                state.cache.invalidate_subtree(logged.entry.workspace_id());
            }
            if let Some(event) = logged.approval_event() {
                self.waiting.notify(event);
            }
            state.subscribers.wake(logged);
        }
        let end = events.last().map_or(old.end(), LoggedEvent::position);
        state.log = Some(Log { head: end.revision, head_tag: end.tag, ..log });
        if !state.subscribers.is_empty() {
            // Their paths were read after all moves among them.
            let generation = state.cache.generation();
            state.cache.insert(events, generation);
        }
    }
}
