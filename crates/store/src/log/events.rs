//! Reads the event log in pages.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, LazyLock},
};

use approval_api::names::{Alias, Namespace, OnBehalfOf, Principal, Text, WorkspaceId};
use approval_core::{
    approval::{
        Annotations, Entry, Event, EventKind,
        budget::BudgetUseEvent,
        stop::StopEvent,
        workspace::{WorkspaceEvent, WorkspaceEventKind},
    },
    error::Error,
};
use jiff::Timestamp;
use tokio_postgres::types::{Json, ToSql};
use uuid::Uuid;

use super::{Log, Position, columns::Group};
use crate::{
    Lease, Store, StoreError,
    approvals::{columns, decode},
    client::rows::{Columns, column, ordinal_to_index},
    log,
    workspaces::confirmed_paths,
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
    /// Empty unless the event is about an approval.
    pub annotations: Annotations,
    /// The workspace it is addressed to and its ancestors, as the tree is now.
    pub path: Arc<[WorkspaceId]>,
    /// The workspace of its approval, and its ancestors. The tree may have changed since the
    /// approval escalated. For other events, the same as `path`.
    pub origin: Arc<[WorkspaceId]>,
}

/// The approximate memory of an event, excluding its strings.
const EVENT_OVERHEAD_BYTES: usize = 1024;

/// The same for each workspace of a path.
const ID_OVERHEAD_BYTES: usize = 32;

impl LoggedEvent {
    /// The position after this event.
    pub fn position(&self) -> Position {
        Position { revision: self.revision, tag: self.tag }
    }

    /// The position before this event.
    pub fn previous(&self) -> Position {
        Position { revision: self.revision - 1, tag: self.follows }
    }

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
            Entry::Stop(event) => event.reason.as_str().len(),
            Entry::Workspace(_) => 0,
        }
    }

    /// The approximate size of the event in memory.
    pub fn bytes(&self) -> usize {
        let origin = (!Arc::ptr_eq(&self.origin, &self.path)).then_some(&self.origin[..]);
        let ids = self.paths().chain(origin).flatten();
        let path_bytes: usize = ids.map(|id| ID_OVERHEAD_BYTES + id.as_str().len()).sum();
        EVENT_OVERHEAD_BYTES + self.text_bytes() + path_bytes
    }
}

/// The workspace whose path is [`LoggedEvent::origin`].
fn origin(entry: &Entry) -> &WorkspaceId {
    match entry {
        Entry::Approval(event) => &event.approval.request.operation.workspace_id,
        Entry::Workspace(_) | Entry::Stop(_) | Entry::BudgetUsed(_) => entry.workspace_id(),
    }
}

/// A page of `limit` events has at most this many stored bytes for each. Each event repeats its
/// approval, which can be a thousand times as large as a typical one.
pub(crate) const MAX_AVERAGE_EVENT_BYTES: usize = 8 * 1024;

/// An event that is too large for its page is returned alone. A read of several logs returns such
/// events until they exceed this size. It picks them at random, so that no log starves.
const MAX_OVERSIZED_BYTES: usize = 1024 * 1024;

/// A page of each log. Begins with the tag at the position itself, to check that its event is still
/// the same. Events about workspaces have no approval.
///
/// Each log has its own byte limit, so a tenant with large events cannot shorten another's page.
///
/// | alias | rows |
/// |---|---|
/// | `q` | each log, with its position and page size |
/// | `s` | the log's next events, with their stored size `b`, and whether they fit in the page |
/// | `p` | the events that fit, and a log's first event if that is too large |
/// | `e`, `a` | the complete event and its approval, which are read only for the rows of `p` |
pub(crate) static EVENTS_AFTER: LazyLock<String> = LazyLock::new(|| {
    let approval_bytes = columns::text_bytes!("e");
    let approval_after_event = columns::after_event();
    let beside_event = columns::beside_event();
    let event = log::columns::list(&[Group::Common, Group::Approval, Group::NonApproval]);
    let beside_approval = log::columns::beside_approval();
    format!(
        "\
SELECT /* read_pages() */ p.ordinal, p.revision, p.batch_id, {beside_approval},
    {approval_after_event}
FROM (
    SELECT q.ordinal, q.namespace, s.revision, s.batch_id, s.is_new, s.bytes, s.fits_in_page,
        sum(s.bytes) FILTER (WHERE NOT s.fits_in_page) OVER (ORDER BY random()) AS oversized_bytes
    FROM unnest($1::text[], $2::bigint[], $3::bigint[])
        WITH ORDINALITY AS q (namespace, revision, page_size, ordinal)
    CROSS JOIN LATERAL (
        SELECT e.revision, e.batch_id, e.revision > q.revision AS is_new, b.bytes,
            sum(b.bytes) OVER (ORDER BY e.revision)
                <= q.page_size * {MAX_AVERAGE_EVENT_BYTES} AS fits_in_page
        FROM approval_authority.events AS e
        CROSS JOIN LATERAL (
            SELECT CASE WHEN e.revision = q.revision THEN 0 ELSE coalesce(
                (
                    SELECT {approval_bytes} FROM approval_authority.approvals AS a
                    WHERE a.namespace = q.namespace AND a.id = e.approval_id
                ),
                octet_length(concat(e.budget_use, e.move_paths, e.note))
            ) END AS bytes OFFSET 0
        ) AS b
        WHERE e.namespace = q.namespace
            AND e.revision BETWEEN q.revision AND q.revision + q.page_size
    ) AS s
    WHERE s.fits_in_page OR s.revision = q.revision + 1
) AS p
LEFT JOIN LATERAL (
    SELECT {event} FROM approval_authority.events AS e
    WHERE e.namespace = p.namespace AND e.revision BETWEEN p.revision AND p.revision AND p.is_new
    ORDER BY e.namespace, e.revision LIMIT 1
) AS e ON true
LEFT JOIN LATERAL (
    SELECT {beside_event} FROM approval_authority.approvals AS a
    WHERE a.namespace = p.namespace AND a.id = e.approval_id OFFSET 0
) AS a ON true
WHERE p.fits_in_page OR p.oversized_bytes - p.bytes < {MAX_OVERSIZED_BYTES}"
    )
});

/// At most `limit` events after a position.
pub(super) struct PageQuery<'a> {
    pub(super) namespace: &'a Namespace,
    pub(super) after: Position,
    pub(super) limit: i64,
}

/// Consecutive events, or why their log cannot be read from that position.
pub type Page = Result<Vec<LoggedEvent>, Error>;

/// Reads events. It holds a connection until it is dropped.
pub struct LogReader {
    lease: Lease,
}

impl LogReader {
    /// Like [`Store::events_after`], with the same errors.
    pub async fn events_after(self, namespace: &Namespace, after: Position, limit: i64) -> Page {
        let queries = [PageQuery { namespace, after, limit }];
        let mut pages = read_pages(&self.lease, &queries).await?;
        // A primary that was replaced must not report that a history has ended, either.
        if !pages.iter().all(|page| page.as_ref().is_ok_and(Vec::is_empty)) {
            add_paths_and_confirm(self.lease, &queries, &mut pages).await?;
        }
        pages.pop().unwrap_or(Ok(Vec::new()))
    }
}

impl Store {
    /// Waits for a connection. Meanwhile another reader may have read what the caller needs.
    pub async fn log_reader(&self) -> Result<LogReader, StoreError> {
        let queued = self.limits.catch_ups.acquire().await;
        let permit = self.limits.reads.acquire().await;
        drop(queued);
        Ok(LogReader { lease: self.checkout(Some(permit)).await? })
    }

    /// At most `limit` events after a position, in order and without a gap. There are fewer if they
    /// are large, but at least one if the log has any. No failover can remove them.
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
        self.log_reader().await?.events_after(namespace, position, limit).await
    }

    /// Passes the log, and the tag of the event at a revision, to `validate`. Its error is
    /// confirmed before it is returned.
    pub async fn validate_position(
        &self,
        namespace: &Namespace,
        revision: i64,
        validate: impl FnOnce(&Log, Option<i64>) -> Result<(), Error>,
    ) -> Result<Log, Error> {
        let tx = self.new_snapshot().await?;
        let parameters: [&(dyn ToSql + Sync); 2] = [&namespace.as_str(), &revision];
        let reads = async {
            tokio::try_join!(biased; log::read(&tx, namespace), tx.rows(log::EVENT_AT, &parameters))
        };
        let reads = tx.end_snapshot_with(&[log::LOGS, log::EVENT_AT], reads);
        let (log, at) = tx.begin_snapshot_with(reads).await?;

        let tag =
            at.first().map(|row| Columns::of(row).get("batch_id").map(log::tag)).transpose()?;
        if let Err(refusal) = validate(&log, tag) {
            tx.into_lease().confirm().await?;
            return Err(refusal);
        }
        Ok(log)
    }
}

/// One page for each query, in the same order. Call [`add_paths_and_confirm`] before using them.
pub(super) async fn read_pages(
    lease: &Lease,
    queries: &[PageQuery<'_>],
) -> Result<Vec<Page>, StoreError> {
    if queries.is_empty() {
        return Ok(Vec::new());
    }
    let parameters: [&(dyn ToSql + Sync); 3] = [
        &column(queries, |query| query.namespace.as_str()),
        &column(queries, |query| query.after.revision),
        &column(queries, |query| query.limit),
    ];
    let rows = lease.rows(&EVENTS_AFTER, &parameters).await?;
    // Sorted here, because PostgreSQL would copy every row to sort it.
    let mut rows_by_query = column(queries, |_| BTreeMap::new());
    for row in &rows {
        let columns = Columns::of(row);
        let index = ordinal_to_index(columns.get("ordinal")?, queries.len())?;
        rows_by_query[index].insert(columns.get("revision")?, columns);
    }
    let mut pages = Vec::new();
    for (query, rows) in queries.iter().zip(rows_by_query) {
        pages.push(if rows.is_empty() {
            // Without an event at the position or after it, retention must have cut the log there.
            log::read(lease, query.namespace).await?.begins_at(query.after).map(|()| Vec::new())
        } else {
            decode_page(query.after, rows)
        });
    }
    Ok(pages)
}

fn decode_page(after: Position, rows_by_revision: BTreeMap<i64, Columns<'_>>) -> Page {
    let mut events = Vec::with_capacity(rows_by_revision.len());
    let mut last = after;
    for (revision, columns) in rows_by_revision {
        let position = Position { revision, tag: log::tag(columns.get("batch_id")?) };
        if position == after {
            continue;
        }
        if revision == after.revision {
            return Err(Error::HistoryChanged);
        }
        if revision != last.revision + 1 {
            return Err(Error::CursorExpired);
        }
        events.push(logged_event(columns, position, last.tag)?);
        last = position;
    }
    Ok(events)
}

pub(super) async fn add_paths_and_confirm(
    lease: Lease,
    queries: &[PageQuery<'_>],
    pages: &mut [Page],
) -> Result<(), StoreError> {
    let mut places = Vec::new();
    for (query, page) in queries.iter().zip(pages) {
        for logged in page.iter_mut().flatten() {
            places.push(((query.namespace, logged.entry.workspace_id()), &mut logged.path));
            places.push(((query.namespace, origin(&logged.entry)), &mut logged.origin));
        }
    }
    let workspaces: BTreeSet<_> = places.iter().map(|(workspace, _)| *workspace).collect();
    let workspaces = Vec::from_iter(workspaces);
    let paths = confirmed_paths(lease, &workspaces).await?.into_iter().map(Arc::from);
    let paths: BTreeMap<_, Arc<[WorkspaceId]>> = workspaces.into_iter().zip(paths).collect();
    for (workspace, path) in places {
        *path = paths[&workspace].clone();
    }
    Ok(())
}

fn logged_event(
    columns: Columns<'_>,
    Position { revision, tag }: Position,
    follows: i64,
) -> Result<LoggedEvent, StoreError> {
    let event_type: &str = columns.get("type")?;
    let workspace_id = columns.parse("addressed_to", WorkspaceId::parse)?;
    let parent_id = columns.parse_optional("parent_id", WorkspaceId::parse)?;
    let moved_from = columns.parse_optional("moved_from", WorkspaceId::parse)?;
    let actor = columns.parse_optional("actor", Principal::parse)?;
    let actor_alias = columns.parse_optional("actor_alias", Alias::parse)?;
    let note = columns.parse_optional("note", Text::parse)?;
    let time: Timestamp = columns.get("event_time")?;
    let stop_id: Option<Uuid> = columns.get("stop_id")?;
    let requester: Option<&str> = columns.get("requester")?;
    let budget_use: Option<Json<_>> = columns.get("budget_use")?;
    let aliases: Option<Json<_>> = columns.get("stop_aliases")?;
    let passkeys: Option<Json<Vec<Uuid>>> = columns.get("passkeys")?;
    let passkeys = passkeys.map(|Json(ids)| ids).unwrap_or_default();
    let move_paths: Option<Json<_>> = columns.get("move_paths")?;

    let mut annotations = Annotations::default();
    let entry =
        match (event_type.parse::<WorkspaceEventKind>().ok(), StopEvent::resumes(event_type)) {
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
                    is_merged: columns.get("is_merged_stop")?,
                    reason,
                    resumes,
                    actor,
                    actor_alias,
                    passkeys,
                    time,
                })
            }
            (Some(kind), None) => {
                let actor = actor
                    .ok_or_else(|| StoreError::corrupt("a change of the tree without an actor"))?;
                Entry::Workspace(WorkspaceEvent {
                    kind,
                    workspace_id,
                    parent_id,
                    moved_from,
                    paths: move_paths.map(|Json(paths)| paths),
                    tags: columns.optional_json("workspace_tags")?.unwrap_or_default(),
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
                let approval = decode::approval(&columns)?;
                annotations = decode::annotations(&columns)?;
                Entry::Approval(Event {
                    kind,
                    workspace_id,
                    approval,
                    actor,
                    actor_alias,
                    note,
                    passkeys,
                    time,
                })
            }
        };

    let path = [entry.workspace_id().clone()].into();
    let origin = [origin(&entry).clone()].into();
    Ok(LoggedEvent { revision, tag, follows, entry, annotations, path, origin })
}
