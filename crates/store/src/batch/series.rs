//! The stored state of each [series](approval_core::approval::series).

use std::collections::{BTreeMap, BTreeSet};

use approval_api::digest::RequestHash;
use approval_core::approval::{
    batch::Changes,
    series::{FirstRequest, Series, SeriesKey},
};
use tokio_postgres::{
    Statement,
    types::{Json, ToSql},
};

use crate::{
    Connection, Lease, StoreError,
    client::rows::{Columns, column},
};

/// Returns a row for each operation.
const READ: &str = "\
SELECT /* read_series() */
    (
        SELECT s.last_run FROM approval_authority.series AS s
        WHERE s.namespace = q.namespace AND s.series_hash = q.series_hash
    ) AS last_run,
    f.request_time, f.request_hash, f.preceding_run, f.update_time
FROM unnest($1::text[], $2::bytea[], $3::bytea[])
    WITH ORDINALITY AS q (namespace, series_hash, denial_hash, ordinal)
LEFT JOIN LATERAL (
    SELECT f.request_time, f.request_hash, f.preceding_run, f.update_time
    FROM approval_authority.first_requests AS f
    WHERE f.namespace = q.namespace AND f.series_hash = q.series_hash
        AND f.denial_hash = q.denial_hash
    OFFSET 0
) AS f ON true
ORDER BY q.ordinal";

/// Records last runs and first requests. An entry without a time is deleted. No entry occurs twice,
/// so the parts do not conflict.
pub(super) const WRITE: &str = "\
WITH /* write_series() */ runs AS (
    INSERT INTO approval_authority.series (namespace, series_hash, last_run, run_time)
    SELECT n.namespace, n.series_hash, n.last_run, (n.last_run ->> 'time')::timestamptz
    FROM unnest($1::text[], $2::bytea[], $3::jsonb[]) AS n (namespace, series_hash, last_run)
    ON CONFLICT (namespace, series_hash) DO UPDATE
    SET last_run = excluded.last_run, run_time = excluded.run_time
), changed AS (
    SELECT n.namespace, n.series_hash, n.denial_hash, n.request_time, n.request_hash,
        n.preceding_run, n.update_time
    FROM unnest(
        $4::text[], $5::bytea[], $6::bytea[], $7::timestamptz[], $8::bytea[], $9::timestamptz[],
        $10::timestamptz[]
    ) AS n (
        namespace, series_hash, denial_hash, request_time, request_hash, preceding_run, update_time
    )
), deleted AS (
    DELETE FROM approval_authority.first_requests AS f USING changed AS n
    WHERE n.request_time IS NULL AND f.namespace = n.namespace AND f.series_hash = n.series_hash
        AND f.denial_hash = n.denial_hash
)
INSERT INTO approval_authority.first_requests
    (namespace, series_hash, denial_hash, request_time, request_hash, preceding_run, update_time)
SELECT n.namespace, n.series_hash, n.denial_hash, n.request_time, n.request_hash, n.preceding_run,
    n.update_time
FROM changed AS n WHERE n.request_time IS NOT NULL
ON CONFLICT (namespace, series_hash, denial_hash) DO UPDATE
SET request_time = excluded.request_time, request_hash = excluded.request_hash,
    preceding_run = excluded.preceding_run, update_time = excluded.update_time";

/// Reads series with the first requests for some operations, which are named by their denial hash.
/// The result is exact while the logs are locked.
pub(crate) async fn read(
    tx: &Lease,
    operations: BTreeSet<(SeriesKey, RequestHash)>,
) -> Result<BTreeMap<SeriesKey, Series>, StoreError> {
    let mut all: BTreeMap<SeriesKey, Series> = BTreeMap::new();
    if operations.is_empty() {
        return Ok(all);
    }
    let operations = Vec::from_iter(operations);
    let parameters: [&(dyn ToSql + Sync); 3] = [
        &column(&operations, |((namespace, _), _)| namespace.as_str()),
        &column(&operations, |((_, series), _)| series.as_bytes().as_slice()),
        &column(&operations, |(_, operation)| operation.as_bytes().as_slice()),
    ];
    for ((key, operation), row) in operations.iter().zip(&tx.rows(READ, &parameters).await?) {
        let series = all.entry(key.clone()).or_default();
        let columns = Columns::of(row);
        series.last_run = crate::approvals::decode::last_run(&columns)?;
        if let Some(time) = columns.get("request_time")? {
            let request_hash = RequestHash::from_bytes(columns.get("request_hash")?)
                .map_err(StoreError::corrupt)?;
            let preceding_run = columns.get("preceding_run")?;
            let update_time = columns.get("update_time")?;
            series.first_requests.insert(
                *operation,
                FirstRequest { time, request_hash, preceding_run, update_time },
            );
        }
    }
    Ok(all)
}

/// Runs `WRITE`.
pub(crate) async fn write(
    connection: &Connection,
    statement: &Statement,
    changes: &Changes,
) -> Result<(), tokio_postgres::Error> {
    let Changes { last_runs, first_requests, .. } = changes;
    if last_runs.is_empty() && first_requests.is_empty() {
        return Ok(());
    }
    let parameters: [&(dyn ToSql + Sync); 10] = [
        &column(last_runs, |((namespace, _), _)| namespace.as_str()),
        &column(last_runs, |((_, series), _)| series.as_bytes().as_slice()),
        &column(last_runs, |(_, run)| Json(&**run)),
        &column(first_requests, |((namespace, _), ..)| namespace.as_str()),
        &column(first_requests, |((_, series), ..)| series.as_bytes().as_slice()),
        &column(first_requests, |(_, operation, _)| operation.as_bytes().as_slice()),
        &column(first_requests, |(.., first)| first.map(|first| first.time)),
        &column(first_requests, |(.., first)| {
            first.as_ref().map(|first| first.request_hash.as_bytes().as_slice())
        }),
        &column(first_requests, |(.., first)| first.and_then(|first| first.preceding_run)),
        &column(first_requests, |(.., first)| first.map(|first| first.update_time)),
    ];
    connection.execute(statement, &parameters).await?;
    Ok(())
}
