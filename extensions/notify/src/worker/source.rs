//! Reads the events of unsent messages again, so that no message contains erased data.

use approval_api::names::Namespace;
use approval_core::error::Error;
use approval_service::extension::deliveries::{Deliveries, LoggedEvent, Position};

/// The event that a message is made from.
pub(super) struct Source {
    pub(super) namespace: Namespace,
    /// The position before the event.
    pub(super) after: Position,
    /// The number of erasures in the log when the event was read.
    pub(super) erasures: i64,
}

impl Source {
    pub(super) fn new(namespace: &Namespace, logged: &LoggedEvent, erasures: i64) -> Self {
        Self { namespace: namespace.clone(), after: logged.previous(), erasures }
    }

    pub(super) async fn read(&self, store: &Deliveries) -> Result<LoggedEvent, Error> {
        let mut events = store.events_after(&self.namespace, self.after, 1).await?;
        events.pop().ok_or(Error::HistoryChanged)
    }
}

/// The event of each source, or `None` if nothing in its log was erased since it was last read.
pub(super) async fn reread_erased(
    store: &Deliveries,
    sources: Vec<&mut Source>,
) -> Result<Vec<Option<LoggedEvent>>, Error> {
    let mut events = Vec::new();
    if sources.is_empty() {
        return Ok(events);
    }
    let namespaces: Vec<Namespace> =
        sources.iter().map(|source| source.namespace.clone()).collect();
    let logs = store.logs(&namespaces).await?;
    for (source, log) in sources.into_iter().zip(logs) {
        let is_current = source.erasures == log.erasures;
        let event = if is_current { None } else { Some(source.read(store).await?) };
        events.push(event);
        source.erasures = log.erasures;
    }
    Ok(events)
}
