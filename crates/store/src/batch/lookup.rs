//! The inputs of a call to the gate: the open approval, the denial and the consumed approval that
//! match it, and the counts for a new request.

use std::{
    collections::HashMap,
    sync::{Arc, LazyLock},
};

use approval_api::names::WorkspaceId;
use approval_core::approval::{
    CancelCause, Operation,
    budget::EarlierUse,
    gate::{self, Require, RequireInputs},
    stop::Stop,
};
use jiff::Timestamp;
use tokio_postgres::{Row, Statement, types::ToSql};
use uuid::Uuid;

use crate::{
    Connection, Lease, Store, StoreError,
    approvals::{columns, decode::approval},
    client::rows::{Columns, ordinal_to_index},
    stops,
};

/// The approvals that each call to the gate depends on. Up to seven index lookups for each call.
/// Each part names all columns of its index, so that the plan suits every namespace. The parts from
/// `use` onwards have a time instead of an approval.
///
/// The key's use of a budget is looked up even if the operation has no budget, because a reload may
/// have removed it since.
pub(super) static LOOKUP: LazyLock<String> = LazyLock::new(|| {
    let approval = columns::all();
    format!(
        "\
SELECT /* look_up() */ q.ordinal, f.part, approval_authority.clock() AS now,
    current_setting('synchronous_standby_names') <> '' AS has_standby,
    EXISTS (
        SELECT s.id FROM approval_authority.stops AS s
        WHERE s.namespace = q.namespace AND (s.resume_time IS NULL OR NOT s.is_swept)
    ) AS has_stops,
    f.time, f.is_same_operation, {approval}
FROM unnest(
    $1::text[], $2::text[], $3::bytea[], $4::text[], $5::text[], $6::text[], $7::bytea[], $8::uuid[]
) WITH ORDINALITY AS q (
    namespace, workspace_id, request_hash, requested_by, on_behalf_of, key, denial_hash, named,
    ordinal
)
CROSS JOIN LATERAL (
    SELECT 'open' AS part, o.approval_id AS id, NULL::timestamptz AS time,
        NULL::boolean AS is_same_operation
    FROM approval_authority.open_approvals AS o
    WHERE o.namespace = q.namespace AND o.workspace_id = q.workspace_id
        AND o.request_hash = q.request_hash AND o.requested_by = q.requested_by
        AND o.on_behalf_of = q.on_behalf_of
    UNION ALL
    (
        SELECT 'denial', d.approval_id, NULL, NULL FROM approval_authority.denials AS d
        WHERE d.namespace = q.namespace AND d.denial_hash = q.denial_hash
        ORDER BY d.namespace DESC, d.denial_hash DESC, d.cooldown_end DESC LIMIT 1
    )
    UNION ALL
    SELECT 'key', k.id, NULL, NULL FROM approval_authority.approvals AS k
    WHERE q.key IS NOT NULL AND k.namespace = q.namespace AND k.requested_by = q.requested_by
        AND k.consumed_key = q.key
    UNION ALL
    SELECT 'named', q.named, NULL, NULL WHERE q.named IS NOT NULL
    UNION ALL
    SELECT 'use', NULL, u.use_time,
        u.request_hash = q.request_hash AND coalesce(u.on_behalf_of, '') = q.on_behalf_of
    FROM approval_authority.budget_uses AS u
    WHERE q.key IS NOT NULL AND u.namespace = q.namespace AND u.principal = q.requested_by
        AND u.key = q.key
    UNION ALL
    SELECT 'block', NULL, b.start_time, NULL FROM approval_authority.budget_blocks AS b
    WHERE b.namespace = q.namespace AND b.denial_hash = q.denial_hash
    UNION ALL
    SELECT CASE WHEN w.is_deleted THEN 'deleted' ELSE 'cutoff' END, NULL,
        coalesce(w.replay_cutoff, 'epoch'), NULL
    FROM approval_authority.workspaces AS w
    WHERE w.namespace = q.namespace AND w.id = q.workspace_id
        AND (w.is_deleted OR w.replay_cutoff IS NOT NULL)
) AS f
LEFT JOIN LATERAL (
    SELECT {approval} FROM approval_authority.approvals AS a
    WHERE a.namespace = q.namespace AND a.id = f.id OFFSET 0
) AS a ON true
WHERE a.id IS NOT NULL OR f.time IS NOT NULL"
    )
});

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

/// The denial that cancelled a duplicate.
static DENIAL: LazyLock<String> = LazyLock::new(|| {
    let approval = columns::all();
    format!(
        "\
SELECT /* add_denials_of_named() */ {approval} FROM approval_authority.approvals AS a
WHERE a.namespace = $1 AND a.id = $2"
    )
});

impl Store {
    /// Looks up the inputs of some calls, without locks. Also returns the time of the lookup, if
    /// anything was found.
    ///
    /// If this answers a call, it also waits for the synchronous standby. So no failover removes an
    /// approval after a caller has seen it.
    pub async fn look_up(
        &self,
        calls: &[&Require],
    ) -> Result<Vec<(RequireInputs, Option<Timestamp>)>, StoreError> {
        let lease = self.connection().await?;
        let rows = lease
            .with_timeout(async {
                let statement = lease.prepare_cached(&LOOKUP).await?;
                look_up(&lease, &statement, calls).await
            })
            .await?;
        let mut found = vec![(RequireInputs::default(), None); calls.len()];
        let mut is_stopped = false;
        for row in &rows {
            let index = call_index(row, calls.len())?;
            found[index].1 = Some(Columns::of(row).get("now")?);
            is_stopped |= Columns::of(row).get::<bool>("has_stops")?;
            fill(&mut found[index].0, row)?;
        }
        if is_stopped {
            for (index, stop) in stops::of_calls(&lease, calls).await? {
                found[index].0.stops.push(stop);
            }
        }
        let has_standby = match rows.first() {
            Some(row) => Columns::of(row).get("has_standby")?,
            None => false,
        };
        let mut joins = calls
            .iter()
            .zip(&found)
            .filter_map(|(call, (inputs, now))| gate::join(call, inputs, (*now)?));
        if has_standby && joins.next().is_some() {
            lease.confirm().await?;
        }
        Ok(found)
    }
}

/// Runs `LOOKUP`.
pub(super) async fn look_up(
    connection: &Connection,
    statement: &Statement,
    calls: &[&Require],
) -> Result<Vec<Row>, StoreError> {
    if calls.is_empty() {
        return Ok(Vec::new());
    }
    let operations = || calls.iter().map(|call| &call.operation);
    let namespaces: Vec<&str> = calls.iter().map(|call| call.namespace.as_str()).collect();
    let workspaces: Vec<&str> = operations().map(|o| o.workspace_id.as_str()).collect();
    let hashes: Vec<&[u8]> = operations().map(|o| o.request_hash.as_bytes().as_slice()).collect();
    let requesters: Vec<&str> = operations().map(|o| o.requested_by.as_str()).collect();
    let on_behalf_of: Vec<&str> =
        operations().map(|o| o.on_behalf_of.as_ref().map_or("", |name| name.as_str())).collect();
    let keys: Vec<Option<&str>> =
        calls.iter().map(|call| call.key.as_ref().map(|key| key.as_str())).collect();
    let denials: Vec<&[u8]> = operations().map(|o| o.denial_hash.as_bytes().as_slice()).collect();
    let named: Vec<Option<Uuid>> = calls.iter().map(|call| call.consumes.named()).collect();
    let parameters: [&(dyn ToSql + Sync); 8] =
        [&namespaces, &workspaces, &hashes, &requesters, &on_behalf_of, &keys, &denials, &named];
    Ok(connection.query(statement, &parameters).await?)
}

/// Adds the denials and blocks of their path variants to the inputs of calls with a budget.
pub(super) async fn add_path_variants(
    tx: &Lease,
    calls: &[&Require],
    inputs: &mut [RequireInputs],
) -> Result<(), StoreError> {
    let mut indexes = Vec::new();
    let mut others = Vec::new();
    for (index, &call) in calls.iter().enumerate().filter(|(_, c)| !c.terms.charges.is_empty()) {
        for &denial_hash in call.other_denial_hashes() {
            let mut other = call.clone();
            other.operation.denial_hash = denial_hash;
            indexes.push(index);
            others.push(other);
        }
    }
    if others.is_empty() {
        return Ok(());
    }
    let others: Vec<&Require> = others.iter().collect();
    let rows = async { look_up(tx, &tx.prepare_cached(&LOOKUP).await?, &others).await };
    for row in &tx.with_timeout(rows).await? {
        let mut found = RequireInputs::default();
        fill(&mut found, row)?;
        let inputs = &mut inputs[indexes[call_index(row, others.len())?]];
        let cooldown_end = found.denial.and_then(|denial| denial.status.cooldown_end);
        inputs.other_cooldown_end = inputs.other_cooldown_end.max(cooldown_end);
        inputs.other_block_start = inputs.other_block_start.max(found.block_start);
    }
    Ok(())
}

/// Adds the denial to the inputs of each call that names a request which it has cancelled.
pub(super) async fn add_denials_of_named(
    tx: &Lease,
    inputs: &mut [RequireInputs],
) -> Result<(), StoreError> {
    for inputs in inputs {
        let Some(named) = &inputs.named else { continue };
        let Some(id) = named.cancellation().and_then(CancelCause::denial_id) else { continue };
        let rows = tx.rows(&DENIAL, &[&named.request.namespace.as_str(), &id]).await?;
        inputs.denial_of_named = rows.first().map(|row| approval(&Columns::of(row))).transpose()?;
    }
    Ok(())
}

/// Runs `REQUEST_COUNTS`. The counts of each call, in order.
pub(super) async fn request_counts(
    connection: &Connection,
    statement: &Statement,
    calls: &[&Require],
) -> Result<Vec<RequestCounts>, StoreError> {
    let mut index_of: HashMap<[&str; 3], usize> = HashMap::new();
    let mut in_workspace: HashMap<[&str; 2], i64> = HashMap::new();
    // For each kind: the largest and the smallest limit.
    let mut kinds: Vec<[&str; 3]> = Vec::new();
    let mut limits: Vec<[i64; 2]> = Vec::new();
    let mut listed: Vec<Option<String>> = Vec::new();
    let mut indexes = Vec::with_capacity(calls.len());
    for call in calls {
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
        indexes.push(index);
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
    let rows = connection.query(statement, &parameters).await?;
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
    let counts = indexes.into_iter().map(|index| counts[index].clone());
    counts.collect::<Option<_>>().ok_or_else(|| StoreError::corrupt("a call without its counts"))
}

/// The counts that determine whether a new request is accepted.
#[derive(Clone)]
pub(crate) struct RequestCounts {
    parent: Option<WorkspaceId>,
    pending: u32,
    recent_denials: u32,
}

/// The inputs of some calls. `counts` has one element for each call.
pub(crate) fn inputs(
    looked_up: &[Row],
    stops: Vec<(usize, Arc<Stop>)>,
    counts: Vec<RequestCounts>,
) -> Result<Vec<RequireInputs>, StoreError> {
    let found = counts.into_iter().map(|RequestCounts { parent, pending, recent_denials }| {
        RequireInputs { parent, pending, recent_denials, ..RequireInputs::default() }
    });
    let mut found: Vec<RequireInputs> = found.collect();
    for row in looked_up {
        let index = call_index(row, found.len())?;
        fill(&mut found[index], row)?;
    }
    for (index, stop) in stops {
        found[index].stops.push(stop);
    }
    Ok(found)
}

fn fill(inputs: &mut RequireInputs, row: &Row) -> Result<(), StoreError> {
    let columns = Columns::of(row);
    let part: &str = columns.get("part")?;
    let found = || approval(&columns).map(Some);
    match part {
        "open" => inputs.open = found()?,
        "denial" => inputs.denial = found()?,
        "key" => inputs.consumed_with_key = found()?,
        "named" => inputs.named = found()?,
        "use" => {
            let time = columns.get("time")?;
            let is_same_operation = columns.get("is_same_operation")?;
            inputs.allowed_with_key = Some(EarlierUse { time, is_same_operation });
        }
        "block" => inputs.block_start = Some(columns.get("time")?),
        "deleted" | "cutoff" => {
            inputs.is_workspace_deleted = part == "deleted";
            // The epoch stands for never, and precedes every attempt.
            inputs.replay_cutoff = Some(columns.get("time")?);
        }
        other => return Err(StoreError::corrupt(format!("part {other}"))),
    }
    Ok(())
}

fn call_index(row: &Row, calls: usize) -> Result<usize, StoreError> {
    ordinal_to_index(Columns::of(row).get("ordinal")?, calls)
}

fn count(count: i64) -> Result<u32, StoreError> {
    u32::try_from(count).map_err(StoreError::corrupt)
}
