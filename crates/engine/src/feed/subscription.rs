//! One subscriber's position in a log.

use std::sync::Arc;

use approval_core::error::Error;
use approval_store::{
    Store,
    log::{Log, Position, events::LoggedEvent},
};
use tokio::sync::{Mutex, Notify};
use uuid::Uuid;

use super::{
    subscribers::{SubscriberId, Topic},
    tail::{Tail, TailState, Ticket},
    tailer::{CachedPage, Tailer},
};

/// The first read of the table, in events. It doubles with each read, so that little is read for a
/// client that does not read.
const MIN_PAGE_SIZE: i64 = 16;

/// The largest read of the table, in events. Each can have the largest context.
const MAX_PAGE_SIZE: i64 = 128;

/// Reads shrink when a page is larger than this, so that it does not push others out of the cache.
const TARGET_PAGE_BYTES: usize = 512 * 1024;

/// The most events that a subscriber skips while it holds the lock of its tail.
const MAX_SKIPPED_EVENTS: usize = 256;

/// Delivers every event of some topics after a position once, in order.
pub struct Subscription {
    store: Store,
    tailer: Arc<Tailer>,
    tail: Arc<Tail>,
    id: SubscriberId,
    topics: Vec<Topic>,
    woken: Arc<Notify>,
    /// Every event up to here was delivered, or belongs to other topics.
    position: Position,
    /// The read of the log that must finish before the next delivery.
    awaited: Option<Ticket>,
    end: End,
    page_size: i64,
    /// Locked while a page is being read from the table.
    reading: Arc<Mutex<()>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Never,
    /// Wherever the awaited read finds the end of the log.
    AtHead,
    AtRevision(i64),
}

/// The result of advancing a subscriber's position.
enum Next {
    Event(Arc<LoggedEvent>),
    /// Only events of other topics so far.
    Skipped,
    NotCached,
    Parked,
    End,
}

impl Subscription {
    pub(super) fn new(
        store: Store,
        tailer: Arc<Tailer>,
        tail: Arc<Tail>,
        after: Position,
        topics: Vec<Topic>,
    ) -> Self {
        let woken = Arc::new(Notify::new());
        let id = tail.state().subscribers.add(&topics, woken.clone());
        Self {
            awaited: Some(tailer.request_read(&tail)),
            store,
            tailer,
            tail,
            id,
            topics,
            woken,
            position: after,
            end: End::Never,
            page_size: MIN_PAGE_SIZE,
            reading: Arc::default(),
        }
    }

    /// The next event. Cancel safe: dropping the future loses no event.
    ///
    /// # Errors
    ///
    /// [`Error::CursorExpired`] if retention has deleted undelivered events.
    /// [`Error::HistoryChanged`] if the last delivered event is no longer in the log.
    /// [`Error::Draining`] at the end of a [drained](Self::drain) subscription.
    pub async fn next(&mut self) -> Result<Arc<LoggedEvent>, Error> {
        if let Some(ticket) = self.awaited {
            self.tail.until_read(ticket).await?;
            self.awaited = None;
        }
        let tail = self.tail.clone();
        loop {
            let mut next = self.advance(&mut tail.state());
            if let Next::NotCached = next {
                // Boxed, to keep waiting subscribers small.
                next = Box::pin(self.read_table(&tail)).await?;
            }
            match next {
                Next::Event(logged) => return Ok(logged),
                Next::Skipped | Next::NotCached => tokio::task::consume_budget().await,
                Next::Parked => self.woken.notified().await,
                Next::End => return Err(Error::Draining),
            }
        }
    }

    /// Completes when no page is being read. A timer that cancels [`Self::next`] should wait for
    /// this. Otherwise, in a queue that is longer than the timer, every subscriber is cancelled
    /// just after it gets its connection.
    pub fn between_reads(&self) -> impl Future<Output = ()> + use<> {
        let reading = self.reading.clone();
        async move { drop(reading.lock().await) }
    }

    /// The furthest position that does not pass an undelivered event.
    pub fn position(&mut self) -> Position {
        let tail = self.tail.clone();
        self.unpark(&mut tail.state());
        self.position
    }

    /// The epoch of the log, which is nil until its first write.
    pub fn epoch(&self) -> Uuid {
        self.tail.state().log.unwrap_or(Log::NONE).epoch
    }

    /// The newest revision that is known to be committed. No delivered event is newer.
    pub fn head(&self) -> i64 {
        self.tail.state().log.unwrap_or(Log::NONE).head
    }

    /// Changes the topics of all events after the last position that the caller has seen.
    pub fn set_topics(&mut self, topics: Vec<Topic>) {
        let subscribers = &mut self.tail.state().subscribers;
        subscribers.remove(self.id, &self.topics);
        self.id = subscribers.add(&topics, self.woken.clone());
        self.topics = topics;
    }

    /// Makes later events reflect every move and erasure so far, even if its notification was lost.
    /// A new subscription does this itself.
    pub fn refresh(&mut self) {
        self.awaited = Some(self.tailer.request_read(&self.tail));
    }

    /// Ends the subscription after the events that have been committed so far.
    pub fn drain(&mut self) {
        self.refresh();
        self.end = End::AtHead;
    }

    pub fn is_draining(&self) -> bool {
        self.end != End::Never
    }

    fn unpark(&mut self, state: &mut TailState) {
        let skipped = state.published().and_then(|end| state.subscribers.unpark(self.id, end));
        self.position = skipped.unwrap_or(self.position);
    }

    fn advance(&mut self, state: &mut TailState) -> Next {
        self.unpark(state);
        let Some(published) = state.published() else { return Next::NotCached };
        if self.end == End::AtHead {
            self.end = End::AtRevision(published.revision);
        }
        if matches!(self.end, End::AtRevision(last) if self.position.revision >= last) {
            return Next::End;
        }
        if self.position == published {
            state.subscribers.park(self.id);
            return Next::Parked;
        }
        let mut next = Next::NotCached;
        for logged in state.cache.after(self.position).take(MAX_SKIPPED_EVENTS) {
            self.position = logged.position();
            if self.topics.iter().any(|topic| topic.includes(logged)) {
                return Next::Event(logged.clone());
            }
            next = Next::Skipped;
        }
        next
    }

    /// Reads a page into the cache, unless another subscriber has done so while this one waited for
    /// a connection. So any number of subscribers read a page about once for each connection.
    async fn read_table(&mut self, tail: &Arc<Tail>) -> Result<Next, Error> {
        let store = self.store.clone();
        let reader = store.log_reader().await?;
        let _reading = self.reading.clone().lock_owned().await;

        let generation = {
            let mut state = tail.state();
            match self.advance(&mut state) {
                Next::NotCached => state.cache.generation(),
                next => return Ok(next),
            }
        };
        let mut events =
            reader.events_after(&tail.namespace, self.position, self.page_size).await?;
        self.page_size =
            next_page_size(self.page_size, events.iter().map(LoggedEvent::bytes).sum());

        let mut state = tail.state();
        // Newer events come from the tailer, which applies the moves among them to the cache.
        events.retain(|logged| state.log.is_some_and(|log| logged.revision <= log.head));
        // Without any, the tailer and this read have seen different databases.
        let page = CachedPage::of(tail, &events).ok_or(Error::StoreUnavailable)?;
        state.cache.insert(events, generation);
        // Under the same lock, so that a read makes progress however quickly pages are evicted.
        let next = self.advance(&mut state);
        drop(state);
        self.tailer.count_cached(page);
        Ok(next)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.tail.state().subscribers.remove(self.id, &self.topics);
    }
}

fn next_page_size(size: i64, bytes: usize) -> i64 {
    let size = if bytes > TARGET_PAGE_BYTES { size / 2 } else { size * 2 };
    size.clamp(MIN_PAGE_SIZE, MAX_PAGE_SIZE)
}

impl std::fmt::Debug for Subscription {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Subscription")
            .field("namespace", &self.tail.namespace)
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}
