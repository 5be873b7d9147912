//! The uses of budgets, which a trigger writes, and the operations that are blocked from them.

use std::collections::{BTreeMap, BTreeSet};

use approval_api::names::{Namespace, Principal};
use approval_core::approval::{
    batch::BlockKey,
    budget::{Budget, Usage},
    gate::Require,
};
use jiff::Timestamp;
use tokio_postgres::{Statement, types::ToSql};

use super::jobs::{Calls, JobId};
use crate::{
    Lease, Store, StoreError,
    client::{
        rows::{Columns, column, milliseconds},
        write::Write,
    },
};

/// How much of each budget was used within its window. The difference between the running totals of
/// the first and the last use in the window. Uses from the future also count, because after a
/// failover, the clock can be behind. The windows end at the time that it returns.
pub(super) const USAGES: &str = "\
WITH /* usages() */ t AS MATERIALIZED (SELECT approval_authority.clock() AS now)
SELECT t.now,
    coalesce(newest.total_amount - oldest.total_amount + oldest.amount, 0)::text AS sum,
    coalesce(newest.total_calls - oldest.total_calls + 1, 0)::integer AS calls, oldest.use_time,
    (
        SELECT max(r.restore_time) FROM approval_authority.restores AS r
        WHERE r.restore_time > w.begin_time AND NOT r.budgets_released
    ) AS restore_time
FROM t
CROSS JOIN unnest($1::text[], $2::text[], $3::text[], $4::bigint[])
    WITH ORDINALITY AS q (namespace, principal, budget, within_ms, ordinal)
CROSS JOIN LATERAL (
    SELECT t.now - q.within_ms * interval '1 millisecond' AS begin_time
) AS w
LEFT JOIN LATERAL (
    SELECT u.total_amount, u.total_calls, u.amount, u.use_time
    FROM approval_authority.budget_uses AS u
    WHERE u.namespace = q.namespace AND u.budget = q.budget AND u.principal = q.principal
        AND u.use_time > w.begin_time
    ORDER BY u.namespace, u.budget, u.principal, u.use_time, u.revision LIMIT 1
) AS oldest ON true
LEFT JOIN LATERAL (
    SELECT u.total_amount, u.total_calls FROM approval_authority.budget_uses AS u
    WHERE u.namespace = q.namespace AND u.budget = q.budget AND u.principal = q.principal
    ORDER BY u.namespace DESC, u.budget DESC, u.principal DESC, u.use_time DESC, u.revision DESC
    LIMIT 1
) AS newest ON true
ORDER BY q.ordinal";

/// Ends the blocks of operations that have consumed an approval.
/// [`crate::approvals::columns::checked_update`] explains the `ANY`.
pub(super) const END_BLOCKS: &str = "\
DELETE /* end_budget_blocks() */ FROM approval_authority.budget_blocks AS b
USING unnest($1::text[], $2::bytea[]) AS n (namespace, denial_hash)
WHERE b.namespace = ANY (ARRAY[n.namespace]) AND b.denial_hash = n.denial_hash";

/// Never shortens a block.
pub(super) const START_BLOCKS: &str = "\
INSERT /* start_budget_blocks() */ INTO approval_authority.budget_blocks AS b
    (namespace, denial_hash, start_time)
SELECT n.namespace, n.denial_hash, n.start_time
FROM unnest($1::text[], $2::bytea[], $3::timestamptz[]) AS n (namespace, denial_hash, start_time)
ON CONFLICT (namespace, denial_hash) DO UPDATE
SET start_time = greatest(b.start_time, excluded.start_time)";

/// Identifies one running total.
type Account<'a> = (&'a Namespace, &'a Principal, &'a Budget);

impl Store {
    /// How much of a budget a principal has used. The value may be stale immediately.
    pub async fn usage(
        &self,
        namespace: &Namespace,
        principal: &Principal,
        budget: &Budget,
    ) -> Result<Usage, StoreError> {
        let lease = self.reading_connection().await?;
        let (mut usages, _) = usages(&lease, &[(namespace, principal, budget)]).await?;
        usages.pop().ok_or_else(|| StoreError::corrupt("a budget without its usage"))
    }
}

/// The usages of the budgets of some calls. They are exact while the logs are locked.
pub(super) struct Usages {
    /// For each call, the usage of each of its budgets.
    pub(super) of_calls: Vec<(JobId, Vec<Usage>)>,
    /// The end of their windows, which must be the time of the batch.
    pub(super) now: Timestamp,
}

/// `None` if no call has a budget.
pub(super) async fn usages_of(tx: &Lease, calls: &Calls<'_>) -> Result<Option<Usages>, StoreError> {
    let mut distinct = Vec::new();
    for account in calls.values().flat_map(|call| accounts(call)) {
        if !distinct.contains(&account) {
            distinct.push(account);
        }
    }
    if distinct.is_empty() {
        return Ok(None);
    }

    let (usages, now) = usages(tx, &distinct).await?;
    let of_calls = calls.iter().map(|(job, call)| {
        let of_call = accounts(call)
            .map_while(|account| usages.get(distinct.iter().position(|one| *one == account)?));
        (*job, of_call.cloned().collect())
    });
    Ok(Some(Usages { of_calls: of_calls.collect(), now }))
}

/// Binds `END_BLOCKS`, unless no block ends.
pub(super) fn end_blocks<'a>(
    statement: &Statement,
    blocks: &'a BTreeSet<BlockKey>,
) -> Option<Write<'a>> {
    if blocks.is_empty() {
        return None;
    }
    let (namespaces, hashes) = block_keys(blocks.iter());
    Some(Write::new(statement, vec![Box::new(namespaces), Box::new(hashes)]))
}

/// Binds `START_BLOCKS`, unless no block starts.
pub(super) fn start_blocks<'a>(
    statement: &Statement,
    blocks: &'a BTreeMap<BlockKey, Timestamp>,
) -> Option<Write<'a>> {
    if blocks.is_empty() {
        return None;
    }
    let (namespaces, hashes) = block_keys(blocks.keys());
    let times: Vec<&Timestamp> = blocks.values().collect();
    Some(Write::new(statement, vec![Box::new(namespaces), Box::new(hashes), Box::new(times)]))
}

fn block_keys<'a>(keys: impl Iterator<Item = &'a BlockKey>) -> (Vec<&'a str>, Vec<&'a [u8]>) {
    keys.map(|(namespace, hash)| (namespace.as_str(), hash.as_bytes().as_slice())).unzip()
}

fn accounts(call: &Require) -> impl Iterator<Item = Account<'_>> {
    let charges = call.terms.charges.iter();
    charges.map(|charge| (&call.namespace, &call.operation.requested_by, &charge.budget))
}

/// The usage of at least one account, and the time.
async fn usages(
    on: &Lease,
    accounts: &[Account<'_>],
) -> Result<(Vec<Usage>, Timestamp), StoreError> {
    let parameters: [&(dyn ToSql + Sync); 4] = [
        &column(accounts, |(namespace, ..)| namespace.as_str()),
        &column(accounts, |(_, principal, _)| principal.as_str()),
        &column(accounts, |(.., budget)| &budget.name),
        &column(accounts, |(.., budget)| milliseconds(budget.window)),
    ];

    let rows = on.rows(USAGES, &parameters).await?;
    let first = rows.first().ok_or_else(|| StoreError::corrupt("a budget without its usage"))?;
    let usages = rows.iter().map(Columns::of).map(read_usage).collect::<Result<_, StoreError>>()?;
    Ok((usages, Columns::of(first).get("now")?))
}

fn read_usage(columns: Columns<'_>) -> Result<Usage, StoreError> {
    let sum = columns.parse("sum", str::parse)?;
    let calls = columns.count("calls")?;
    Ok(Usage {
        sum,
        calls,
        since: columns.get("use_time")?,
        restore_time: columns.get("restore_time")?,
    })
}
