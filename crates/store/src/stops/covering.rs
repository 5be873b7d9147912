//! Finds the stops that cover the workspaces of a batch. Each stop is read once, and shared by all
//! commands that it covers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::approval::{ApprovalKey, PartialApproval, gate::RequireInputs, stop::Stop};
use jiff::Timestamp;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use super::{CUT_REASON_CHARS, stop};
use crate::{
    Lease, StoreError,
    batch::{Calls, Inputs, JobId},
    client::rows::{Columns, column, ordinal_to_index, sql_limit},
};

/// How many resumed stops a retry is compared with. An approver can create any number of them.
const MAX_RESUMED_STOPS_PER_RETRY: usize = 100;

/// The workspace of the subject `q` and its ancestors, as an array.
macro_rules! path {
    () => {
        "ARRAY(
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
    )"
    };
}

/// The stops that are not over. A stop is over once it was resumed and all older approvals are
/// closed.
///
/// A tree is only read while one of its workspaces is stopped. As in [`Stop::is_on_path`], case
/// means ASCII: in the collation "C", `lower` changes nothing else.
macro_rules! of_workspaces {
    ($label:literal, $stop:expr) => {
        concat!(
            "WITH ",
            $label,
            " q AS MATERIALIZED (
    SELECT q.ordinal, q.namespace, q.workspace_id, q.ignores_case, CASE WHEN EXISTS (
        SELECT s.id FROM approval_authority.stops AS s
        WHERE s.namespace = q.namespace AND s.workspace_id <> '*'
            AND (s.resume_time IS NULL OR NOT s.is_swept) OFFSET 0
    ) THEN ",
            path!(),
            " END AS path
    FROM unnest($1::text[], $2::text[], $3::boolean[])
        WITH ORDINALITY AS q (namespace, workspace_id, ignores_case, ordinal)
)
SELECT m.ordinals, ",
            $stop,
            "
FROM approval_authority.stops AS s
CROSS JOIN LATERAL (
    SELECT array_agg(q.ordinal) AS ordinals FROM q
    WHERE q.namespace = s.namespace AND (
        s.workspace_id = '*' OR s.workspace_id = ANY (q.path)
        OR (q.ignores_case AND lower(s.workspace_id) = lower(q.workspace_id COLLATE \"C\"))
    )
) AS m
WHERE s.namespace = ANY ($1::text[]) AND m.ordinals IS NOT NULL
    AND (s.resume_time IS NULL OR NOT s.is_swept)"
        )
    };
}

pub(crate) const OF_CALLS: &str = of_workspaces!("/* stops_of_calls() */", stop!());

pub(crate) const OF_APPROVALS: &str =
    of_workspaces!("/* stops_of_approvals() */", stop_without_reason!());

/// For each subject, up to `$5` resumed stops that began at its time or later.
pub(crate) const SINCE: &str = concat!(
    "\
WITH /* stops_since() */ m AS MATERIALIZED (
    SELECT q.namespace, found.id, array_agg(q.ordinal) AS ordinals
    FROM unnest($1::text[], $2::text[], $3::boolean[], $4::timestamptz[])
        WITH ORDINALITY AS q (namespace, workspace_id, ignores_case, since, ordinal)
    CROSS JOIN LATERAL (
        SELECT DISTINCT s.id FROM unnest(array_append(",
    path!(),
    ", '*')) AS p (id)
        CROSS JOIN LATERAL (
            SELECT s.id FROM approval_authority.stops AS s
            WHERE s.namespace = q.namespace AND lower(s.workspace_id) = lower(p.id COLLATE \"C\")
                AND (s.workspace_id = p.id OR q.ignores_case AND p.id = q.workspace_id)
                AND s.resume_time IS NOT NULL AND s.stop_time >= q.since
            ORDER BY s.stop_time DESC LIMIT $5
        ) AS s
        LIMIT $5
    ) AS found
    GROUP BY q.namespace, found.id
)
SELECT m.ordinals, ",
    stop_with_cut_reason!("$6"),
    "
FROM m
CROSS JOIN LATERAL (
    SELECT ",
    stop_row!(),
    "
    FROM approval_authority.stops AS s WHERE s.namespace = m.namespace AND s.id = m.id OFFSET 0
) AS s"
);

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

/// The stops of some subjects, each with its subject's owner. `more_parameters` follow the three
/// that describe the subjects.
async fn read<O: Copy>(
    on: &Lease,
    statement: &str,
    subjects: &[Subject<'_, O>],
    more_parameters: &[&(dyn ToSql + Sync)],
) -> Result<Vec<(O, Arc<Stop>)>, StoreError> {
    if subjects.is_empty() {
        return Ok(Vec::new());
    }
    let namespaces = column(subjects, |subject| subject.namespace.as_str());
    let workspaces = column(subjects, |subject| subject.workspace.as_str());
    let ignores_case = column(subjects, |subject| subject.ignores_case);
    let mut parameters: Vec<&(dyn ToSql + Sync)> = vec![&namespaces, &workspaces, &ignores_case];
    parameters.extend(more_parameters);
    let rows = on.rows(statement, &parameters).await?;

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
    read(on, OF_CALLS, &subjects_of(calls), &[]).await
}

/// The stops of each approval's workspace that are not over. An approval without any has no entry.
/// Only the schema owner's stops have their reasons.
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
    for (approval, stop) in read(on, OF_APPROVALS, &subjects, &[]).await? {
        stops.entry(approval.key()).or_default().push(stop);
    }
    Ok(stops)
}

/// The result of [`of_retries`].
pub(crate) struct RetryStops {
    /// Their reasons are cut.
    pub(crate) stops: Vec<(JobId, Arc<Stop>)>,
    /// The retries with more stops than were read. An unread stop may apply, so these calls must
    /// not be allowed again.
    pub(crate) incomplete: Vec<JobId>,
}

/// For retried attempts, the resumed stops that began after the original request. They invalidated
/// these attempts, even if the stops are over by now. [`of_calls`] finds the active ones.
pub(crate) async fn of_retries(
    on: &Lease,
    calls: &Calls<'_>,
    inputs: &Inputs,
) -> Result<RetryStops, StoreError> {
    let mut retries = Vec::new();
    let mut times = Vec::new();
    for subject in subjects_of(calls) {
        if let Some(time) = inputs.get(&subject.owner).and_then(original_time) {
            retries.push(subject);
            times.push(time);
        }
    }

    let limit = sql_limit(MAX_RESUMED_STOPS_PER_RETRY + 1);
    let stops = read(on, SINCE, &retries, &[&times, &limit, &CUT_REASON_CHARS]).await?;

    let mut ids: BTreeMap<JobId, BTreeSet<Uuid>> = BTreeMap::new();
    for (job, stop) in &stops {
        ids.entry(*job).or_default().insert(stop.id);
    }
    ids.retain(|_, ids| ids.len() > MAX_RESUMED_STOPS_PER_RETRY);
    Ok(RetryStops { stops, incomplete: ids.into_keys().collect() })
}

/// When the attempt that a call repeats was requested. `None` if it is not a retry.
fn original_time(inputs: &RequireInputs) -> Option<Timestamp> {
    let consumed = inputs.consumed_with_key.as_ref().map(|approval| approval.request.create_time);
    consumed.or(inputs.allowed_with_key.as_ref().map(|earlier| earlier.time))
}
