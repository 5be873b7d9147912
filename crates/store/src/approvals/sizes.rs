//! Splits work on many approvals by their stored size. A count alone does not bound its memory,
//! because an approval with many verdicts has megabytes, and each of its events repeats them.

use approval_core::approval::ApprovalKey;
use tokio_postgres::Row;
use uuid::Uuid;

use super::columns::text_bytes;
use crate::{
    Lease, Store, StoreError,
    client::rows::{Columns, parts},
};

/// A chunk is in memory several times: as rows, as values, and as a statement's parameters.
const MAX_CHUNK_BYTES: i64 = 4 * 1024 * 1024;

const APPROVAL_SIZES: &str = concat!(
    "\
SELECT /* approval_sizes() */ q.namespace, q.approval_id, s.bytes
FROM unnest($1::text[], $2::uuid[]) WITH ORDINALITY AS q (namespace, approval_id, ordinal)
CROSS JOIN LATERAL (
    SELECT (",
    text_bytes!("a"),
    ")::bigint AS bytes
    FROM approval_authority.approvals AS a
    WHERE a.namespace = q.namespace AND a.id = q.approval_id OFFSET 0
) AS s
ORDER BY q.ordinal"
);

/// At most `$3` approvals from the id `$2` onwards. Their sizes include all their events.
pub(crate) const HISTORY_SIZES: &str = concat!(
    "\
SELECT /* history_sizes() */ a.id, ",
    text_bytes!("a"),
    " + (
    SELECT coalesce(sum(pg_column_size(e.verdicts)), 0) FROM approval_authority.events AS e
    WHERE e.namespace = a.namespace AND e.approval_id = a.id
) AS bytes
FROM approval_authority.approvals AS a
WHERE a.namespace = $1 AND a.id >= $2 ORDER BY a.namespace, a.id LIMIT $3"
);

impl Store {
    /// Splits some approvals into chunks of up to 4 MiB, in their order. A larger approval is a
    /// chunk of its own, and one that does not exist may be left out.
    pub async fn split_by_size(
        &self,
        keys: &[ApprovalKey],
    ) -> Result<Vec<Vec<ApprovalKey>>, StoreError> {
        split_approvals(&self.reading_connection().await?, keys).await
    }
}

/// [`Store::split_by_size`], on a given connection.
pub(crate) async fn split_approvals(
    on: &Lease,
    keys: &[ApprovalKey],
) -> Result<Vec<Vec<ApprovalKey>>, StoreError> {
    match keys {
        [] => Ok(Vec::new()),
        [only] => Ok(vec![vec![only.clone()]]),
        _ => {
            let (namespaces, ids) = parts(keys);
            split(&on.rows(APPROVAL_SIZES, &[&namespaces, &ids]).await?, super::key)
        }
    }
}

/// The ids in the first chunk of the rows of [`HISTORY_SIZES`].
pub(crate) fn first_chunk(rows: &[Row]) -> Result<Vec<Uuid>, StoreError> {
    let chunks = split(rows, |row| Columns::of(row).get("id"))?;
    Ok(chunks.into_iter().next().unwrap_or_default())
}

/// Splits rows by their column `bytes`, and returns their keys. No chunk is empty.
pub(crate) fn split<K>(
    rows: &[Row],
    key: impl Fn(&Row) -> Result<K, StoreError>,
) -> Result<Vec<Vec<K>>, StoreError> {
    let mut chunks: Vec<Vec<K>> = Vec::new();
    let mut chunk_bytes = 0;
    for row in rows {
        // Only an altered row has no size, and an audit must get far enough to report that.
        let bytes = Columns::of(row).get::<Option<i64>>("bytes")?.unwrap_or(0);
        chunk_bytes += bytes;
        match chunks.last_mut() {
            Some(chunk) if chunk_bytes <= MAX_CHUNK_BYTES => chunk.push(key(row)?),
            Some(_) | None => {
                chunks.push(vec![key(row)?]);
                chunk_bytes = bytes;
            }
        }
    }
    Ok(chunks)
}
