//! The uses of budgets. Only a trigger writes them.

use approval_client::names::{Namespace, OnBehalfOf, Principal};
use jiff::Timestamp;
use tokio_postgres::types::ToSql;

use super::{
    Failure, Lease, Store,
    rows::{Columns, column, milliseconds},
};
use crate::approval::{
    budget::{Budget, EarlierUse, Usage},
    gate::{Require, RequireInputs},
};

/// Uses from the future count, too: after a failover, the clock can be behind.
const USAGES: &str = "-- usages(): of some budgets, within their windows
SELECT u.sum::text, u.calls::integer, u.since,
    (SELECT max(r.restore_time) FROM approval_authority.restores AS r WHERE r.restore_time > w.begin_time)
FROM unnest($1::text[], $2::text[], $3::text[], $4::bigint[]) WITH ORDINALITY AS q (namespace, principal, budget, within_ms, ordinal)
CROSS JOIN LATERAL (SELECT $5::timestamptz - q.within_ms * interval '1 millisecond' AS begin_time) AS w
CROSS JOIN LATERAL (
    SELECT coalesce(sum(u.amount), 0) AS sum, count(*) AS calls, min(u.use_time) AS since FROM approval_authority.budget_uses AS u
    WHERE u.namespace = q.namespace AND u.budget = q.budget AND u.principal = q.principal AND u.use_time > w.begin_time
) AS u
ORDER BY q.ordinal";

const BY_KEY: &str = "-- uses_by_key(): a row for each call
SELECT u.use_time, u.request_hash = q.request_hash AND u.on_behalf_of IS NOT DISTINCT FROM q.on_behalf_of
FROM unnest($1::text[], $2::text[], $3::text[], $4::bytea[], $5::text[]) WITH ORDINALITY
    AS q (namespace, principal, key, request_hash, on_behalf_of, ordinal)
LEFT JOIN LATERAL (
    SELECT u.use_time, u.request_hash, u.on_behalf_of FROM approval_authority.budget_uses AS u
    WHERE u.namespace = q.namespace AND u.principal = q.principal AND u.key = q.key OFFSET 0
) AS u ON true
ORDER BY q.ordinal";

/// One total.
type Account<'a> = (&'a Namespace, &'a Principal, &'a Budget);

impl Store {
    /// How much of a budget a principal has used. It may change at once.
    pub async fn usage(
        &self,
        namespace: &Namespace,
        principal: &Principal,
        budget: &Budget,
    ) -> Result<Usage, Failure> {
        let now = self.clock().await?;
        let lease = self.reading_connection().await?;
        let usage = usages(&lease, &[(namespace, principal, budget)], now).await?.pop();
        usage.ok_or_else(|| Failure::corrupt("a budget without its usage"))
    }
}

/// Adds the usages and earlier uses to the inputs of the calls that have budgets. They are exact
/// while the logs are locked.
pub(super) async fn add_inputs(
    tx: &Lease,
    calls: &[&Require],
    inputs: &mut [RequireInputs],
    now: Timestamp,
) -> Result<(), Failure> {
    let charged = calls.iter().zip(inputs).filter(|(call, _)| !call.terms.charges.is_empty());
    let (calls, inputs): (Vec<&Require>, Vec<_>) =
        charged.map(|(call, inputs)| (*call, inputs)).unzip();
    if calls.is_empty() {
        return Ok(());
    }
    let mut distinct = Vec::new();
    for account in calls.iter().flat_map(|call| accounts(call)) {
        if !distinct.contains(&account) {
            distinct.push(account);
        }
    }
    let usages = usages(tx, &distinct, now).await?;
    let parameters: [&(dyn ToSql + Sync); 5] = [
        &column(&calls, |call| call.namespace.as_str()),
        &column(&calls, |call| call.operation.requested_by.as_str()),
        &column(&calls, |call| call.key.as_ref().map(|key| key.as_str())),
        &column(&calls, |call| call.operation.request_hash.as_bytes().as_slice()),
        &column(&calls, |call| call.operation.on_behalf_of.as_ref().map(OnBehalfOf::as_str)),
    ];
    let rows = tx.rows(BY_KEY, &parameters).await?;
    for ((call, inputs), row) in calls.iter().zip(inputs).zip(&rows) {
        let usage = |account| usages.get(distinct.iter().position(|one| *one == account)?);
        inputs.usages = accounts(call).map_while(usage).cloned().collect();
        let mut columns = Columns::of(row);
        if let Some(time) = columns.next()? {
            inputs.allowed_with_key = Some(EarlierUse { time, is_same_operation: columns.next()? });
        }
    }
    Ok(())
}

fn accounts(call: &Require) -> impl Iterator<Item = Account<'_>> {
    let charges = call.terms.charges.iter();
    charges.map(|charge| (&call.namespace, &call.operation.requested_by, &charge.budget))
}

async fn usages(
    on: &Lease,
    accounts: &[Account<'_>],
    now: Timestamp,
) -> Result<Vec<Usage>, Failure> {
    let parameters: [&(dyn ToSql + Sync); 5] = [
        &column(accounts, |(namespace, ..)| namespace.as_str()),
        &column(accounts, |(_, principal, _)| principal.as_str()),
        &column(accounts, |(.., budget)| &budget.name),
        &column(accounts, |(.., budget)| milliseconds(budget.within)),
        &now,
    ];
    let usage = |mut columns: Columns<'_>| {
        let (sum, calls) = (columns.name(str::parse)?, columns.count()?);
        Ok(Usage { sum, calls, since: columns.next()?, restore_time: columns.next()? })
    };
    on.rows(USAGES, &parameters).await?.iter().map(Columns::of).map(usage).collect()
}
