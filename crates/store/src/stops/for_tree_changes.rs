//! Reads the stops that a change of the tree depends on.

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::approval::stop::Stop;
use jiff::Timestamp;

use super::read_stops;
use crate::{Lease, StoreError, workspaces::texts};

/// The comparison in lower case selects the index.
const OF_PATHS: &str = concat!(
    "\
SELECT /* stops_for_tree_changes() */ ",
    stop_without_reason!(),
    " FROM approval_authority.stops AS s
WHERE s.namespace = $1 AND s.resume_time IS NULL
    AND (s.workspace_id = ANY ($2::text[]) OR s.id = 'ffffffff-ffff-ffff-ffff-ffffffffffff')
UNION ALL
SELECT ",
    stop_without_reason!(),
    " FROM unnest($2::text[]) AS q (id)
CROSS JOIN LATERAL (
    SELECT ",
    stop_row!(),
    "
    FROM approval_authority.stops AS s
    WHERE s.namespace = $1 AND lower(s.workspace_id) = lower(q.id COLLATE \"C\")
        AND s.workspace_id = q.id AND s.resume_time IS NOT NULL AND s.stop_time >= $3
    ORDER BY s.stop_time DESC LIMIT 1
) AS s
ORDER BY stop_time"
);

/// The stops that [`Tree::plan`](approval_core::approval::tree::Tree::plan) needs, oldest first:
/// the permanent stop, the active stops of `workspaces`, and each workspace's latest resumed stop
/// if it began at `since` or later.
pub(crate) async fn for_tree_changes(
    on: &Lease,
    namespace: &Namespace,
    workspaces: &[WorkspaceId],
    since: Timestamp,
) -> Result<Vec<Stop>, StoreError> {
    read_stops(on, OF_PATHS, &[&namespace.as_str(), &texts(workspaces), &since]).await
}
