//! The newest approvals of a namespace: of all, of the open ones, of those in some workspaces, or
//! of those whose ids have a suffix.
//!
//! Ids are UUIDv7, so they sort by time. There are several statements because each reads a
//! different index, and names all its columns.

use std::{collections::BTreeSet, ops::Range};

use approval_api::names::{Action, Namespace, WorkspaceId};
use approval_core::approval::{CancelCause, category::Status, id_suffix::IdSuffix, period::Period};
use jiff::Timestamp;
use serde_json::Value;
use tokio_postgres::{Row, types::ToSql};
use uuid::Uuid;

use super::columns;
use crate::{
    Lease, StoreError,
    client::rows::{Columns, sql_limit},
};

/// The columns for a list and its filters. The names are read only if the parameter is true. Only
/// the last event says who lifted a denial or settled a result.
macro_rules! listed {
    ($with_names:literal) => {
        concat!(
            "a.id, a.workspace_id, a.action, a.state, a.on_behalf_of, a.create_time,
    a.consume_time, a.decide_time, a.result, a.cancellation, ",
            columns::text_bytes!("a"),
            " AS text_bytes, CASE WHEN ",
            $with_names,
            " THEN concat_ws(
        chr(10), a.requested_by, a.requester_alias, a.on_behalf_of, a.closed_by, a.closed_by_alias,
        (
            SELECT string_agg(
                concat_ws(chr(10), v.verdict ->> 'approver', v.verdict ->> 'alias'), chr(10)
            )
            FROM jsonb_array_elements(a.verdicts) AS v (verdict)
        ),
        CASE WHEN a.result IS NOT NULL OR a.state = 'DENIED' THEN (
            SELECT concat_ws(chr(10), f.actor, f.actor_alias) FROM approval_authority.events AS f
            WHERE f.namespace = a.namespace AND f.approval_id = a.id AND f.version = a.version
        ) END
    ) ELSE '' END AS names"
        )
    };
}

const OF_ALL: &str = concat!(
    "\
SELECT /* newest_approvals() */ ",
    listed!("$4"),
    " FROM approval_authority.approvals AS a
WHERE a.namespace = $1 AND a.id < $2 AND a.id >= $5 ORDER BY a.namespace DESC, a.id DESC LIMIT $3"
);

const OF_OPEN: &str = concat!(
    "\
SELECT /* newest_open_approvals() */ a.id, a.workspace_id, a.action, a.state, a.on_behalf_of,
    a.create_time, a.consume_time, a.decide_time, a.result, a.cancellation, a.text_bytes, a.names
FROM (
    SELECT o.approval_id FROM approval_authority.open_approvals AS o
    WHERE o.namespace = $1 AND o.approval_id < $2 AND o.approval_id >= $5
    ORDER BY o.namespace DESC, o.approval_id DESC LIMIT $3
) AS o
CROSS JOIN LATERAL (
    SELECT ",
    listed!("$4"),
    " FROM approval_authority.approvals AS a
    WHERE a.namespace = $1 AND a.id = o.approval_id OFFSET 0
) AS a
ORDER BY a.id DESC"
);

/// The index is not in the order of ids, so this reads all open approvals of the workspaces.
/// `max_pending` keeps them few.
const OPEN_OF_WORKSPACES: &str = concat!(
    "\
SELECT /* newest_open_approvals_of_workspaces() */ a.id, a.workspace_id, a.action, a.state,
    a.on_behalf_of, a.create_time, a.consume_time, a.decide_time, a.result, a.cancellation, a.text_bytes, a.names
FROM (
    SELECT o.approval_id FROM unnest($4::text[]) AS w (workspace_id)
    CROSS JOIN LATERAL (
        SELECT o.approval_id FROM approval_authority.open_approvals AS o
        WHERE o.namespace = $1 AND o.workspace_id = w.workspace_id OFFSET 0
    ) AS o
    WHERE o.approval_id < $2 AND o.approval_id >= $6 ORDER BY o.approval_id DESC LIMIT $3
) AS o
CROSS JOIN LATERAL (
    SELECT ",
    listed!("$5"),
    " FROM approval_authority.approvals AS a
    WHERE a.namespace = $1 AND a.id = o.approval_id OFFSET 0
) AS a
ORDER BY a.id DESC"
);

/// Begins with the newest approval of each workspace (`heads`). Only the workspaces that lead to
/// the result are read further.
const OF_WORKSPACES: &str = concat!(
    "\
WITH /* newest_approvals_of_workspaces() */ heads AS MATERIALIZED (
    SELECT w.workspace_id, c.id
    FROM unnest($4::text[]) AS w (workspace_id)
    CROSS JOIN LATERAL (
        SELECT a.id FROM approval_authority.approvals AS a
        WHERE a.namespace = $1 AND a.id < $2 AND a.workspace_id = w.workspace_id
        ORDER BY a.namespace DESC, a.workspace_id DESC, a.id DESC LIMIT 1
    ) AS c
    ORDER BY c.id DESC LIMIT $3
), oldest AS MATERIALIZED (
    SELECT greatest(
        (SELECT h.id FROM heads AS h ORDER BY h.id DESC OFFSET $3 - 1 LIMIT 1), $6::uuid
    ) AS id
)
SELECT c.id, c.workspace_id, c.action, c.state, c.on_behalf_of, c.create_time, c.consume_time,
    c.decide_time, c.result, c.cancellation, c.text_bytes, c.names
FROM heads AS h
CROSS JOIN oldest AS o
CROSS JOIN LATERAL (
    SELECT ",
    listed!("$5"),
    " FROM approval_authority.approvals AS a
    WHERE a.namespace = $1 AND a.id < $2 AND a.id >= o.id AND a.workspace_id = h.workspace_id
    ORDER BY a.namespace DESC, a.workspace_id DESC, a.id DESC LIMIT $3
) AS c
ORDER BY c.id DESC LIMIT $3"
);

/// `$6` is a [`suffix_key`]. The inner ORDER BY matches the index.
const WITH_ID_SUFFIX: &str = concat!(
    "\
SELECT /* newest_approvals_with_id_suffix() */ a.id, a.workspace_id, a.action, a.state,
    a.on_behalf_of, a.create_time, a.consume_time, a.decide_time, a.result, a.cancellation,
    a.text_bytes, a.names
FROM (
    SELECT s.id FROM (
        SELECT a.id FROM approval_authority.approvals AS a
        WHERE reverse(right(a.id::text, 8)) COLLATE \"C\" BETWEEN $6::text AND $6::text || 'g'
            AND a.namespace = $1
        ORDER BY reverse(right(a.id::text, 8)) COLLATE \"C\" OFFSET 0
    ) AS s
    WHERE s.id < $2 AND s.id >= $5 ORDER BY s.id DESC LIMIT $3
) AS s
CROSS JOIN LATERAL (
    SELECT ",
    listed!("$4"),
    " FROM approval_authority.approvals AS a
    WHERE a.namespace = $1 AND a.id = s.id OFFSET 0
) AS a
ORDER BY a.id DESC"
);

/// How many of an id's last digits are indexed.
const INDEXED_ID_DIGITS: usize = 8;

/// This scans the index entry of each run in the period, but reads no other table for them.
const RAN_IN: &str = concat!(
    "\
SELECT /* newest_that_ran() */ a.id, a.workspace_id, a.action, a.state, a.on_behalf_of,
    a.create_time, a.consume_time, a.decide_time, a.result, a.cancellation, a.text_bytes, a.names
FROM (
    SELECT e.approval_id FROM (
        SELECT e.approval_id FROM approval_authority.events AS e
        WHERE e.namespace = $1 AND e.type = 'CONSUMED'
            AND e.consume_time >= coalesce($5::timestamptz, '-infinity')
            AND e.consume_time < coalesce($6::timestamptz, 'infinity') AND e.approval_id < $2
        ORDER BY e.namespace, e.consume_time OFFSET 0
    ) AS e
    ORDER BY e.approval_id DESC LIMIT $3
) AS e
CROSS JOIN LATERAL (
    SELECT ",
    listed!("$4"),
    " FROM approval_authority.approvals AS a
    WHERE a.namespace = $1 AND a.id = e.approval_id OFFSET 0
) AS a
ORDER BY a.id DESC"
);

/// An approval or a budget use in a list.
pub(crate) struct ListedApproval {
    pub id: Uuid,
    pub workspace: WorkspaceId,
    pub action: Action,
    /// `None`: it is a budget use.
    pub status: Option<Status>,
    /// Empty: nobody.
    pub on_behalf_of: String,
    pub request_time: Timestamp,
    pub run_time: Option<Timestamp>,
    pub text_bytes: i32,
    /// The names of the requester and of those who acted, one per line, if they were asked for.
    pub names: String,
    /// The principal of a budget use, if names were asked for and the use was not erased.
    pub budget_user: Option<String>,
}

/// The set of approvals that a list query scans.
pub(crate) enum ListSource {
    /// All approvals of the namespace.
    All,
    /// The approvals that are pending, or approved and unused.
    Open,
    /// The approvals of some workspaces.
    Of(Vec<WorkspaceId>),
    /// The open ones of some workspaces.
    OpenOf(Vec<WorkspaceId>),
    /// The approvals whose ids have a suffix. For a long suffix, it can have a few more.
    WithIdSuffix(IdSuffix),
}

impl ListSource {
    /// `None` if it has the approvals of all workspaces.
    pub(super) fn workspaces(&self) -> Option<&[WorkspaceId]> {
        match self {
            Self::All | Self::Open | Self::WithIdSuffix(_) => None,
            Self::Of(workspaces) | Self::OpenOf(workspaces) => Some(workspaces),
        }
    }
}

/// At most `limit` approvals with ids in a range, newest first.
pub(crate) async fn newest(
    on: &Lease,
    namespace: &Namespace,
    source: &ListSource,
    ids: Range<Uuid>,
    limit: usize,
    with_names: bool,
) -> Result<Vec<ListedApproval>, StoreError> {
    let namespace = namespace.as_str();
    let limit = sql_limit(limit);
    let Range { start, end: before } = ids;
    let of_all: [&(dyn ToSql + Sync); 5] = [&namespace, &before, &limit, &with_names, &start];
    let rows = match source {
        ListSource::All => on.rows(OF_ALL, &of_all).await?,
        ListSource::Open => on.rows(OF_OPEN, &of_all).await?,
        ListSource::WithIdSuffix(suffix) => {
            let key = suffix_key(suffix);
            let mut parameters = of_all.to_vec();
            parameters.push(&key);
            on.rows(WITH_ID_SUFFIX, &parameters).await?
        }
        ListSource::Of(workspaces) | ListSource::OpenOf(workspaces) => {
            let is_open = matches!(source, ListSource::OpenOf(_));
            // Duplicates would be listed twice.
            let workspaces = BTreeSet::from_iter(workspaces.iter().map(WorkspaceId::as_str));
            let workspaces = Vec::from_iter(workspaces);
            let parameters: [&(dyn ToSql + Sync); 6] =
                [&namespace, &before, &limit, &workspaces, &with_names, &start];
            on.rows(if is_open { OPEN_OF_WORKSPACES } else { OF_WORKSPACES }, &parameters).await?
        }
    };
    rows.iter().map(listed).collect()
}

/// The start of the index keys of all ids with this suffix. They sort below the same key with a
/// `g`, which follows the last hexadecimal digit.
pub(super) fn suffix_key(suffix: &IdSuffix) -> String {
    suffix.digits().chars().rev().take(INDEXED_ID_DIGITS).collect()
}

/// At most `limit` approvals older than `before` that were consumed in a period, newest first.
pub(super) async fn newest_that_ran(
    on: &Lease,
    namespace: &Namespace,
    period: Period,
    before: Uuid,
    limit: usize,
    with_names: bool,
) -> Result<Vec<ListedApproval>, StoreError> {
    let parameters: [&(dyn ToSql + Sync); 6] = [
        &namespace.as_str(),
        &before,
        &sql_limit(limit),
        &with_names,
        &period.since,
        &period.until,
    ];
    on.rows(RAN_IN, &parameters).await?.iter().map(listed).collect()
}

pub(super) fn listed(row: &Row) -> Result<ListedApproval, StoreError> {
    let columns = Columns::of(row);
    Ok(ListedApproval {
        id: columns.get("id")?,
        workspace: columns.parse("workspace_id", WorkspaceId::parse)?,
        action: columns.parse("action", Action::parse)?,
        status: status(row)?,
        on_behalf_of: columns.get("on_behalf_of")?,
        request_time: columns.get("create_time")?,
        run_time: columns.get("consume_time")?,
        text_bytes: columns.get("text_bytes")?,
        names: columns.get("names")?,
        budget_user: None,
    })
}

/// Reads the columns `state`, `decide_time`, `result` and `cancellation`. `None` for a budget use.
pub(super) fn status(row: &Row) -> Result<Option<Status>, StoreError> {
    let columns = Columns::of(row);
    let Some(state) = columns.parse_optional("state", str::parse)? else { return Ok(None) };
    let cancellation: Option<Value> = columns.optional_json("cancellation")?;
    let cause = cancellation.as_ref().map(CancelCause::from_stored);
    Ok(Some(Status {
        state,
        is_cancelled_by_restore: matches!(cause, Some(Ok(CancelCause::Restore))),
        decide_time: columns.get("decide_time")?,
        result: columns.parse_optional("result", str::parse)?,
    }))
}
