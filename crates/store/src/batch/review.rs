//! The other requests that determine whether one is reviewable.

use std::collections::BTreeMap;

use approval_api::{digest::RequestHash, names::Namespace};
use approval_core::approval::{
    ApprovalKey, Operation, PartialApproval, State, review::ReviewHistory,
};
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

/// An input row of [`HISTORIES`].
struct Subject<'a> {
    job: i64,
    namespace: &'a Namespace,
    operation: &'a Operation,
    denial_hash: &'a RequestHash,
}

/// The history of each call whose terms allow a reviewer. Without such a call, it sends nothing.
pub(super) async fn histories(
    tx: &Lease,
    calls: &Calls<'_>,
) -> Result<Vec<(JobId, ReviewHistory)>, StoreError> {
    let mut subjects = Vec::new();
    for (job, call) in calls.iter().filter(|(_, call)| call.terms.allows_reviewer) {
        let namespace = &call.namespace;
        let operation = &call.operation;
        for denial_hash in call.other_denial_hashes().iter().chain([&operation.denial_hash]) {
            subjects.push(Subject { job: job.0, namespace, operation, denial_hash });
        }
    }
    let histories = read(tx, &subjects).await?;
    Ok(histories.into_iter().map(|(job, history)| (JobId(job), history)).collect())
}

/// The history of each target that is pending and reviewable. Without one, it sends nothing.
pub(super) async fn histories_of_targets(
    tx: &Lease,
    targets: &[ApprovalKey],
    locked: &BTreeMap<ApprovalKey, PartialApproval>,
) -> Result<BTreeMap<ApprovalKey, ReviewHistory>, StoreError> {
    let mut subjects = Vec::new();
    for (job, key) in (0_i64..).zip(targets) {
        if let Some(approval) = locked.get(key)
            && let Some(request) = approval.whole_request()
            && approval.status.state == State::Pending
            && request.is_reviewable
        {
            let namespace = &request.namespace;
            let operation = &request.operation;
            subjects.push(Subject {
                job,
                namespace,
                operation,
                denial_hash: &operation.denial_hash,
            });
        }
    }
    let histories = read(tx, &subjects).await?;
    let with_history = |(job, key): (i64, &ApprovalKey)| Some((key.clone(), *histories.get(&job)?));
    Ok((0_i64..).zip(targets).filter_map(with_history).collect())
}

async fn read(
    tx: &Lease,
    subjects: &[Subject<'_>],
) -> Result<BTreeMap<i64, ReviewHistory>, StoreError> {
    let mut histories = BTreeMap::new();
    if subjects.is_empty() {
        return Ok(histories);
    }

    let parameters: [&(dyn ToSql + Sync); 5] = [
        &column(subjects, |one| one.job),
        &column(subjects, |one| one.namespace.as_str()),
        &column(subjects, |one| one.operation.workspace_id.as_str()),
        &column(subjects, |one| one.operation.action.as_str()),
        &column(subjects, |one| one.denial_hash.as_bytes().as_slice()),
    ];
    for row in &tx.rows(HISTORIES, &parameters).await? {
        let columns = Columns::of(row);
        let history = ReviewHistory {
            last_setback: columns.get("last_setback")?,
            has_open_approval: columns.get("has_open_approval")?,
        };
        histories.insert(columns.get::<i64>("job")?, history);
    }
    Ok(histories)
}
