//! The newest approvals of a namespace: of all, of the open ones, or of those in some workspaces.
//!
//! Ids are UUIDv7, and so in order of time. There are four statements because each reads another
//! index, and names all its columns.

use std::collections::BTreeSet;

use approval_api::names::{Action, Namespace, WorkspaceId};
use approval_core::approval::State;
use tokio_postgres::{Row, types::ToSql};
use uuid::Uuid;

use super::columns;
use crate::store::{
    Lease, StoreError,
    client::rows::{Columns, sql_limit},
};

/// The columns for a list and its filters.
/// The names of those who requested and decided are read only if the parameter is true.
macro_rules! listed {
    ($with_names:literal) => {
        concat!(
            "a.id, a.workspace_id, a.action, a.state, ",
 columns::text_bytes!(),
 " AS text_bytes, CASE WHEN ",
            $with_names,
            " THEN concat_ws(chr(10), a.requested_by, a.requester_alias, a.on_behalf_of, a.closed_by, (
        SELECT string_agg(concat_ws(chr(10), v.verdict ->> 'approver', v.verdict ->> 'alias'), chr(10)) FROM jsonb_array_elements(a.verdicts) AS v (verdict)
    )) ELSE '' END AS names"
        )
    };
}

const OF_ALL: &str = concat!(
    "-- newest_approvals()
SELECT ",
    listed!("$4"),
    " FROM approval_authority.approvals AS a
WHERE a.namespace = $1 AND a.id < $2 ORDER BY a.namespace DESC, a.id DESC LIMIT $3"
);

const OF_OPEN: &str = concat!(
    "-- newest_open_approvals()
SELECT a.id, a.workspace_id, a.action, a.state, a.text_bytes, a.names FROM (
    SELECT o.approval_id FROM approval_authority.open_approvals AS o
    WHERE o.namespace = $1 AND o.approval_id < $2 ORDER BY o.namespace DESC, o.approval_id DESC LIMIT $3
) AS o
CROSS JOIN LATERAL (
    SELECT ",
    listed!("$4"),
    " FROM approval_authority.approvals AS a WHERE a.namespace = $1 AND a.id = o.approval_id OFFSET 0
) AS a
ORDER BY a.id DESC"
);

/// The index is not in the order of ids, so this reads all open approvals of the workspaces.
/// `max_pending` keeps them few.
const OPEN_OF_WORKSPACES: &str = concat!(
    "-- newest_open_approvals_of_workspaces()
SELECT a.id, a.workspace_id, a.action, a.state, a.text_bytes, a.names FROM (
    SELECT o.approval_id FROM unnest($4::text[]) AS w (workspace_id)
    CROSS JOIN LATERAL (
        SELECT o.approval_id FROM approval_authority.open_approvals AS o
        WHERE o.namespace = $1 AND o.workspace_id = w.workspace_id OFFSET 0
    ) AS o
    WHERE o.approval_id < $2 ORDER BY o.approval_id DESC LIMIT $3
) AS o
CROSS JOIN LATERAL (
    SELECT ",
    listed!("$5"),
    " FROM approval_authority.approvals AS a WHERE a.namespace = $1 AND a.id = o.approval_id OFFSET 0
) AS a
ORDER BY a.id DESC"
);

/// Begins with the newest approval of each workspace (`heads`). Only the workspaces that lead to
/// the result are read further.
const OF_WORKSPACES: &str = concat!(
    "-- newest_approvals_of_workspaces()
WITH heads AS MATERIALIZED (
    SELECT w.workspace_id, c.id
    FROM unnest($4::text[]) AS w (workspace_id)
    CROSS JOIN LATERAL (
        SELECT a.id FROM approval_authority.approvals AS a
        WHERE a.namespace = $1 AND a.id < $2 AND a.workspace_id = w.workspace_id
        ORDER BY a.namespace DESC, a.workspace_id DESC, a.id DESC LIMIT 1
    ) AS c
    ORDER BY c.id DESC LIMIT $3
), oldest AS MATERIALIZED (
    SELECT coalesce((SELECT h.id FROM heads AS h ORDER BY h.id DESC OFFSET $3 - 1 LIMIT 1),
        '00000000-0000-0000-0000-000000000000') AS id
)
SELECT c.id, c.workspace_id, c.action, c.state, c.text_bytes, c.names FROM heads AS h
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

/// An approval in a list.
pub(in crate::store) struct ListedApproval {
    pub id: Uuid,
    pub workspace: WorkspaceId,
    pub action: Action,
    pub state: State,
    pub text_bytes: i32,
    /// Those who requested and decided it, one on each line, if they were asked for.
    pub names: String,
}

/// The approvals among which a list is searched for.
pub(in crate::store) enum ListSource {
    /// All of the namespace.
    All,
    /// Those that are pending, or approved and unused.
    Open,
    /// Those of some workspaces.
    Of(Vec<WorkspaceId>),
    /// The open ones of some workspaces.
    OpenOf(Vec<WorkspaceId>),
}

/// At most `limit` approvals that are older than `before`, newest first.
pub(in crate::store) async fn newest(
    on: &Lease,
    namespace: &Namespace,
    source: &ListSource,
    before: Uuid,
    limit: usize,
    with_names: bool,
) -> Result<Vec<ListedApproval>, StoreError> {
    let (namespace, limit) = (namespace.as_str(), sql_limit(limit));
    let rows = match source {
        ListSource::All => on.rows(OF_ALL, &[&namespace, &before, &limit, &with_names]).await?,
        ListSource::Open => on.rows(OF_OPEN, &[&namespace, &before, &limit, &with_names]).await?,
        ListSource::Of(workspaces) | ListSource::OpenOf(workspaces) => {
            let is_open = matches!(source, ListSource::OpenOf(_));
            // Duplicates would be listed twice.
            let workspaces = BTreeSet::from_iter(workspaces.iter().map(WorkspaceId::as_str));
            let workspaces = Vec::from_iter(workspaces);
            let parameters: [&(dyn ToSql + Sync); 5] =
                [&namespace, &before, &limit, &workspaces, &with_names];
            on.rows(if is_open { OPEN_OF_WORKSPACES } else { OF_WORKSPACES }, &parameters).await?
        }
    };
    rows.iter().map(listed).collect()
}

fn listed(row: &Row) -> Result<ListedApproval, StoreError> {
    let mut columns = Columns::of(row);
    Ok(ListedApproval {
        id: columns.next()?,
        workspace: columns.name(WorkspaceId::parse)?,
        action: columns.name(Action::parse)?,
        state: columns.name(State::parse)?,
        text_bytes: columns.next()?,
        names: columns.next()?,
    })
}
