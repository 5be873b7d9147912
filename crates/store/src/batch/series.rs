//! The stored state of each [series](approval_core::approval::series).

use std::collections::{BTreeMap, BTreeSet};

use approval_api::{digest::RequestHash, names::Namespace};
use approval_core::approval::{
    ApprovalKey, PartialApproval,
    batch::Changes,
    series::{FirstRequest, Series, SeriesKey},
};
use tokio_postgres::{
    Statement,
    types::{Json, ToSql},
};

use super::jobs::Calls;
use crate::{
    Lease, StoreError,
    approvals::decode,
    client::{
        read_limit::ReadLimit,
        rows::{Columns, array, column},
        write::Write,
    },
};

/// Returns a row for each operation in `$1` to `$3`, and for each open approval of the series in
/// `$4` and `$5`.
pub(super) const READ: &str = "\
SELECT /* read_series() */ q.namespace, q.series_hash, q.denial_hash,
    (
        SELECT s.last_run FROM approval_authority.series AS s
        WHERE s.namespace = q.namespace AND s.series_hash = q.series_hash
    ) AS last_run,
    f.request_time, f.request_hash, f.preceding_run, f.update_time
FROM (
    SELECT n.namespace, n.series_hash, n.denial_hash
    FROM unnest($1::text[], $2::bytea[], $3::bytea[]) AS n (namespace, series_hash, denial_hash)
    UNION ALL
    SELECT n.namespace, n.series_hash, coalesce(o.denial_hash, o.request_hash)
    FROM unnest($4::text[], $5::bytea[]) AS n (namespace, series_hash)
    CROSS JOIN LATERAL (
        SELECT o.denial_hash, o.request_hash FROM approval_authority.open_approvals AS o
        WHERE o.namespace = n.namespace AND o.series_hash = n.series_hash OFFSET 0
    ) AS o
) AS q
LEFT JOIN LATERAL (
    SELECT f.request_time, f.request_hash, f.preceding_run, f.update_time
    FROM approval_authority.first_requests AS f
    WHERE f.namespace = q.namespace AND f.series_hash = q.series_hash
        AND f.denial_hash = q.denial_hash
    OFFSET 0
) AS f ON true";

/// Records last runs and first requests. An entry without a time is deleted. No entry occurs twice,
/// so the parts do not conflict. [`crate::approvals::columns::checked_update`] explains the `ANY`.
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
    WHERE n.request_time IS NULL AND f.namespace = ANY (ARRAY[n.namespace])
        AND f.series_hash = n.series_hash AND f.denial_hash = n.denial_hash
)
INSERT INTO approval_authority.first_requests
    (namespace, series_hash, denial_hash, request_time, request_hash, preceding_run, update_time)
SELECT n.namespace, n.series_hash, n.denial_hash, n.request_time, n.request_hash, n.preceding_run,
    n.update_time
FROM changed AS n WHERE n.request_time IS NOT NULL
ON CONFLICT (namespace, series_hash, denial_hash) DO UPDATE
SET request_time = excluded.request_time, request_hash = excluded.request_hash,
    preceding_run = excluded.preceding_run, update_time = excluded.update_time";

/// An operation of a series, by its denial hash.
type SeriesOperation = (SeriesKey, RequestHash);

/// Series with the first requests of some operations. They are exact while the logs are locked.
#[derive(Default)]
pub(crate) struct KnownSeries {
    pub(crate) by_key: BTreeMap<SeriesKey, Series>,
    /// The operations that were read, also those without a first request.
    operations: BTreeSet<SeriesOperation>,
}

impl KnownSeries {
    /// Reads the series of some calls, for their operations and those of all open approvals.
    pub(super) async fn of_calls(
        tx: &Lease,
        calls: &Calls<'_>,
        limit: ReadLimit,
    ) -> Result<Self, StoreError> {
        let operations = calls.values().filter_map(|call| {
            let series = call.terms.series.as_ref()?.series;
            Some(((call.namespace.clone(), series), call.operation.denial_hash))
        });
        let operations: BTreeSet<SeriesOperation> = operations.collect();
        let with_open = operations.iter().map(|(key, _)| key).collect();
        let mut known = Self::default();
        known.read(tx, Vec::from_iter(&operations), with_open, limit).await?;
        Ok(known)
    }

    /// Adds the operations of some approvals. It sends no statement if all are known.
    pub(crate) async fn read_for_approvals(
        &mut self,
        tx: &Lease,
        approvals: &BTreeMap<ApprovalKey, PartialApproval>,
    ) -> Result<(), StoreError> {
        let operations = approvals.values().filter_map(|PartialApproval { request, .. }| {
            Some(((request.namespace.clone(), request.series?), request.denial_hash))
        });
        let unknown: BTreeSet<_> =
            operations.filter(|one| !self.operations.contains(one)).collect();
        self.read(tx, Vec::from_iter(&unknown), BTreeSet::new(), ReadLimit::NONE).await
    }

    async fn read(
        &mut self,
        tx: &Lease,
        operations: Vec<&SeriesOperation>,
        with_open: BTreeSet<&SeriesKey>,
        limit: ReadLimit,
    ) -> Result<(), StoreError> {
        if operations.is_empty() {
            return Ok(());
        }
        let with_open = Vec::from_iter(with_open);
        let parameters: [&(dyn ToSql + Sync); 5] = [
            &column(&operations, |((namespace, _), _)| namespace.as_str()),
            &column(&operations, |((_, series), _)| series.as_bytes().as_slice()),
            &column(&operations, |(_, operation)| operation.as_bytes().as_slice()),
            &column(&with_open, |(namespace, _)| namespace.as_str()),
            &column(&with_open, |(_, series)| series.as_bytes().as_slice()),
        ];
        for row in &tx.rows_within(limit, READ, &parameters).await? {
            self.add_row(&Columns::of(row))?;
        }
        Ok(())
    }

    fn add_row(&mut self, columns: &Columns<'_>) -> Result<(), StoreError> {
        let namespace = columns.parse("namespace", Namespace::parse)?;
        let key = (namespace, decode::series_hash(columns.get("series_hash")?)?);
        let operation = decode::hash(columns.get("denial_hash")?)?;
        self.operations.insert((key.clone(), operation));

        let series = self.by_key.entry(key).or_default();
        series.last_run = decode::last_run(columns)?;
        if let Some(time) = columns.get("request_time")? {
            let first = FirstRequest {
                time,
                request_hash: decode::hash(columns.get("request_hash")?)?,
                preceding_run: columns.get("preceding_run")?,
                update_time: columns.get("update_time")?,
            };
            series.first_requests.insert(operation, first);
        }
        Ok(())
    }
}

/// Binds `WRITE`, unless no series has changed.
pub(crate) fn write<'a>(statement: &Statement, changes: &'a Changes) -> Option<Write<'a>> {
    let Changes { last_runs, first_requests, .. } = changes;
    if last_runs.is_empty() && first_requests.is_empty() {
        return None;
    }
    let arrays = vec![
        array(last_runs, |((namespace, _), _)| namespace.as_str()),
        array(last_runs, |((_, series), _)| series.as_bytes().as_slice()),
        array(last_runs, |(_, run)| Json(&**run)),
        array(first_requests, |((namespace, _), ..)| namespace.as_str()),
        array(first_requests, |((_, series), ..)| series.as_bytes().as_slice()),
        array(first_requests, |(_, operation, _)| operation.as_bytes().as_slice()),
        array(first_requests, |(.., first)| first.map(|first| first.time)),
        array(first_requests, |(.., first)| {
            first.as_ref().map(|first| first.request_hash.as_bytes().as_slice())
        }),
        array(first_requests, |(.., first)| first.and_then(|first| first.preceding_run)),
        array(first_requests, |(.., first)| first.map(|first| first.update_time)),
    ];
    Some(Write::new(statement, arrays))
}
