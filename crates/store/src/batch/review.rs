//! The earlier requests that determine whether a new one is reviewable.

use approval_core::approval::review::ReviewHistory;
use tokio_postgres::types::ToSql;

use super::jobs::{Calls, JobId};
use crate::{
    Lease, StoreError,
    client::rows::{Columns, column},
};

/// Has an input row for each denial hash of a call, and returns one row for each call. The kinds of
/// denials have separate index ranges. `isfinite` selects the index `approvals_closed_idx`.
pub(super) const HISTORIES: &str = "\
SELECT /* review_histories() */ q.job,
    greatest(
        max(denied.time), max(closed.time),
        (SELECT max(r.restore_time) FROM approval_authority.restores AS r),
        (SELECT h.replay_cutoff FROM approval_authority.history AS h WHERE h.id)
    ) AS last_setback,
    count(open.approval_id) > 0 AS has_open_approval
FROM unnest($1::bigint[], $2::text[], $3::text[], $4::text[], $5::bytea[])
    AS q (job, namespace, workspace_id, action, denial_hash)
CROSS JOIN LATERAL (
    SELECT max(greatest(
        (
            SELECT d.deny_time FROM approval_authority.denials AS d
            WHERE d.kind = k.kind AND d.denial_hash = q.denial_hash AND d.namespace = q.namespace
            ORDER BY d.deny_time DESC LIMIT 1
        ), (
            SELECT d.deny_time FROM approval_authority.denials AS d
            WHERE d.namespace = q.namespace AND d.workspace_id = q.workspace_id
                AND d.action = q.action AND d.kind = k.kind
            ORDER BY d.deny_time DESC LIMIT 1
        )
    )) AS time
    FROM (VALUES ('DENIED'), ('LIFTED'), ('CHANGE_REQUESTED')) AS k (kind)
) AS denied
LEFT JOIN LATERAL (
    SELECT a.close_time AS time FROM approval_authority.approvals AS a
    WHERE coalesce(a.denial_hash, a.request_hash) = q.denial_hash AND a.namespace = q.namespace
        AND isfinite(a.close_time)
    ORDER BY a.close_time DESC LIMIT 1
) AS closed ON true
LEFT JOIN LATERAL (
    SELECT o.approval_id FROM approval_authority.open_approvals AS o
    WHERE o.namespace = q.namespace AND o.workspace_id = q.workspace_id
        AND o.request_hash = q.denial_hash
    UNION ALL
    SELECT o.approval_id FROM approval_authority.open_approvals AS o
    WHERE o.namespace = q.namespace AND o.denial_hash = q.denial_hash
    LIMIT 1
) AS open ON true
GROUP BY q.job";

/// The history of each call whose terms allow a reviewer. Without such a call, it sends nothing.
pub(super) async fn histories(
    tx: &Lease,
    calls: &Calls<'_>,
) -> Result<Vec<(JobId, ReviewHistory)>, StoreError> {
    let mut variants = Vec::new();
    for (job, call) in calls.iter().filter(|(_, call)| call.terms.allows_reviewer) {
        for hash in call.other_denial_hashes().iter().chain([&call.operation.denial_hash]) {
            variants.push((*job, *call, hash));
        }
    }
    if variants.is_empty() {
        return Ok(Vec::new());
    }

    let parameters: [&(dyn ToSql + Sync); 5] = [
        &column(&variants, |(job, ..)| job.0),
        &column(&variants, |(_, call, _)| call.namespace.as_str()),
        &column(&variants, |(_, call, _)| call.operation.workspace_id.as_str()),
        &column(&variants, |(_, call, _)| call.operation.action.as_str()),
        &column(&variants, |(.., hash)| hash.as_bytes().as_slice()),
    ];
    let mut histories = Vec::new();
    for row in &tx.rows(HISTORIES, &parameters).await? {
        let columns = Columns::of(row);
        let history = ReviewHistory {
            last_setback: columns.get("last_setback")?,
            has_open_approval: columns.get("has_open_approval")?,
        };
        histories.push((JobId(columns.get("job")?), history));
    }
    Ok(histories)
}
