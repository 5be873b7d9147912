//! The counts that determine whether a new request is accepted.

use std::collections::{BTreeMap, HashMap};

use approval_api::names::WorkspaceId;
use approval_core::approval::gate::Require;
use tokio_postgres::types::ToSql;

use super::jobs::{Calls, JobId};
use crate::{
    Lease, StoreError,
    client::rows::{Columns, column, ordinal_to_index},
};

/// The counts that a new request depends on, with one row for each workspace and action. While an
/// old snapshot is open, a count also reads dead rows, so calls for the same pair share one count.
///
/// With fewer than `safe_count` open approvals, the batch cannot reach `max_pending`. The statement
/// then counts all of them as pending, instead of reading their states.
///
/// All unlisted actions share one limit. For such an action, `listed` has the names of the listed
/// actions, separated by spaces.
pub(super) const REQUEST_COUNTS: &str = "\
SELECT /* request_counts() */ q.ordinal,
    (
        SELECT w.parent_id FROM approval_authority.workspaces AS w
        WHERE w.namespace = q.namespace AND w.id = q.workspace_id
    ) AS parent_id,
    (
        SELECT CASE WHEN open.count < q.safe_count THEN open.count ELSE (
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
                LIMIT q.safe_count
            ) AS counted
        ) AS open
    ) AS pending
FROM (SELECT approval_authority.clock() AS now) AS i
CROSS JOIN unnest($1::text[], $2::text[], $3::text[], $4::bigint[], $5::bigint[], $6::text[])
    WITH ORDINALITY
    AS q (namespace, workspace_id, action, max_pending, safe_count, listed, ordinal)";

/// A workspace and an action, whose calls share one row of counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Target<'a> {
    namespace: &'a str,
    workspace_id: &'a str,
    action: &'a str,
}

impl<'a> Target<'a> {
    fn of(call: &'a Require) -> Self {
        Self {
            namespace: call.namespace.as_str(),
            workspace_id: call.operation.workspace_id.as_str(),
            action: call.operation.action.as_str(),
        }
    }
}

/// How far to count for the calls of one [`Target`]. Their limits can differ after a reload.
struct CountQuery {
    /// The highest `max_pending` of these calls. Counting further would change no answer.
    max_pending: i64,
    /// See [`REQUEST_COUNTS`].
    safe_count: i64,
    listed_actions: Option<String>,
}

fn count_queries<'a>(calls: &Calls<'a>) -> BTreeMap<Target<'a>, CountQuery> {
    let mut calls_per_workspace: HashMap<(&str, &str), i64> = HashMap::new();
    for target in calls.values().map(|call| Target::of(call)) {
        *calls_per_workspace.entry((target.namespace, target.workspace_id)).or_default() += 1;
    }
    let mut queries = BTreeMap::new();
    for call in calls.values() {
        let target = Target::of(call);
        let max_pending = i64::from(call.terms.max_pending);
        // Each call of the batch in this workspace may add a request.
        let new_requests = calls_per_workspace[&(target.namespace, target.workspace_id)];
        let safe_count = (max_pending - new_requests).max(0);
        let query = queries.entry(target).or_insert_with(|| CountQuery {
            max_pending,
            safe_count,
            listed_actions: listed_actions(call),
        });
        query.max_pending = query.max_pending.max(max_pending);
        query.safe_count = query.safe_count.min(safe_count);
    }
    queries
}

fn listed_actions(call: &Require) -> Option<String> {
    let actions = call.terms.listed_actions.as_ref()?;
    Some(actions.iter().map(|action| action.as_str()).collect::<Vec<_>>().join(" "))
}

/// The counts of each call.
pub(super) async fn request_counts(
    tx: &Lease,
    calls: &Calls<'_>,
) -> Result<Vec<(JobId, RequestCounts)>, StoreError> {
    if calls.is_empty() {
        return Ok(Vec::new());
    }

    let (targets, queries): (Vec<Target<'_>>, Vec<CountQuery>) =
        count_queries(calls).into_iter().unzip();
    let parameters: [&(dyn ToSql + Sync); 6] = [
        &column(&targets, |target| target.namespace),
        &column(&targets, |target| target.workspace_id),
        &column(&targets, |target| target.action),
        &column(&queries, |query| query.max_pending),
        &column(&queries, |query| query.safe_count),
        &column(&queries, |query| query.listed_actions.as_deref()),
    ];

    let mut counts_by_target = BTreeMap::new();
    for row in &tx.rows(REQUEST_COUNTS, &parameters).await? {
        let columns = Columns::of(row);
        let target = targets[ordinal_to_index(columns.get("ordinal")?, targets.len())?];
        let counts = RequestCounts {
            parent: columns.parse_optional("parent_id", WorkspaceId::parse)?,
            pending: count(columns.get("pending")?)?,
        };
        counts_by_target.insert(target, counts);
    }

    let mut counts_by_job = Vec::with_capacity(calls.len());
    for (job, call) in calls {
        let Some(counts) = counts_by_target.get(&Target::of(call)) else {
            return Err(StoreError::corrupt("a call without its counts"));
        };
        counts_by_job.push((*job, counts.clone()));
    }
    Ok(counts_by_job)
}

/// As in [`RequireInputs`](approval_core::approval::gate::RequireInputs).
#[derive(Clone)]
pub(super) struct RequestCounts {
    pub(super) parent: Option<WorkspaceId>,
    pub(super) pending: u32,
}

fn count(count: i64) -> Result<u32, StoreError> {
    u32::try_from(count).map_err(StoreError::corrupt)
}
