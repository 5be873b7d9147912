//! Reads the new events of all changed logs together, and limits the memory of their caches.

use std::{
    collections::VecDeque,
    ops::RangeInclusive,
    sync::{Arc, Weak},
};

use approval_core::error::Error;
use approval_store::{
    Store,
    log::{
        confirmed::ConfirmedEvent, events::LoggedEvent, tails::TailPage,
        verification::EventPresence,
    },
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    RETRY_DELAY,
    tail::{Tail, Ticket},
};
use crate::retry::log_retry;

/// The most logs in one read, and the most events. Each event can have the largest context.
const MAX_READ_SIZE: u8 = 128;

/// The maximum memory for the cached events of all logs, in bytes.
const MAX_CACHE_BYTES: usize = 8 * 1024 * 1024;

#[derive(Default)]
pub(super) struct Tailer {
    /// The logs to read, each at most once. A busy log queues again behind the others.
    queue: Mutex<VecDeque<Weak<Tail>>>,
    has_work: Notify,
    cached: Mutex<CachedPages>,
}

/// The pages in the caches of all logs, oldest first.
#[derive(Default)]
struct CachedPages {
    pages: VecDeque<CachedPage>,
    bytes: usize,
}

pub(super) struct CachedPage {
    tail: Weak<Tail>,
    revisions: RangeInclusive<i64>,
    bytes: usize,
}

impl CachedPage {
    /// `None` if there are no events.
    pub(super) fn of(tail: &Arc<Tail>, events: &[LoggedEvent]) -> Option<Self> {
        Some(Self {
            tail: Arc::downgrade(tail),
            revisions: events.first()?.revision..=events.last()?.revision,
            bytes: events.iter().map(LoggedEvent::bytes).sum(),
        })
    }
}

impl Tailer {
    /// Asks for a read of a log that begins after this call. See [`Tail::until_read`].
    pub(super) fn request_read(&self, tail: &Arc<Tail>) -> Ticket {
        let mut state = tail.state();
        state.last_ticket += 1;
        if !state.is_queued {
            state.is_queued = true;
            self.queue.lock().push_back(Arc::downgrade(tail));
            self.has_work.notify_one();
        }
        state.last_ticket
    }

    /// Counts a page that was just cached, and evicts the oldest pages to make room for it. The
    /// caller must not hold the lock of any tail.
    pub(super) fn count_cached(&self, page: CachedPage) {
        let mut cached = self.cached.lock();
        cached.bytes += page.bytes;
        while cached.bytes > MAX_CACHE_BYTES
            && let Some(oldest) = cached.pages.pop_front()
        {
            cached.bytes -= oldest.bytes;
            if let Some(tail) = oldest.tail.upgrade() {
                tail.state().cache.evict(oldest.revisions);
            }
        }
        cached.pages.push_back(page);
    }

    pub(super) async fn run(&self, store: &Store) {
        loop {
            let tails = self.take_queued();
            if tails.is_empty() {
                self.has_work.notified().await;
            } else {
                self.read(store, &tails).await;
            }
        }
    }

    fn take_queued(&self) -> Vec<(Arc<Tail>, Ticket)> {
        let queued = std::iter::from_fn(|| self.queue.lock().pop_front());
        let tails: Vec<_> =
            queued.filter_map(|tail| tail.upgrade()).take(MAX_READ_SIZE.into()).collect();

        // Only now may they be queued again, or one read could have the same log twice.
        let mut with_tickets = Vec::with_capacity(tails.len());
        for tail in &tails {
            let mut state = tail.state();
            state.is_queued = false;
            with_tickets.push((tail.clone(), state.last_ticket));
        }
        with_tickets
    }

    async fn read(&self, store: &Store, tails: &[(Arc<Tail>, Ticket)]) {
        let positions: Vec<_> =
            tails.iter().map(|(tail, _)| (&tail.namespace, tail.state().published())).collect();
        match store.read_tails(&positions, MAX_READ_SIZE.into()).await {
            Ok(pages) => {
                for ((tail, ticket), mut page) in tails.iter().zip(pages) {
                    if let Err(error @ Error::HistoryChanged) = &mut page.events {
                        *error = verify_loss(store, tail).await;
                    }
                    self.publish(tail, *ticket, page);
                }
            }
            Err(failure) => {
                log_retry(&failure.into(), "cannot read the event logs; retrying");
                for (tail, ticket) in tails {
                    tail.reads.send_modify(|reads| reads.failed = *ticket);
                    self.request_read(tail);
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    fn publish(&self, tail: &Arc<Tail>, ticket: Ticket, TailPage { log, events }: TailPage) {
        let namespace = &tail.namespace;
        match events {
            Ok(events) => {
                let page = CachedPage::of(tail, &events);
                tail.publish(log, events);
                if let Some(page) = page {
                    self.count_cached(page);
                }
            }
            Err(Error::CursorExpired | Error::HistoryChanged) => tail.restart(log),
            // The next poll retries this log, so that it does not delay the others.
            Err(error) => {
                log_retry(&error, &format!("cannot read the event log; retrying ({namespace})"));
                return tail.reads.send_modify(|reads| reads.failed = ticket);
            }
        }
        if tail.state().published() == Some(log.end()) {
            tail.reads.send_modify(|reads| reads.completed = ticket);
        } else {
            self.request_read(tail);
        }
    }
}

/// Why a read did not find the last event that a tail has published. Its subscribers start over
/// only if the current primary lacks that event, too.
async fn verify_loss(store: &Store, tail: &Tail) -> Error {
    let Some(log) = tail.state().log else { return Error::HistoryChanged };
    let event = ConfirmedEvent {
        namespace: tail.namespace.clone(),
        epoch: log.epoch,
        position: log.end(),
        after_restore: None,
    };
    match store.verify_event(&event).await {
        Ok(EventPresence::Present) => Error::StoreUnavailable,
        Ok(EventPresence::Missing) => Error::HistoryChanged,
        Err(failure) => failure.into(),
    }
}

#[cfg(test)]
mod tests {
    use approval_api::names::Namespace;

    use super::*;
    use crate::feed::cache::tests::{event, workspace};

    #[test]
    fn paths_count_towards_the_limit_of_the_cache() {
        let tail = Arc::new(Tail::new(Namespace::default_namespace()));
        let path = || (0..10).map(|level| workspace(&format!("{level:0500}"))).collect();
        let deep = LoggedEvent { path: path(), origin: path(), ..event(1, "red") };
        assert!(CachedPage::of(&tail, &[deep]).unwrap().bytes > 2 * 10 * 500);
    }
}
