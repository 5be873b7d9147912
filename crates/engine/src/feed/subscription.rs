//! One subscriber's position in a log.

use std::{collections::VecDeque, sync::Arc};

use approval_api::names::Namespace;
use approval_core::error::Error;
use approval_store::{
    Store,
    log::{Position, events::LoggedEvent},
};
use tokio::sync::broadcast::{
    error::{RecvError, TryRecvError},
    {self},
};
use tokio_util::task::AbortOnDropHandle;

use super::{FIRST_PAGE_SIZE, MAX_PAGE_SIZE, Tail, TailMessage};

/// The maximum number of bytes of contexts in a page, except that a page has at least one event.
const MAX_PAGE_BYTES: usize = 1024 * 1024;

/// The smallest read, after large events.
const MIN_PAGE_SIZE: i64 = 16;

/// Delivers every event after a position once, in order.
pub struct Subscription {
    store: Store,
    namespace: Namespace,
    /// Keeps the tailer running.
    tail: Arc<Tail>,
    live: broadcast::Receiver<TailMessage>,
    /// The position of the last delivered event.
    position: Position,
    /// Events from the table that are not delivered yet.
    page: VecDeque<Arc<LoggedEvent>>,
    /// The approximate size of the page in memory when it was read, in bytes.
    page_bytes: usize,
    /// The size of the next read.
    page_size: i64,
    next_events: NextEvents,
}

/// Where the events after the page come from.
enum NextEvents {
    /// From the table. For a fast subscriber with many events to come, the next page is read while
    /// this one is delivered.
    Table(Option<ReadAhead>),
    /// From the tail, which the subscriber has listened to since before it reached the end of the
    /// table.
    Tail,
}

/// The next page, while it is being read. Dropping it stops the read.
type ReadAhead = AbortOnDropHandle<Result<Vec<LoggedEvent>, Error>>;

impl Subscription {
    pub(super) fn new(
        store: Store,
        namespace: Namespace,
        tail: Arc<Tail>,
        after: Position,
    ) -> Self {
        // The subscriber listens to the tail from here on, and reads earlier events from the table.
        let live = tail.messages.subscribe();
        Self {
            store,
            namespace,
            tail,
            live,
            position: after,
            page: VecDeque::new(),
            page_bytes: 0,
            page_size: FIRST_PAGE_SIZE,
            next_events: NextEvents::Table(None),
        }
    }

    /// The next event. Cancel safe: dropping the future loses no event.
    ///
    /// # Errors
    ///
    /// [`Error::CursorExpired`] if retention has deleted undelivered events.
    /// [`Error::HistoryChanged`] if the last delivered event is no longer in the log.
    pub async fn next(&mut self) -> Result<Arc<LoggedEvent>, Error> {
        loop {
            if let Some(logged) = self.next_buffered() {
                return Ok(logged);
            }
            if let NextEvents::Table(_) = self.next_events {
                // The tail may have the next event already, which saves a read.
                if let Some(logged) = self.take_from_tail() {
                    return Ok(self.deliver(logged));
                }
                self.read_page().await?;
                continue;
            }
            match self.live.recv().await.map(TailMessage::event) {
                Ok(Some(logged)) if self.comes_next(&logged) => {
                    return Ok(self.deliver(logged));
                }
                Ok(Some(logged)) if logged.revision <= self.position.revision => {}
                Ok(_) | Err(RecvError::Lagged(_)) => {
                    self.next_events = NextEvents::Table(None);
                }
                Err(RecvError::Closed) => return Err(Error::StoreUnavailable),
            }
        }
    }

    /// The next event, if it has been read already.
    pub fn next_buffered(&mut self) -> Option<Arc<LoggedEvent>> {
        let logged = self.page.pop_front()?;
        Some(self.deliver(logged))
    }

    /// The approximate memory used by the undelivered events.
    pub fn buffered_bytes(&self) -> usize {
        match (self.page.is_empty(), &self.next_events) {
            // The next page is being read. It may be as large.
            (_, NextEvents::Table(Some(_))) => 2 * self.page_bytes,
            (true, _) => 0,
            (false, _) => self.page_bytes,
        }
    }

    /// Drops the prefetched events. They are read again later.
    pub fn drop_read_ahead(&mut self) {
        self.page_size = FIRST_PAGE_SIZE;
        if let NextEvents::Table(_) = self.next_events {
            self.page = VecDeque::new();
            self.next_events = NextEvents::Table(None);
        }
    }

    /// The newest revision of the log.
    pub async fn head(&self) -> Result<i64, Error> {
        Ok(self.store.log(&self.namespace).await?.head)
    }

    /// The next event from the tail, if it is still there. Otherwise the table has it.
    fn take_from_tail(&mut self) -> Option<Arc<LoggedEvent>> {
        loop {
            match self.live.try_recv().map(TailMessage::event) {
                Ok(Some(logged)) if self.comes_next(&logged) => {
                    self.next_events = NextEvents::Tail;
                    return Some(logged);
                }
                Ok(Some(logged)) if logged.revision <= self.position.revision => {}
                Err(TryRecvError::Lagged(_)) => {}
                // The table has these events too.
                Ok(_) | Err(TryRecvError::Empty | TryRecvError::Closed) => return None,
            }
        }
    }

    /// Reads the next page from the table. At the table's end the next event comes from the tail,
    /// which this subscriber has listened to since before the read.
    async fn read_page(&mut self) -> Result<(), Error> {
        let mut published = self.tail.published.subscribe();
        if published.wait_for(Option::is_some).await.is_err() {
            return Err(Error::StoreUnavailable);
        }
        let (page, read_ahead) = match &mut self.next_events {
            NextEvents::Table(Some(reading)) => {
                (reading.await.unwrap_or_else(|end| Err(Error::internal(end))), true)
            }
            // Boxed, to keep waiting subscribers small.
            NextEvents::Table(None) | NextEvents::Tail => {
                (Box::pin(self.read(self.position)).await, false)
            }
        };
        // The read has finished, with or without an error.
        self.next_events = NextEvents::Table(None);
        let mut page = page?;
        // A failover may remove the events that the tailer has not published yet. They come from
        // the tail.
        let published = published.borrow().map_or(self.position.revision, |last| last.revision);
        page.retain(|logged| logged.revision <= published);
        let texts = page.iter().map(LoggedEvent::text_bytes);
        let (kept, size) = page_limits(texts, self.page_size);
        page.truncate(kept);
        self.page_size = size;
        self.next_events = match page.last() {
            // The tail may have started again after events that this subscriber lacks.
            None if read_ahead => NextEvents::Table(None),
            None => NextEvents::Tail,
            Some(last) if page.len() == MAX_PAGE_SIZE as usize && size == MAX_PAGE_SIZE => {
                let next = self.read(Position { revision: last.revision, tag: last.tag });
                NextEvents::Table(Some(AbortOnDropHandle::new(tokio::spawn(next))))
            }
            Some(_) => NextEvents::Table(None),
        };
        self.page_bytes = page.iter().map(LoggedEvent::bytes).sum();
        self.page = page.into_iter().map(Arc::new).collect();
        Ok(())
    }

    fn read(
        &self,
        after: Position,
    ) -> impl Future<Output = Result<Vec<LoggedEvent>, Error>> + Send + use<> {
        let store = self.store.clone();
        let namespace = self.namespace.clone();
        let size = self.page_size;
        async move { store.events_after(&namespace, after, size).await }
    }

    fn comes_next(&self, logged: &LoggedEvent) -> bool {
        logged.revision == self.position.revision + 1 && logged.follows == self.position.tag
    }

    fn deliver(&mut self, logged: Arc<LoggedEvent>) -> Arc<LoggedEvent> {
        self.position = Position { revision: logged.revision, tag: logged.tag };
        logged
    }
}

/// How many events of a page to keep, and how many to read next, so that their contexts fit into a
/// subscriber's memory.
fn page_limits(contexts: impl Iterator<Item = usize>, size: i64) -> (usize, i64) {
    let mut bytes = 0;
    let mut kept = 0;
    for context in contexts {
        bytes += context;
        if bytes > MAX_PAGE_BYTES && kept > 0 {
            return (kept, (size / 2).max(MIN_PAGE_SIZE));
        }
        kept += 1;
    }
    (kept, if 4 * bytes > MAX_PAGE_BYTES { size } else { MAX_PAGE_SIZE.min(size * 2) })
}

impl std::fmt::Debug for Subscription {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Subscription")
            .field("namespace", &self.namespace)
            .field("position", &self.position)
            .field("published", &*self.tail.published.borrow())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_size_adapts_to_event_size() {
        let of =
            |count: usize, bytes: usize, size| page_limits([bytes].repeat(count).into_iter(), size);
        assert_eq!(of(32, 2, 32), (32, 64), "twice as many next");
        assert_eq!(of(128, 2, 128), (128, 128));
        assert_eq!(of(0, 0, 32), (0, 64));
        assert_eq!(of(32, 32 * 1024, 32), (32, 32), "as many as there may be");
        assert_eq!(of(128, 64 * 1024, 128), (16, 64), "the rest is read again, fewer at once");
        assert_eq!(of(20, 64 * 1024, 20), (16, 16));
        assert_eq!(of(2, 2 * MAX_PAGE_BYTES, 16), (1, 16), "one there is, however large");
    }
}
