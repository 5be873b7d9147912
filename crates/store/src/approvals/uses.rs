//! Reads budget uses for lists. `budget_uses` has the indexes, and the use's event has the rest.
//!
//! A use is listed until retention deletes its event, like an approval.

use std::{collections::BTreeSet, ops::Range};

use approval_api::names::{Namespace, OnBehalfOf, Principal, Text, WorkspaceId};
use approval_core::approval::budget::BudgetUseEvent;
use tokio_postgres::{
    Row,
    types::{Json, ToSql},
};
use uuid::Uuid;

use super::newest::{ListSource, ListedApproval, listed, suffix_key};
use crate::{
    Lease, Store, StoreError,
    client::rows::{Columns, sql_limit},
};

/// The columns of `listed_use`, for the uses that a subquery selects.
macro_rules! listed_uses {
    ($label:literal, $uses:literal) => {
        concat!(
            "SELECT ",
            $label,
            "
    u.id, e.workspace_id, e.budget_use ->> 'action' AS action, NULL::text AS state,
    e.event_time AS create_time, e.event_time AS consume_time,
    NULL::timestamptz AS decide_time, NULL::text AS result, NULL::jsonb AS cancellation,
    octet_length(e.budget_use ->> 'context') + coalesce(octet_length(e.note), 0) AS text_bytes,
    coalesce(e.requester, '') AS on_behalf_of,
    CASE WHEN $5 THEN concat_ws(chr(10), e.actor, e.requester) ELSE '' END AS names,
    CASE WHEN $5 AND e.budget_use ->> 'erase_time' IS NULL THEN e.actor END AS budget_user
FROM (",
            $uses,
            ") AS u
CROSS JOIN LATERAL (
    SELECT e.workspace_id, e.budget_use, e.event_time, e.note, e.actor, e.requester
    FROM approval_authority.events AS e
    WHERE e.namespace = $1 AND e.revision BETWEEN u.revision AND u.revision
    ORDER BY e.namespace, e.revision LIMIT 1
) AS e
ORDER BY u.id DESC"
        )
    };
}

const OF_ALL: &str = listed_uses!(
    "/* newest_uses() */",
    "SELECT u.id, u.revision FROM approval_authority.budget_uses AS u
    WHERE u.namespace = $1 AND u.id >= $2 AND u.id < $3
    ORDER BY u.namespace DESC, u.id DESC LIMIT $4"
);

/// `heads` has the newest use of each workspace, and keeps the newest `$4` of those. If there are
/// that many, no use older than the last head can be in the result. So that head's id (`oldest`) is
/// the lower bound for reading the workspaces.
const OF_WORKSPACES: &str = listed_uses!(
    "/* newest_uses_of_workspaces() */",
    "WITH heads AS MATERIALIZED (
        SELECT w.workspace_id, u.id FROM unnest($6::text[]) AS w (workspace_id)
        CROSS JOIN LATERAL (
            SELECT u.id FROM approval_authority.budget_uses AS u
            WHERE u.namespace = $1 AND u.workspace_id = w.workspace_id AND u.id >= $2 AND u.id < $3
            ORDER BY u.namespace DESC, u.workspace_id DESC, u.id DESC LIMIT 1
        ) AS u
        ORDER BY u.id DESC LIMIT $4
    ), oldest AS MATERIALIZED (
        SELECT coalesce(
            (SELECT h.id FROM heads AS h ORDER BY h.id DESC OFFSET $4 - 1 LIMIT 1), $2
        ) AS id
    )
    SELECT u.id, u.revision FROM heads AS h
    CROSS JOIN oldest AS o
    CROSS JOIN LATERAL (
        SELECT u.id, u.revision FROM approval_authority.budget_uses AS u
        WHERE u.namespace = $1 AND u.workspace_id = h.workspace_id AND u.id >= o.id AND u.id < $3
        ORDER BY u.namespace DESC, u.workspace_id DESC, u.id DESC LIMIT $4
    ) AS u
    ORDER BY u.id DESC LIMIT $4"
);

/// `$6` is a [`suffix_key`]. The inner ORDER BY matches the index.
const WITH_ID_SUFFIX: &str = listed_uses!(
    "/* newest_uses_with_id_suffix() */",
    "SELECT s.id, s.revision FROM (
        SELECT u.id, u.revision FROM approval_authority.budget_uses AS u
        WHERE reverse(right(u.id::text, 8)) COLLATE \"C\" BETWEEN $6::text AND $6::text || 'g'
            AND u.namespace = $1
        ORDER BY reverse(right(u.id::text, 8)) COLLATE \"C\" OFFSET 0
    ) AS s
    WHERE s.id >= $2 AND s.id < $3 ORDER BY s.id DESC LIMIT $4"
);

pub(super) const READ: &str = "\
SELECT /* read_uses() */ e.workspace_id, e.actor, e.requester, e.note, e.event_time, e.budget_use
FROM unnest($2::uuid[]) AS q (id)
CROSS JOIN LATERAL (
    SELECT u.revision FROM approval_authority.budget_uses AS u
    WHERE u.namespace = $1 AND u.id = q.id OFFSET 0
) AS u
CROSS JOIN LATERAL (
    SELECT e.workspace_id, e.actor, e.requester, e.note, e.event_time, e.budget_use
    FROM approval_authority.events AS e
    WHERE e.namespace = $1 AND e.revision BETWEEN u.revision AND u.revision
    ORDER BY e.namespace, e.revision LIMIT 1
) AS e
ORDER BY q.id DESC";

impl Store {
    /// `None` if there is no such use, or retention has deleted its event.
    pub async fn budget_use(
        &self,
        namespace: &Namespace,
        id: Uuid,
    ) -> Result<Option<BudgetUseEvent>, StoreError> {
        let lease = self.reading_connection().await?;
        Ok(find(&lease, namespace, &[id]).await?.pop())
    }
}

/// At most `limit` uses with ids in a range, newest first.
pub(super) async fn newest(
    on: &Lease,
    namespace: &Namespace,
    source: &ListSource,
    ids: Range<Uuid>,
    limit: usize,
    with_names: bool,
) -> Result<Vec<ListedApproval>, StoreError> {
    let namespace = namespace.as_str();
    let limit = sql_limit(limit);
    let of_all: [&(dyn ToSql + Sync); 5] = [&namespace, &ids.start, &ids.end, &limit, &with_names];
    let rows = match source {
        ListSource::All | ListSource::Open => on.rows(OF_ALL, &of_all).await?,
        ListSource::WithIdSuffix(suffix) => {
            let key = suffix_key(suffix);
            let mut parameters = of_all.to_vec();
            parameters.push(&key);
            on.rows(WITH_ID_SUFFIX, &parameters).await?
        }
        ListSource::Of(workspaces) | ListSource::OpenOf(workspaces) => {
            // Duplicates would be listed twice.
            let workspaces = BTreeSet::from_iter(workspaces.iter().map(WorkspaceId::as_str));
            let workspaces = Vec::from_iter(workspaces);
            let mut parameters = of_all.to_vec();
            parameters.push(&workspaces);
            on.rows(OF_WORKSPACES, &parameters).await?
        }
    };
    rows.iter().map(listed_use).collect()
}

fn listed_use(row: &Row) -> Result<ListedApproval, StoreError> {
    Ok(ListedApproval { budget_user: Columns::of(row).get("budget_user")?, ..listed(row)? })
}

/// The uses with these ids, newest first.
pub(super) async fn find(
    on: &Lease,
    namespace: &Namespace,
    ids: &[Uuid],
) -> Result<Vec<BudgetUseEvent>, StoreError> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    on.rows(READ, &[&namespace.as_str(), &ids]).await?.iter().map(budget_use_event).collect()
}

fn budget_use_event(row: &Row) -> Result<BudgetUseEvent, StoreError> {
    let columns = Columns::of(row);
    Ok(BudgetUseEvent {
        workspace_id: columns.parse("workspace_id", WorkspaceId::parse)?,
        actor: columns.parse("actor", Principal::parse)?,
        on_behalf_of: columns.get::<Option<&str>>("requester")?.map(OnBehalfOf::stored),
        reason: columns.parse_optional("note", Text::parse)?.unwrap_or_else(Text::empty),
        time: columns.get("event_time")?,
        used: columns.get::<Json<_>>("budget_use")?.0,
    })
}
