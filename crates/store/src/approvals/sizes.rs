//! Limits by size how many approvals an audit or an erasure reads at once. A count alone would not
//! bound its memory, because each event repeats its approval's verdicts.

use tokio_postgres::Row;
use uuid::Uuid;

use super::columns::text_bytes;
use crate::{StoreError, client::rows::Columns};

/// A chunk is in memory several times: as rows, as values, and as a statement's parameters.
const MAX_CHUNK_BYTES: i64 = 4 * 1024 * 1024;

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

/// The ids of the first rows of [`HISTORY_SIZES`], up to 4 MiB. The first is always among them.
pub(crate) fn first_chunk(rows: &[Row]) -> Result<Vec<Uuid>, StoreError> {
    let mut ids = Vec::new();
    let mut bytes = 0;
    for columns in rows.iter().map(Columns::of) {
        // Only an altered row has no size, and an audit must get far enough to report that.
        bytes += columns.get::<Option<i64>>("bytes")?.unwrap_or(0);
        if bytes > MAX_CHUNK_BYTES && !ids.is_empty() {
            break;
        }
        ids.push(columns.get("id")?);
    }
    Ok(ids)
}
