//! Reads a subtree that may be too large for a server's memory. PostgreSQL walks it, and the server
//! gets one chunk at a time.

use approval_api::names::WorkspaceId;
use uuid::Uuid;

use crate::{StoreError, client::rows::Columns, log::append::LockedLog, workspaces::Tombstones};

/// The workspace `$2` at depth 0, even if it is not registered, and its descendants. Tombstones are
/// included only if the argument is true. A cycle cannot occur, because the path of `$2` has
/// already been read.
macro_rules! below {
    ($with_tombstones:literal) => {
        concat!(
            "RECURSIVE below (id, is_deleted, depth) AS (
    SELECT $2::text COLLATE \"C\", false, 0
    UNION ALL
    SELECT w.id, w.is_deleted, b.depth + 1 FROM below AS b
    CROSS JOIN LATERAL (
        SELECT w.id, w.is_deleted FROM approval_authority.workspaces AS w
        WHERE w.namespace = $1 AND w.parent_id = b.id AND w.is_deleted <= ",
            $with_tombstones,
            " OFFSET 0
    ) AS w
)"
        )
    };
}

const SUMMARY: &str = concat!(
    "WITH /* summarize_subtree() */ ",
    below!("$3"),
    "
SELECT (SELECT b.id FROM below AS b ORDER BY b.depth DESC LIMIT 1) AS deepest,
    (SELECT b.id FROM below AS b WHERE b.depth = 1 AND NOT b.is_deleted LIMIT 1) AS live_child,
    ARRAY(
        SELECT o.approval_id FROM below AS b
        CROSS JOIN LATERAL (
            SELECT o.approval_id FROM approval_authority.open_approvals AS o
            WHERE o.namespace = $1 AND o.workspace_id = b.id OFFSET 0
        ) AS o
    ) AS open_approvals"
);

/// The cursor closes with its transaction.
const DECLARE: &str = concat!(
    "DECLARE /* declare_descendants() */ descendants NO SCROLL CURSOR FOR WITH ",
    below!("false"),
    "
SELECT b.id FROM below AS b WHERE b.depth > 0 ORDER BY b.depth DESC"
);

/// So many of the largest workspaces take about 2 MB.
const FETCH: &str = "FETCH /* fetch_descendants() */ 512 FROM descendants";

/// The facts about a subtree that the rules need to decide a change.
pub(super) struct Summary {
    /// A deepest descendant, whose path gives the subtree's height. The root, if it has no
    /// children.
    pub(super) deepest: WorkspaceId,
    /// One of the root's undeleted children. All descendants of a tombstone are tombstones.
    pub(super) live_child: Option<WorkspaceId>,
    pub(super) open_approvals: Vec<Uuid>,
}

pub(super) async fn summarize(
    log: &LockedLog<'_>,
    root: &WorkspaceId,
    tombstones: Tombstones,
) -> Result<Summary, StoreError> {
    let with_tombstones = tombstones == Tombstones::Included;
    let row =
        log.tx.row(SUMMARY, &[&log.namespace.as_str(), &root.as_str(), &with_tombstones]).await?;
    let columns = Columns::of(&row);
    Ok(Summary {
        deepest: columns.parse("deepest", WorkspaceId::parse)?,
        live_child: columns.parse_optional("live_child", WorkspaceId::parse)?,
        open_approvals: columns.get("open_approvals")?,
    })
}

/// Prepares [`next_descendants`]. A transaction can call it only once.
pub(super) async fn open_cursor(log: &LockedLog<'_>, root: &WorkspaceId) -> Result<(), StoreError> {
    log.tx.execute_cached(DECLARE, &[&log.namespace.as_str(), &root.as_str()]).await?;
    Ok(())
}

/// The next chunk of live descendants, deepest first. Empty after the last one.
pub(super) async fn next_descendants(log: &LockedLog<'_>) -> Result<Vec<WorkspaceId>, StoreError> {
    let rows = log.tx.rows(FETCH, &[]).await?;
    rows.iter().map(|row| Columns::of(row).parse("id", WorkspaceId::parse)).collect()
}
