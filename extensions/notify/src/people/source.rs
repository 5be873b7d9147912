//! Reads the events of unsent messages again, so that no message contains erased data.

use approval_api::names::Namespace;
use approval_core::error::Error;
use approval_service::extension::deliveries::{Deliveries, LoggedEvent, Outdated, Position};

/// The event that a message is made from.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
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

/// Each row's latest event, or `None` if retention has deleted it. Events are read for each
/// attempt, so that no message has data that was erased meanwhile.
pub(super) async fn latest_events(
    store: &Deliveries,
    rows: &[Outdated],
) -> Result<Vec<Option<LoggedEvent>>, Error> {
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let positions: Vec<_> = rows.iter().map(|row| (&row.latest.key.0, Some(row.after))).collect();
    let tails = store.read_tails(&positions, rows.len() as i64).await?;

    let mut events = Vec::new();
    for (row, tail) in rows.iter().zip(tails) {
        let (namespace, id) = &row.latest.key;
        let page = match tail.events {
            // The event was too large to share the read.
            Ok(page) if page.is_empty() => store.events_after(namespace, row.after, 1).await,
            page => page,
        };
        let logged = match page {
            Ok(page) => page.into_iter().next(),
            Err(Error::CursorExpired | Error::HistoryChanged) => None,
            Err(error) => return Err(error),
        };
        events.push(logged.filter(|logged| {
            logged.approval_event().is_some_and(|event| event.approval.id() == *id)
        }));
    }
    Ok(events)
}
