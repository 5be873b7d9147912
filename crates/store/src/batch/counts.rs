//! The counts that determine whether a new request is accepted.

use std::collections::HashMap;

use approval_api::names::WorkspaceId;
use approval_core::approval::Operation;
use tokio_postgres::types::ToSql;

use super::jobs::{Calls, JobId};
use crate::{
    Lease, StoreError,
    client::rows::{Columns, ordinal_to_index},
};

/// The counts that a new request depends on. One row for each workspace and action. Under an old
/// snapshot, a count also reads dead rows, so calls for the same pair share it. It stops at a
/// thousand denials.
///
/// The states are read only if so many approvals are open that the limit may be reached. For an
/// unlisted action, `listed` has the names of the listed ones, separated by spaces.
pub(super) const REQUEST_COUNTS: &str = "\
SELECT /* request_counts() */ q.ordinal,
    (
        SELECT w.parent_id FROM approval_authority.workspaces AS w
        WHERE w.namespace = q.namespace AND w.id = q.workspace_id
    ) AS parent_id,
    (
        SELECT CASE WHEN open.count < q.few THEN open.count ELSE (
            SELECT count(*) FROM (
                SELECT p.state FROM approval_authority.open_approvals AS o
                CROSS JOIN LATERAL (
                    SELECT p.state FROM approval_authority.approvals AS p
                    WHERE p.namespace = o.namespace AND p.id = o.approval_id AND p.state = 'PENDING'
                        AND p.expire_time > i.now
                    OFFSET 0
                ) AS p
                WHERE o.namespace = q.namespace AND o.workspace_id = q.workspace_id
                    AND CASE WHEN q.listed IS NULL THEN o.action = q.action
                        ELSE o.action <> ALL (string_to_array(q.listed, ' ')) END
                LIMIT q.max_pending
            ) AS counted
        ) END
        FROM (
            SELECT count(*) AS count FROM (
                SELECT o.namespace FROM approval_authority.open_approvals AS o
                WHERE o.namespace = q.namespace AND o.workspace_id = q.workspace_id
                    AND CASE WHEN q.listed IS NULL THEN o.action = q.action
                        ELSE o.action <> ALL (string_to_array(q.listed, ' ')) END
                LIMIT q.few
            ) AS counted
        ) AS open
    ) AS pending,
    (
        SELECT count(*) FROM (
            SELECT d.approval_id FROM approval_authority.denials AS d
            WHERE d.namespace = q.namespace AND d.workspace_id = q.workspace_id
                AND d.action = q.action AND d.deny_time > i.now - interval '24 hours'
            LIMIT 1000
        ) AS counted
    ) AS recent_denials
FROM (SELECT approval_authority.clock() AS now) AS i
CROSS JOIN unnest($1::text[], $2::text[], $3::text[], $4::bigint[], $5::bigint[], $6::text[])
    WITH ORDINALITY AS q (namespace, workspace_id, action, max_pending, few, listed, ordinal)";

/// The counts of each call.
pub(super) async fn request_counts(
    tx: &Lease,
    calls: &Calls<'_>,
) -> Result<Vec<(JobId, RequestCounts)>, StoreError> {
    let mut index_of: HashMap<[&str; 3], usize> = HashMap::new();
    let mut in_workspace: HashMap<[&str; 2], i64> = HashMap::new();
    // For each kind: the largest and the smallest limit.
    let mut kinds: Vec<[&str; 3]> = Vec::new();
    let mut limits: Vec<[i64; 2]> = Vec::new();
    let mut listed: Vec<Option<String>> = Vec::new();
    let mut indexes = Vec::with_capacity(calls.len());
    for (job, call) in calls {
        let Operation { workspace_id, action, .. } = &call.operation;
        let kind = [call.namespace.as_str(), workspace_id.as_str(), action.as_str()];
        let limit = i64::from(call.terms.max_pending);
        let index = *index_of.entry(kind).or_insert(kinds.len());
        if index == kinds.len() {
            kinds.push(kind);
            limits.push([limit; 2]);
            listed.push(call.terms.listed_actions.as_ref().map(|actions| {
                actions.iter().map(|action| action.as_str()).collect::<Vec<_>>().join(" ")
            }));
        }
        let [max_limit, min_limit] = limits[index];
        limits[index] = [max_limit.max(limit), min_limit.min(limit)];
        *in_workspace.entry([kind[0], kind[1]]).or_default() += 1;
        indexes.push((*job, index));
    }
    if kinds.is_empty() {
        return Ok(Vec::new());
    }
    let [namespaces, workspaces, actions] =
        [0, 1, 2].map(|part| kinds.iter().map(|kind| kind[part]).collect::<Vec<&str>>());
    let max_limit: Vec<i64> = limits.iter().map(|[max_limit, _]| *max_limit).collect();
    // With fewer open approvals, the requests of this batch cannot reach the limit.
    let few = kinds.iter().zip(&limits).map(|([namespace, workspace, _], [_, min_limit])| {
        (min_limit - in_workspace[&[*namespace, *workspace]]).max(0)
    });
    let parameters: [&(dyn ToSql + Sync); 6] =
        [&namespaces, &workspaces, &actions, &max_limit, &few.collect::<Vec<i64>>(), &listed];
    let rows = tx.rows(REQUEST_COUNTS, &parameters).await?;
    let mut counts = vec![None; kinds.len()];
    for row in &rows {
        let columns = Columns::of(row);
        let index = ordinal_to_index(columns.get("ordinal")?, kinds.len())?;
        counts[index] = Some(RequestCounts {
            parent: columns.parse_optional("parent_id", WorkspaceId::parse)?,
            pending: count(columns.get("pending")?)?,
            recent_denials: count(columns.get("recent_denials")?)?,
        });
    }
    let counts = indexes.into_iter().map(|(job, index)| Some((job, counts[index].clone()?)));
    counts.collect::<Option<_>>().ok_or_else(|| StoreError::corrupt("a call without its counts"))
}

/// As in [`RequireInputs`](approval_core::approval::gate::RequireInputs).
#[derive(Clone)]
pub(super) struct RequestCounts {
    pub(super) parent: Option<WorkspaceId>,
    pub(super) pending: u32,
    pub(super) recent_denials: u32,
}

fn count(count: i64) -> Result<u32, StoreError> {
    u32::try_from(count).map_err(StoreError::corrupt)
}
