//! Finds the stops that cover the workspaces of a batch. Each stop is read once, and shared by all
//! commands that it covers.

use std::{collections::BTreeMap, sync::Arc};

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::approval::{ApprovalKey, PartialApproval, gate::RequireInputs, stop::Stop};
use jiff::Timestamp;

use super::stop;
use crate::{
    Lease, StoreError,
    batch::{Calls, Inputs, JobId},
    client::rows::{Columns, column, ordinal_to_index},
};

/// A tree is only read while one of its workspaces is stopped. As in [`Stop::is_on_path`], case
/// means ASCII: in the collation "C", `lower` changes nothing else.
macro_rules! of_workspaces {
    ($label:literal, $which:literal) => {
        concat!(
            "WITH ",
            $label,
            " q AS MATERIALIZED (
    SELECT q.ordinal, q.namespace, q.workspace_id, q.ignores_case, CASE WHEN EXISTS (
        SELECT s.id FROM approval_authority.stops AS s
        WHERE s.namespace = q.namespace AND s.workspace_id <> '*' AND ",
            $which,
            " OFFSET 0
    ) THEN ARRAY(
        WITH RECURSIVE up (id) AS (
            SELECT q.workspace_id COLLATE \"C\"
            UNION
            SELECT w.parent_id FROM up
            CROSS JOIN LATERAL (
                SELECT w.parent_id FROM approval_authority.workspaces AS w
                WHERE w.namespace = q.namespace AND w.id = up.id OFFSET 0
            ) AS w
            WHERE w.parent_id IS NOT NULL
        )
        SELECT up.id FROM up
    ) END AS path
    FROM unnest($1::text[], $2::text[], $3::boolean[])
        WITH ORDINALITY AS q (namespace, workspace_id, ignores_case, ordinal)
)
SELECT m.ordinals, ",
            stop!(),
            "
FROM approval_authority.stops AS s
CROSS JOIN LATERAL (
    SELECT array_agg(q.ordinal) AS ordinals FROM q
    WHERE q.namespace = s.namespace AND (
        s.workspace_id = '*' OR s.workspace_id = ANY (q.path)
        OR (q.ignores_case AND lower(s.workspace_id) = lower(q.workspace_id COLLATE \"C\"))
    )
) AS m
WHERE s.namespace = ANY ($1::text[]) AND m.ordinals IS NOT NULL AND ",
            $which
        )
    };
}

/// A stop is over once it was resumed and all older approvals are closed.
pub(crate) const OF_CALLS: &str =
    of_workspaces!("/* stops_of_calls() */", "(s.resume_time IS NULL OR NOT s.is_swept)");

/// Includes the stops that are over.
pub(crate) const SINCE: &str = of_workspaces!("/* stops_since() */", "s.stop_time >= $4");

/// A workspace of a call or an approval. `owner` identifies that.
struct Subject<'a, O> {
    owner: O,
    namespace: &'a Namespace,
    workspace: &'a WorkspaceId,
    ignores_case: bool,
}

fn subjects_of<'a>(calls: &Calls<'a>) -> Vec<Subject<'a, JobId>> {
    let mut subjects = Vec::new();
    for (&owner, &call) in calls {
        let ignores_case = call.may_ignore_case();
        for workspace in call.operation.workspaces(call.proxied.as_ref()) {
            subjects.push(Subject { owner, namespace: &call.namespace, workspace, ignores_case });
        }
    }
    subjects
}

/// The stops of some subjects, each with its subject's owner. With `since`, returns the stops that
/// began then or later. Without it, returns the stops that are not over.
async fn read<O: Copy>(
    on: &Lease,
    subjects: &[Subject<'_, O>],
    since: Option<Timestamp>,
) -> Result<Vec<(O, Arc<Stop>)>, StoreError> {
    if subjects.is_empty() {
        return Ok(Vec::new());
    }
    let namespaces = column(subjects, |subject| subject.namespace.as_str());
    let workspaces = column(subjects, |subject| subject.workspace.as_str());
    let ignores_case = column(subjects, |subject| subject.ignores_case);
    let rows = match since {
        None => on.rows(OF_CALLS, &[&namespaces, &workspaces, &ignores_case]).await?,
        Some(time) => on.rows(SINCE, &[&namespaces, &workspaces, &ignores_case, &time]).await?,
    };
    let mut stops = Vec::new();
    for columns in rows.iter().map(Columns::of) {
        let shared = Arc::new(stop(&columns)?);
        for ordinal in columns.get::<Vec<i64>>("ordinals")? {
            let subject = &subjects[ordinal_to_index(ordinal, subjects.len())?];
            stops.push((subject.owner, shared.clone()));
        }
    }
    Ok(stops)
}

/// The stops that cover some calls.
pub(crate) async fn of_calls(
    on: &Lease,
    calls: &Calls<'_>,
) -> Result<Vec<(JobId, Arc<Stop>)>, StoreError> {
    read(on, &subjects_of(calls), None).await
}

/// The stops of each approval's workspace that are not over. An approval without any has no entry.
pub(crate) async fn of_approvals(
    on: &Lease,
    approvals: &[&PartialApproval],
) -> Result<BTreeMap<ApprovalKey, Vec<Arc<Stop>>>, StoreError> {
    let subjects = column(approvals, |&approval| Subject {
        owner: approval,
        namespace: &approval.request.namespace,
        workspace: &approval.request.operation.workspace_id,
        ignores_case: false,
    });
    let mut stops: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (approval, stop) in read(on, &subjects, None).await? {
        stops.entry(approval.key()).or_default().push(stop);
    }
    Ok(stops)
}

/// For retried attempts, the stops that began after the original request. They invalidated these
/// attempts, even if the stops are over by now.
pub(crate) async fn of_retries(
    on: &Lease,
    calls: &Calls<'_>,
    inputs: &Inputs,
) -> Result<Vec<(JobId, Arc<Stop>)>, StoreError> {
    let Some(earliest) = inputs.values().filter_map(original_time).min() else {
        return Ok(Vec::new());
    };

    let mut retries = subjects_of(calls);
    retries.retain(|subject| inputs.get(&subject.owner).and_then(original_time).is_some());
    let mut stops = read(on, &retries, Some(earliest)).await?;
    stops.retain(|(job, stop)| {
        inputs.get(job).and_then(original_time).is_some_and(|time| time <= stop.stop_time)
    });
    Ok(stops)
}

/// When the attempt that a call repeats was requested. `None` if it is not a retry.
fn original_time(inputs: &RequireInputs) -> Option<Timestamp> {
    let consumed = inputs.consumed_with_key.as_ref().map(|approval| approval.request.create_time);
    consumed.or(inputs.allowed_with_key.as_ref().map(|earlier| earlier.time))
}
