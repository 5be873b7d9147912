//! All pending approvals, for streams that begin with them.

use std::{collections::HashSet, sync::LazyLock};

use approval_api::names::{Namespace, Principal};
use approval_core::approval::ApprovalView;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use super::{columns, decode, listing::Selection};
use crate::{
    Lease, Store, StoreError,
    client::rows::Columns,
    log::{self, Log},
    workspaces::subtrees,
};

/// How many approvals are read at a time. With a limit of a million, the planner would read and
/// sort the whole history.
const CHUNK_SIZE: i64 = 1_000;

/// Events record which ancestors an approval was escalated to. The first event is always addressed
/// to its own workspace.
const PENDING: &str = "-- pending_approvals(): a chunk of the open ones, oldest first; where they are, and before whom they were brought
SELECT a.id, a.state = 'PENDING' AS is_pending, a.workspace_id, a.requested_by, CASE WHEN $4 AND a.version > 1 THEN ARRAY(
    SELECT e.workspace_id FROM approval_authority.events AS e
    WHERE e.namespace = $1 AND e.approval_id = a.id
    ORDER BY e.namespace, e.approval_id, e.version) ELSE '{}' END AS addressed_to
FROM (
    SELECT o.approval_id FROM approval_authority.open_approvals AS o
    WHERE o.namespace = $1 AND o.approval_id > $2 ORDER BY o.namespace, o.approval_id LIMIT $3
) AS o
CROSS JOIN LATERAL (
    SELECT a.id, a.state, a.workspace_id, a.requested_by, a.version
    FROM approval_authority.approvals AS a
    WHERE a.namespace = $1 AND a.id = o.approval_id OFFSET 0
) AS a
ORDER BY a.id";

/// An approval's state at a revision is its state after its last event up to that revision.
static AS_OF: LazyLock<String> = LazyLock::new(|| {
    let approval_after_event = columns::after_event();
    let beside_event = columns::beside_event();
    let copied = columns::copied_to_event();
    format!(
        "-- approvals_as_of(): some approvals as they were at a revision
SELECT {approval_after_event}
FROM unnest($2::uuid[]) WITH ORDINALITY AS q (id, ordinal)
CROSS JOIN LATERAL (
    SELECT {beside_event} FROM approval_authority.approvals AS a WHERE a.namespace = $1 AND a.id = q.id OFFSET 0
) AS a
CROSS JOIN LATERAL (
    SELECT e.event_time, e.actor, e.note, {copied}
    FROM approval_authority.events AS e
    WHERE e.namespace = $1 AND e.approval_id = q.id AND e.revision <= $3
    ORDER BY e.namespace, e.approval_id, e.version DESC LIMIT 1
) AS e
ORDER BY q.ordinal"
    )
});

impl Store {
    /// The ids of pending approvals that are in `visible` workspaces or requested by a principal,
    /// and `addressed` to a workspace, oldest first, and the log at that time. No failover removes
    /// any of them.
    pub async fn pending(
        &self,
        namespace: &Namespace,
        (visible, requested_by): (&Selection, Option<&Principal>),
        addressed: &Selection,
    ) -> Result<(Vec<Uuid>, Log), StoreError> {
        let tx = self.begin_snapshot().await?;
        let log = log::read(&tx, namespace).await?;
        let visible = selected(&tx, namespace, visible).await?;
        let addressed = selected(&tx, namespace, addressed).await?;
        let mut ids = Vec::new();
        let mut last = Uuid::nil();
        loop {
            let parameters: [&(dyn ToSql + Sync); 4] =
                [&namespace.as_str(), &last, &CHUNK_SIZE, &addressed.is_some()];
            let rows = tx.rows(PENDING, &parameters).await?;
            for row in &rows {
                let columns = Columns::of(row);
                last = columns.get("id")?;
                let is_pending: bool = columns.get("is_pending")?;
                let workspace: &str = columns.get("workspace_id")?;
                let requester: &str = columns.get("requested_by")?;
                let before: Vec<&str> = columns.get("addressed_to")?;
                let is_visible = visible.as_ref().is_none_or(|these| these.contains(workspace))
                    || requested_by.is_some_and(|principal| principal.as_str() == requester);
                let is_addressed = addressed.as_ref().is_none_or(|these| {
                    these.contains(workspace) || before.iter().any(|at| these.contains(*at))
                });
                if is_pending && is_visible && is_addressed {
                    ids.push(last);
                }
            }
            if (rows.len() as i64) < CHUNK_SIZE {
                break;
            }
        }
        self.confirm(tx.end().await?).await?;
        Ok((ids, log))
    }

    /// Some approvals as they were at a revision of their log, in the order of `ids`.
    pub async fn approvals_as_of(
        &self,
        namespace: &Namespace,
        ids: &[Uuid],
        revision: i64,
    ) -> Result<Vec<ApprovalView>, StoreError> {
        let lease = self.reading_connection().await?;
        let rows = lease.rows(&AS_OF, &[&namespace.as_str(), &ids, &revision]).await?;
        rows.iter().map(|row| decode::view(&Columns::of(row))).collect()
    }
}

/// The selected workspaces. None for all.
async fn selected(
    on: &Lease,
    namespace: &Namespace,
    selection: &Selection,
) -> Result<Option<HashSet<String>>, StoreError> {
    let workspaces = match selection {
        Selection::All => return Ok(None),
        Selection::These(workspaces) => workspaces,
        Selection::Below(roots) => &subtrees(on, namespace, roots, usize::MAX).await?,
    };
    Ok(Some(workspaces.iter().map(ToString::to_string).collect()))
}
