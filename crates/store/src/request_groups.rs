//! The counts of the requests that proxies asked about. Every server adds its own.

use approval_api::names::{Namespace, Principal};
use approval_core::traffic::{
    Count, FieldNames, Group, MAX_NAMED_GROUPS, RefusalRule, Tally, TrafficOutcome,
};
use jiff::{SignedDuration, Timestamp};
use sha2::{Digest, Sha256};
use tokio_postgres::{
    Row,
    types::{Json, ToSql},
};

use super::{
    Store, StoreError,
    client::{
        rows::{Columns, column, milliseconds, sql_limit},
        transaction::Transaction,
    },
    log::retention::end_pruning,
    views::TrafficCounts,
};

/// Servers write one at a time, so that they cannot deadlock or exceed the limit together.
const LOCK: &str = "\
SELECT /* lock_request_groups() */ pg_advisory_xact_lock(hashtext($1), hashtext($2))";

const ADD: &str = "\
INSERT /* add_request_groups() */ INTO approval_authority.request_groups AS g (
    namespace, backend, key, outcome, rule, method, route, action, target, names, request_count,
    first_time, last_time
)
SELECT $1, $2, n.key, n.outcome, n.rule, n.method, n.route, n.action, n.target, n.names,
    n.request_count, n.first_time, n.last_time
FROM unnest(
    $3::bytea[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::text[],
    $10::jsonb[], $11::bigint[], $12::timestamptz[], $13::timestamptz[]
) AS n (
    key, outcome, rule, method, route, action, target, names, request_count, first_time, last_time
)
ON CONFLICT (namespace, backend, key) DO UPDATE
SET names = excluded.names, request_count = g.request_count + excluded.request_count,
    first_time = least(g.first_time, excluded.first_time),
    last_time = greatest(g.last_time, excluded.last_time)";

/// Groups of gated routes stay, and otherwise the newest. That way made-up paths cannot make a
/// route look unused, and are replaced by real requests once their sender stops.
const EVICT: &str = "\
DELETE /* evict_request_groups() */ FROM approval_authority.request_groups AS g
WHERE g.namespace = $1 AND g.backend = $2 AND g.key = ANY (ARRAY(
    SELECT o.key FROM approval_authority.request_groups AS o
    WHERE o.namespace = $1 AND o.backend = $2 AND o.method <> ''
    ORDER BY o.action = '' OR o.target <> '', o.last_time DESC, o.key OFFSET $3
))
RETURNING g.outcome, g.rule, g.method, g.route, g.action, g.target, g.names, g.request_count,
    g.first_time, g.last_time";

const LIST: &str = "\
SELECT /* request_groups() */ g.outcome, g.rule, g.method, g.route, g.action, g.target, g.names,
    g.request_count, g.first_time, g.last_time
FROM approval_authority.request_groups AS g
WHERE g.namespace = $1 AND g.backend = $2 AND g.last_time >= $3";

const DELETE_OLD: &str = "\
DELETE /* delete_old_request_groups() */ FROM approval_authority.request_groups AS g
USING (
    SELECT o.namespace, o.backend, o.key FROM approval_authority.request_groups AS o
    WHERE o.last_time < (SELECT approval_authority.clock() - $1::bigint * interval '1 millisecond')
    FOR UPDATE SKIP LOCKED
) AS old
WHERE g.namespace = old.namespace AND g.backend = old.backend AND g.key = old.key";

impl TrafficCounts {
    /// Adds counts of distinct groups. If the backend then has too many groups, some are merged
    /// into its overflow groups.
    pub async fn add_request_groups(
        &self,
        namespace: &Namespace,
        backend: &str,
        counts: &[(Group, Count)],
    ) -> Result<(), StoreError> {
        let tx = self.store.begin().await?;
        let namespace = namespace.as_str();
        tx.rows(LOCK, &[&namespace, &backend]).await?;
        add(&tx, namespace, backend, counts).await?;
        let evicted = tx.rows(EVICT, &[&namespace, &backend, &sql_limit(MAX_NAMED_GROUPS)]).await?;
        if !evicted.is_empty() {
            let mut overflow = Tally::default();
            for row in &evicted {
                let (group, count) = read(row)?;
                overflow.add_to_overflow(group.outcome, count);
            }
            add(&tx, namespace, backend, &overflow.into_counts()).await?;
        }
        tx.commit().await
    }

    /// The groups of a backend that have had a request since a time, in no particular order.
    /// The read uses the connections of `reader`.
    pub async fn request_groups(
        &self,
        reader: &Principal,
        namespace: &Namespace,
        backend: &str,
        since: Timestamp,
    ) -> Result<Vec<(Group, Count)>, StoreError> {
        let lease = self.store.for_reader(reader).reading_connection().await?;
        lease.rows(LIST, &[&namespace.as_str(), &backend, &since]).await?.iter().map(read).collect()
    }
}

impl Store {
    /// Deletes the groups whose last request is older than `age`.
    pub async fn delete_old_request_groups(&self, age: SignedDuration) -> Result<(), StoreError> {
        let tx = self.begin_pruning().await?;
        // Not cached: a plan that was made for an empty table would read every group.
        let deleted = tx.with_timeout(tx.execute(DELETE_OLD, &[&milliseconds(age)])).await?;
        end_pruning(tx, deleted.cast_signed()).await.map(drop)
    }
}

async fn add(
    tx: &Transaction,
    namespace: &str,
    backend: &str,
    counts: &[(Group, Count)],
) -> Result<(), StoreError> {
    let parameters: [&(dyn ToSql + Sync); 13] = [
        &namespace,
        &backend,
        &column(counts, |(group, _)| key(group)),
        &column(counts, |(group, _)| group.outcome.as_str()),
        &column(counts, |(group, _)| group.rule.map(RefusalRule::as_str)),
        &column(counts, |(group, _)| &group.method),
        &column(counts, |(group, _)| &group.route),
        &column(counts, |(group, _)| &group.action),
        &column(counts, |(group, _)| &group.target),
        &column(counts, |(_, count)| Json((&count.names.headers, &count.names.query))),
        &column(counts, |(_, count)| i64::try_from(count.requests).unwrap_or(i64::MAX)),
        &column(counts, |(_, count)| count.first_time),
        &column(counts, |(_, count)| count.last_time),
    ];
    tx.rows(ADD, &parameters).await.map(drop)
}

fn key(Group { outcome, rule, method, route, action, target }: &Group) -> Vec<u8> {
    let rule = rule.map_or("", RefusalRule::as_str);
    // A text column cannot hold U+0000.
    Sha256::digest([outcome.as_str(), rule, method, route, action, target].join("\0")).to_vec()
}

fn read(row: &Row) -> Result<(Group, Count), StoreError> {
    let columns = Columns::of(row);
    let group = Group {
        outcome: columns.parse("outcome", str::parse::<TrafficOutcome>)?,
        rule: columns.parse_optional("rule", str::parse::<RefusalRule>)?,
        method: columns.get("method")?,
        route: columns.get("route")?,
        action: columns.get("action")?,
        target: columns.get("target")?,
    };
    let Json((headers, query)): Json<(Vec<String>, Vec<String>)> = columns.get("names")?;
    let count = Count {
        names: FieldNames { headers, query },
        requests: u64::try_from(columns.get::<i64>("request_count")?)
            .map_err(StoreError::corrupt)?,
        first_time: columns.get("first_time")?,
        last_time: columns.get("last_time")?,
    };
    Ok((group, count))
}
