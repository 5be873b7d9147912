//! The inputs of a call to the gate: the open approval, the denial and the consumed approval that
//! match it.

use std::{collections::BTreeMap, sync::LazyLock};

use approval_api::names::OnBehalfOf;
use approval_core::approval::{
    Approval, ApprovalKey,
    budget::EarlierUse,
    gate::{self, RequireInputs},
};
use jiff::Timestamp;
use tokio_postgres::{Row, types::ToSql};
use uuid::Uuid;

use super::jobs::{Calls, Inputs, JobId, inputs_of, unknown_job};
use crate::{
    Lease, Store, StoreError,
    approvals::{columns, decode},
    client::{
        read_limit::ReadLimit,
        rows::{Columns, column},
    },
    stops,
};

/// Finds what each call to the gate depends on, with up to seven index lookups. It returns one row
/// for each thing that it finds, and the column `part` says what that is.
///
/// These parts have an approval's id:
///
/// - `open`: this requester's open approval for the operation.
/// - `denial`: the operation's denied approval whose cooldown ends last.
/// - `key`: the approval that was consumed with the call's idempotency key.
/// - `named`: the approval whose id the call gave.
///
/// These parts have a time instead:
///
/// - `use`: a budget has allowed a call with this idempotency key.
/// - `block`: the operation has a budget block, which keeps budgets from allowing it for a while.
/// - `deleted`, `cutoff`: the workspace is deleted, or refuses to replay older calls.
///
/// Each branch uses all columns of its index, so that the plan suits every namespace.
///
/// `use` is looked up even if the operation has no budget now, because a policy reload may have
/// removed the budget since the first attempt.
const PARTS: &str = "\
unnest(
    $1::text[], $2::text[], $3::bytea[], $4::text[], $5::text[], $6::text[], $7::bytea[],
    $8::uuid[], $9::bigint[]
) AS q (
    namespace, workspace_id, request_hash, requested_by, on_behalf_of, key, denial_hash, named, job
)
CROSS JOIN LATERAL (
    SELECT 'open' AS part, o.approval_id AS id, NULL::timestamptz AS time,
        NULL::bytea AS used_hash, NULL::text AS used_for
    FROM approval_authority.open_approvals AS o
    WHERE o.namespace = q.namespace AND o.workspace_id = q.workspace_id
        AND o.request_hash = q.request_hash AND o.requested_by = q.requested_by
        AND o.on_behalf_of = q.on_behalf_of
    UNION ALL
    (
        SELECT 'denial', d.approval_id, NULL, NULL, NULL FROM approval_authority.denials AS d
        WHERE d.namespace = q.namespace AND d.denial_hash = q.denial_hash
        ORDER BY d.namespace DESC, d.denial_hash DESC, d.cooldown_end DESC LIMIT 1
    )
    UNION ALL
    SELECT 'key', k.id, NULL, NULL, NULL FROM approval_authority.approvals AS k
    WHERE q.key IS NOT NULL AND k.namespace = q.namespace AND k.requested_by = q.requested_by
        AND k.consumed_key = q.key
    UNION ALL
    SELECT 'named', n.id, NULL, NULL, NULL FROM approval_authority.approvals AS n
    WHERE q.named IS NOT NULL AND n.namespace = q.namespace AND n.id = q.named
    UNION ALL
    SELECT 'use', NULL, u.use_time, u.request_hash, u.on_behalf_of
    FROM approval_authority.budget_uses AS u
    WHERE q.key IS NOT NULL AND u.namespace = q.namespace AND u.principal = q.requested_by
        AND u.key = q.key
    UNION ALL
    SELECT 'block', NULL, b.start_time, NULL, NULL FROM approval_authority.budget_blocks AS b
    WHERE b.namespace = q.namespace AND b.denial_hash = q.denial_hash
    UNION ALL
    SELECT CASE WHEN w.is_deleted THEN 'deleted' ELSE 'cutoff' END, NULL,
        coalesce(w.replay_cutoff, 'epoch'), NULL, NULL
    FROM approval_authority.workspaces AS w
    WHERE w.namespace = q.namespace AND w.id = q.workspace_id
        AND (w.is_deleted OR w.replay_cutoff IS NOT NULL)
) AS f";

/// The rows of [`PARTS`] as a table `f`, joined with their approvals `a`. Several rows can refer to
/// one approval. Only the first of them carries the approval's columns, and
/// [`CallInputs::from_rows`] shares them with the others.
fn parts_with_approvals(locking_clause: &str) -> String {
    let approval = columns::all();
    format!(
        "(
    SELECT q.job, q.namespace, f.part, f.id, f.time, f.used_hash, f.used_for,
        row_number() OVER (PARTITION BY f.id, q.namespace COLLATE \"C\") = 1 AS is_first
    FROM {PARTS}
) AS f
LEFT JOIN LATERAL (
    SELECT {approval} FROM approval_authority.approvals AS a
    WHERE f.is_first AND a.namespace = f.namespace AND a.id = f.id {locking_clause}
) AS a ON true"
    )
}

pub(crate) static LOOKUP: LazyLock<String> = LazyLock::new(|| {
    let approval = columns::all();
    // `FOR UPDATE` keeps the planner from flattening a subquery. This statement takes no lock, so
    // it uses `OFFSET 0` for that.
    let parts = parts_with_approvals("OFFSET 0");
    format!(
        "\
SELECT /* look_up() */ f.job, approval_authority.clock() AS now,
    current_setting('synchronous_standby_names') <> '' AS has_standby,
    EXISTS (
        SELECT s.id FROM approval_authority.stops AS s
        WHERE s.namespace = f.namespace AND (s.resume_time IS NULL OR NOT s.is_swept)
    ) AS has_stops,
    f.part, f.id AS approval_id, f.time, f.used_hash, f.used_for, {approval}
FROM {parts}"
    )
});

/// Like `LOOKUP`, but it [locks](crate::approvals::locks) the approvals. If another transaction has
/// locked an approval, its rows still have `approval_id`, but the approval's columns are null.
/// `CallInputs::from_rows` reports that approval as blocked.
pub(crate) static LOCKING_LOOKUP: LazyLock<String> = LazyLock::new(|| {
    let approval = columns::all();
    let parts = parts_with_approvals("FOR UPDATE SKIP LOCKED");
    format!(
        "\
SELECT /* look_up_and_lock() */ f.job, f.part, f.id AS approval_id, f.time,
    f.used_hash, f.used_for, {approval}
FROM {parts}"
    )
});

/// The result of a lookup without locks.
#[derive(Debug)]
pub struct Lookup {
    /// One for each call.
    pub inputs: Inputs,
    /// The time of the lookup. `None` if it has found nothing.
    pub now: Option<Timestamp>,
}

impl Store {
    /// Looks up the inputs of some calls, without locks.
    ///
    /// If these reads are enough to answer a call as pending or denied, it also waits until the
    /// synchronous standby has them. So no failover removes an approval after a caller has seen it.
    ///
    /// # Errors
    ///
    /// [`StoreError::TooLarge`] if there are several calls, and their approvals exceed 8 MiB.
    pub async fn look_up(&self, calls: &Calls<'_>) -> Result<Lookup, StoreError> {
        // The gate never waits behind the lookups of other callers.
        let lookups = self.limits.lookups.clone().without_total();
        let lease = self.checkout(Some(lookups.acquire().await)).await?;
        let rows = rows_for(&lease, &LOOKUP, calls, ReadLimit::for_commands(calls.len())).await?;
        let mut inputs = CallInputs::from_rows(calls, &rows)?.inputs;

        // `now` and `has_standby` describe the database, so one row is enough.
        let Some(last) = rows.last() else { return Ok(Lookup { inputs, now: None }) };
        let now = Columns::of(last).get("now")?;

        let mut has_stops = false;
        for row in &rows {
            has_stops |= Columns::of(row).get::<bool>("has_stops")?;
        }
        if has_stops {
            for (job, stop) in stops::of_calls(&lease, calls).await? {
                inputs_of(&mut inputs, job)?.stops.push(stop);
            }
        }

        let has_standby = Columns::of(last).get("has_standby")?;
        let mut answers = calls
            .iter()
            .filter_map(|(job, call)| gate::answer_without_locks(call, inputs.get(job)?, now));
        if has_standby && answers.next().is_some() {
            lease.confirm().await?;
        }
        Ok(Lookup { inputs, now: Some(now) })
    }
}

/// Runs `LOOKUP` or `LOCKING_LOOKUP`.
async fn rows_for(
    lease: &Lease,
    statement: &str,
    calls: &Calls<'_>,
    limit: ReadLimit,
) -> Result<Vec<Row>, StoreError> {
    if calls.is_empty() {
        return Ok(Vec::new());
    }
    let calls = Vec::from_iter(calls);
    let operations = column(&calls, |(_, call)| &call.operation);
    let parameters: [&(dyn ToSql + Sync); 9] = [
        &column(&calls, |(_, call)| call.namespace.as_str()),
        &column(&operations, |one| one.workspace_id.as_str()),
        &column(&operations, |one| one.request_hash.as_bytes().as_slice()),
        &column(&operations, |one| one.requested_by.as_str()),
        &column(&operations, |one| one.on_behalf_of.as_ref().map_or("", OnBehalfOf::as_str)),
        &column(&calls, |(_, call)| call.key.as_ref().map(|key| key.as_str())),
        &column(&operations, |one| one.denial_hash.as_bytes().as_slice()),
        &column(&calls, |(_, call)| call.consumes.named()),
        &column(&calls, |(job, _)| job.0),
    ];
    lease.rows_within(limit, statement, &parameters).await
}

pub(super) struct CallInputs {
    /// One for each call.
    pub(super) inputs: Inputs,
    /// The approvals that another transaction has locked. The inputs of their calls are incomplete.
    pub(super) blocked: Vec<(JobId, ApprovalKey)>,
}

impl CallInputs {
    fn from_rows(calls: &Calls<'_>, rows: &[Row]) -> Result<Self, StoreError> {
        // `approval_id` is the id that the lookup found. `id` is set only in the row that carries
        // the approval's columns. If no row carries them, another transaction has locked the
        // approval.
        let mut approvals = BTreeMap::new();
        for columns in rows.iter().map(Columns::of) {
            if columns.get::<Option<Uuid>>("id")?.is_some() {
                let approval = decode::approval(&columns)?;
                approvals.insert(approval.key(), approval);
            }
        }

        let mut inputs_by_job =
            Inputs::from_iter(calls.keys().map(|job| (*job, RequireInputs::default())));
        let mut blocked = Vec::new();
        for columns in rows.iter().map(Columns::of) {
            let job = JobId(columns.get("job")?);
            let inputs = inputs_of(&mut inputs_by_job, job)?;
            let part = columns.get("part")?;
            let Some(id) = columns.get("approval_id")? else {
                add_timed_part(inputs, part, &columns)?;
                continue;
            };
            let key = (calls.get(&job).ok_or_else(unknown_job)?.namespace.clone(), id);
            match approvals.get(&key) {
                Some(approval) => add_approval(inputs, part, approval.clone())?,
                None => blocked.push((job, key)),
            }
        }
        Ok(Self { inputs: inputs_by_job, blocked })
    }
}

pub(super) async fn look_up_and_lock(
    tx: &Lease,
    calls: &Calls<'_>,
) -> Result<CallInputs, StoreError> {
    let limit = ReadLimit::for_commands(calls.len());
    CallInputs::from_rows(calls, &rows_for(tx, &LOCKING_LOOKUP, calls, limit).await?)
}

/// A backend may treat several spellings of a proxied request's URL path as one operation. For each
/// call that has a budget, finds the denials and budget blocks of the other spellings.
pub(super) async fn path_variants(
    tx: &Lease,
    calls: &Calls<'_>,
) -> Result<Vec<(JobId, RequireInputs)>, StoreError> {
    // Look up each spelling as a call of its own under a temporary id, and then map the results
    // back to the real job.
    let mut variants = BTreeMap::new();
    for (&job, &call) in calls.iter().filter(|(_, call)| !call.terms.charges.is_empty()) {
        for &denial_hash in call.other_denial_hashes() {
            let mut variant = call.clone();
            variant.operation.denial_hash = denial_hash;
            variants.insert(JobId::unique(), (job, variant));
        }
    }
    let as_calls = Calls::from_iter(variants.iter().map(|(id, (_, variant))| (*id, variant)));
    let rows = rows_for(tx, &LOOKUP, &as_calls, ReadLimit::for_commands(calls.len())).await?;
    let mut found = Vec::new();
    for (id, inputs) in CallInputs::from_rows(&as_calls, &rows)?.inputs {
        let (job, _) = variants.get(&id).ok_or_else(unknown_job)?;
        found.push((*job, inputs));
    }
    Ok(found)
}

fn add_approval(
    inputs: &mut RequireInputs,
    part: &str,
    approval: Approval,
) -> Result<(), StoreError> {
    match part {
        "open" => inputs.open = Some(approval),
        "denial" => inputs.denial = Some(approval),
        "key" => inputs.consumed_with_key = Some(approval),
        "named" => inputs.named = Some(approval),
        other => return Err(StoreError::corrupt(format!("part {other}"))),
    }
    Ok(())
}

/// Adds a row of [`PARTS`] that has a time instead of an approval.
fn add_timed_part(
    inputs: &mut RequireInputs,
    part: &str,
    columns: &Columns<'_>,
) -> Result<(), StoreError> {
    match part {
        "use" => {
            inputs.allowed_with_key = Some(EarlierUse {
                time: columns.get("time")?,
                request_hash: decode::hash(columns.get("used_hash")?)?.to_string(),
                on_behalf_of: columns.get::<Option<&str>>("used_for")?.map(OnBehalfOf::stored),
            });
        }
        "block" => inputs.block_start = Some(columns.get("time")?),
        "deleted" | "cutoff" => {
            inputs.is_workspace_deleted = part == "deleted";
            // For a deleted workspace without a cutoff, the query returns 1970-01-01. That is
            // before every attempt, so it forbids no replay.
            inputs.replay_cutoff = Some(columns.get("time")?);
        }
        other => return Err(StoreError::corrupt(format!("part {other}"))),
    }
    Ok(())
}
