//! Reads the event log in pages.

use std::{collections::BTreeSet, sync::Arc};

use approval_api::names::{Namespace, OnBehalfOf, Principal, Text, WorkspaceId};
use approval_core::{
    approval::{
        Entry, Event, EventKind, budget::BudgetUseEvent, stop::StopEvent, workspace::WorkspaceEvent,
    },
    error::Error,
};
use jiff::Timestamp;
use tokio_postgres::{
    Row,
    types::{Json, ToSql},
};
use uuid::Uuid;

use super::{Log, Position};
use crate::{
    Lease, Store, StoreError,
    approvals::columns::{
        approval_with_last_run, {self},
    },
    client::rows::Columns,
    log,
    workspaces::paths,
};

/// An event and its revision.
#[derive(Clone, Debug)]
pub struct LoggedEvent {
    pub revision: i64,
    /// Distinguishes it from an event with the same revision in another history.
    pub tag: i64,
    /// The tag of the previous event.
    pub follows: i64,
    pub entry: Entry,
    /// The workspace it is addressed to and its ancestors, as the tree is now.
    pub path: Arc<[WorkspaceId]>,
    /// The workspace of its approval, and its ancestors. The tree may have changed since the
    /// approval escalated. For other events, the same as `path`.
    pub origin: Arc<[WorkspaceId]>,
}

/// The approximate memory of an event, excluding its strings.
const EVENT_OVERHEAD_BYTES: usize = 1024;

impl LoggedEvent {
    /// The event, if it is about an approval.
    pub fn approval_event(&self) -> Option<&Event> {
        self.entry.of_approval()
    }

    /// The paths whose subscribers it concerns: `path`, and for a move also both sides of it.
    pub fn paths(&self) -> impl Iterator<Item = &[WorkspaceId]> {
        let sides =
            self.entry.move_paths().into_iter().flat_map(|paths| [&paths.from[..], &paths.to[..]]);
        [&self.path[..]].into_iter().chain(sides)
    }

    /// The total length of the strings that a requester or an approver supplied.
    pub fn text_bytes(&self) -> usize {
        match &self.entry {
            Entry::Approval(event) => event.approval.text_bytes(),
            Entry::BudgetUsed(event) => event.text_bytes(),
            Entry::Workspace(_) | Entry::Stop(_) => 0,
        }
    }

    /// The approximate size of the event in memory.
    pub fn bytes(&self) -> usize {
        EVENT_OVERHEAD_BYTES + self.text_bytes()
    }
}

/// The workspace whose path is [`LoggedEvent::origin`].
fn origin(entry: &Entry) -> &WorkspaceId {
    match entry {
        Entry::Approval(event) => &event.approval.request.operation.workspace_id,
        Entry::Workspace(_) | Entry::Stop(_) | Entry::BudgetUsed(_) => entry.workspace_id(),
    }
}

/// Begins at the position itself, to check that its event is still the same. Events about
/// workspaces have no approval.
const EVENTS_AFTER: &str = concat!(
    "-- events_after(): a page of the log
SELECT e.revision, e.batch_id, e.type, e.workspace_id, e.parent_id, e.moved_from, e.actor, e.note,
    e.event_time, e.stop_id, e.requester, e.budget_use, e.stop_aliases, e.passkeys, e.move_paths, ",
    columns::request!("a."),
    ", ",
    columns::status_after_event!(),
    "
FROM approval_authority.events AS e
LEFT JOIN LATERAL (
    SELECT ",
    columns::beside_event!(),
    " FROM approval_authority.approvals AS a
    WHERE a.namespace = $1 AND a.id = e.approval_id OFFSET 0
) AS a ON true
WHERE e.namespace = $1 AND e.revision >= $2 ORDER BY e.namespace, e.revision LIMIT $3"
);

impl Store {
    /// At most `limit` events after a position, in order and without a gap. The next failover may
    /// remove the newest of them.
    ///
    /// # Errors
    ///
    /// [`Error::HistoryChanged`] if a different event is at the position, which means that the
    /// database has lost the end of its log. [`Error::CursorExpired`] if retention has deleted the
    /// next event.
    pub async fn events_after(
        &self,
        namespace: &Namespace,
        position: Position,
        limit: i64,
    ) -> Result<Vec<LoggedEvent>, Error> {
        self.read_events(namespace, position, limit, false).await
    }

    /// Like `events_after`, but returns only events that survive a failover.
    pub async fn confirmed_events_after(
        &self,
        namespace: &Namespace,
        position: Position,
        limit: i64,
    ) -> Result<Vec<LoggedEvent>, Error> {
        self.read_events(namespace, position, limit, true).await
    }

    async fn read_events(
        &self,
        namespace: &Namespace,
        position: Position,
        limit: i64,
        confirmed: bool,
    ) -> Result<Vec<LoggedEvent>, Error> {
        let lease = self.reading_connection().await?;
        // One connection reads the whole page, so that nobody holds a page while it waits for a
        // connection.
        let events = match events_after(&lease, namespace, position, limit).await {
            Ok(events) => with_paths(&lease, namespace, events).await.map_err(Error::from),
            Err(error) => Err(error),
        };
        let must_be_confirmed = match &events {
            Ok(events) => confirmed && !events.is_empty(),
            Err(error) => ends_history(error),
        };
        if must_be_confirmed {
            self.confirm(lease).await?;
        } else {
            drop(lease);
        }
        events
    }

    /// Passes the log, and the tag of the event at a revision, to `validate`. Its error is
    /// confirmed before it is returned.
    pub async fn validate_position(
        &self,
        namespace: &Namespace,
        revision: i64,
        validate: impl FnOnce(&Log, Option<i64>) -> Result<(), Error>,
    ) -> Result<Log, Error> {
        let tx = self.begin_snapshot().await?;
        let log = log::read(&tx, namespace).await?;
        let at = tx.rows(log::EVENT_AT, &[&namespace.as_str(), &revision]).await?;
        let tag = at.first().map(|row| Columns::of(row).next().map(log::tag)).transpose()?;
        let lease = tx.end().await?;
        if let Err(refusal) = validate(&log, tag) {
            self.confirm(lease).await?;
            return Err(refusal);
        }
        Ok(log)
    }
}

async fn with_paths(
    lease: &Lease,
    namespace: &Namespace,
    mut events: Vec<LoggedEvent>,
) -> Result<Vec<LoggedEvent>, StoreError> {
    let workspaces = events
        .iter()
        .map(|logged| &logged.entry)
        .flat_map(|entry| [entry.workspace_id(), origin(entry)]);
    let workspaces: BTreeSet<WorkspaceId> = workspaces.cloned().collect();
    if workspaces.is_empty() {
        return Ok(events);
    }
    let workspaces: Vec<WorkspaceId> = workspaces.into_iter().collect();
    let paths = paths(lease, namespace, &workspaces).await?;
    for logged in &mut events {
        let workspaces = [logged.entry.workspace_id(), origin(&logged.entry)];
        let [path, origin] = workspaces.map(|end| paths.get(end).cloned());
        logged.path = path.unwrap_or_else(|| logged.path.clone());
        logged.origin = origin.unwrap_or_else(|| logged.origin.clone());
    }
    Ok(events)
}

async fn events_after(
    lease: &Lease,
    namespace: &Namespace,
    position: Position,
    limit: i64,
) -> Result<Vec<LoggedEvent>, Error> {
    let name = namespace.as_str();
    let parameters: [&(dyn ToSql + Sync); 3] = [&name, &position.revision, &(limit + 1)];
    let rows = lease.rows(EVENTS_AFTER, &parameters).await?;
    let mut events = Vec::with_capacity(rows.len());
    let mut last = position;
    for row in &rows {
        let logged = logged_event(row, last.tag)?;
        if logged.revision == position.revision {
            if logged.tag != position.tag {
                return Err(Error::HistoryChanged);
            }
            continue;
        }
        if logged.revision != last.revision + 1 {
            return Err(Error::CursorExpired);
        }
        last = Position { revision: logged.revision, tag: logged.tag };
        events.push(logged);
    }
    if rows.is_empty() {
        // No event is at the position, and none after it: it must be where retention has truncated
        // the log.
        log::read(lease, namespace).await?.begins_at(position)?;
    }
    Ok(events)
}

/// Whether a subscriber has to start over after this error.
fn ends_history(error: &Error) -> bool {
    matches!(error, Error::HistoryChanged | Error::CursorExpired)
}

fn logged_event(row: &Row, follows: i64) -> Result<LoggedEvent, StoreError> {
    let mut columns = Columns::of(row);
    let revision = columns.next()?;
    let tag = log::tag(columns.next()?);
    let event_type: &str = columns.next()?;
    let workspace_id = columns.name(WorkspaceId::parse)?;
    let parent_id = columns.optional_name(WorkspaceId::parse)?;
    let moved_from = columns.optional_name(WorkspaceId::parse)?;
    let actor = columns.optional_name(Principal::parse)?;
    let note = columns.optional_name(Text::parse)?;
    let time: Timestamp = columns.next()?;
    let stop_id: Option<Uuid> = columns.next()?;
    let requester: Option<&str> = columns.next()?;
    let budget_use: Option<Json<_>> = columns.next()?;
    let aliases: Option<Json<_>> = columns.next()?;
    let passkeys: Option<Json<Vec<Uuid>>> = columns.next()?;
    let passkeys = passkeys.map(|Json(ids)| ids).unwrap_or_default();
    let move_paths: Option<Json<_>> = columns.next()?;
    let entry = match (WorkspaceEvent::deletes(event_type), StopEvent::resumes(event_type)) {
        (_, Some(resumes)) => {
            let (Some(stop_id), Some(actor)) = (stop_id, actor) else {
                return Err(StoreError::corrupt("a stop without its id or its actor"));
            };
            let requester = requester.map(OnBehalfOf::stored);
            let reason = note.unwrap_or_else(Text::empty);
            Entry::Stop(StopEvent {
                stop_id,
                workspace_id,
                requester,
                aliases: aliases.map(|Json(aliases)| aliases).unwrap_or_default(),
                reason,
                resumes,
                actor,
                passkeys,
                time,
            })
        }
        (Some(is_deleted), None) => {
            let actor = actor.ok_or_else(|| StoreError::corrupt("a move without an actor"))?;
            Entry::Workspace(WorkspaceEvent {
                workspace_id,
                parent_id,
                moved_from,
                paths: move_paths.map(|Json(paths)| paths),
                is_deleted,
                actor,
                time,
            })
        }
        (None, None) if event_type == BudgetUseEvent::TYPE_NAME => {
            let (Some(Json(used)), Some(actor)) = (budget_use, actor) else {
                return Err(StoreError::corrupt("BUDGET_USED without its use or its actor"));
            };
            let on_behalf_of = requester.map(OnBehalfOf::stored);
            let reason = note.unwrap_or_else(Text::empty);
            Entry::BudgetUsed(BudgetUseEvent {
                workspace_id,
                actor,
                on_behalf_of,
                reason,
                time,
                used,
            })
        }
        (None, None) => {
            let kind = event_type.parse::<EventKind>().map_err(StoreError::corrupt)?;
            let approval = approval_with_last_run(&mut columns)?;
            Entry::Approval(Event { kind, workspace_id, approval, actor, note, passkeys, time })
        }
    };
    let path = [entry.workspace_id().clone()].into();
    let origin = [origin(&entry).clone()].into();
    Ok(LoggedEvent { revision, tag, follows, entry, path, origin })
}
