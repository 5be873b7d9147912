//! Approvals that are due to expire or escalate, and their ancestors.

use std::time::Duration;

use approval_api::names::Namespace;
use approval_core::approval::ApprovalKey;
use jiff::{SignedDuration, Timestamp};
use tokio_postgres::Statement;
use uuid::Uuid;

use crate::{
    Store, StoreError,
    client::{
        rows::{Columns, namespaces_and_ids},
        write::Write,
    },
};

/// How many open approvals one statement counts.
const COUNT_CHUNK_SIZE: i64 = 1_000;

/// Once a namespace has filled this many chunks, its newer approvals are not counted.
const MAX_CHUNKS_PER_NAMESPACE: usize = 10;

/// The maximum number of due approvals per namespace in one read.
pub const LIMIT_PER_NAMESPACE: i64 = 128;

/// The open approvals that may have to expire or escalate. One index lookup. The namespace `*` has
/// only samples for the planner.
const DUE: &str = "\
SELECT /* due() */ o.namespace, o.approval_id FROM approval_authority.open_approvals AS o
WHERE o.namespace <> '*' AND o.wake_time <= $2 ORDER BY o.wake_time LIMIT $1";

/// Finds due approvals during a backlog: one index lookup for each namespace, in random order, so
/// that busy namespaces do not delay the others.
const DUE_BY_NAMESPACE: &str = "\
SELECT /* due_by_namespace() */ d.namespace, d.approval_id
FROM (SELECT l.namespace FROM approval_authority.logs AS l ORDER BY random()) AS l
CROSS JOIN LATERAL (
    SELECT o.namespace, o.approval_id FROM approval_authority.open_approvals AS o
    WHERE o.namespace = l.namespace AND o.wake_time <= $3 ORDER BY o.namespace, o.wake_time LIMIT $1
) AS d
LIMIT $2";

/// Sets when the deadlines job looks at some approvals again.
pub(crate) const RESCHEDULE: &str = "\
UPDATE /* reschedule() */ approval_authority.open_approvals AS o
SET wake_time = least(a.expire_time, a.escalate_time)
FROM unnest($1::text[], $2::uuid[]) AS q (namespace, id)
JOIN approval_authority.approvals AS a ON a.namespace = q.namespace AND a.id = q.id
WHERE o.namespace = q.namespace AND o.approval_id = q.id";

/// Counts in one chunk of the open approvals of all namespaces. Returns the last row of the chunk
/// with the chunk's totals, or nothing if the chunk is empty.
const COUNT_PENDING: &str = "\
SELECT /* count_pending() */ o.namespace, o.approval_id, count(*) OVER () AS open_count,
    count(a.create_time) OVER () AS pending_count, min(a.create_time) OVER () AS oldest_time
FROM (
    SELECT o.namespace, o.approval_id FROM approval_authority.open_approvals AS o
    WHERE (o.namespace, o.approval_id) > ($1, $2) ORDER BY o.namespace, o.approval_id LIMIT $3
) AS o
LEFT JOIN LATERAL (
    SELECT a.create_time FROM approval_authority.approvals AS a
    WHERE a.namespace = o.namespace AND a.id = o.approval_id AND a.state = 'PENDING' OFFSET 0
) AS a ON true
ORDER BY o.namespace DESC, o.approval_id DESC LIMIT 1";

impl Store {
    /// At most `limit` approvals of all namespaces that may be due.
    pub async fn due(&self, limit: i64) -> Result<Vec<(Namespace, Uuid)>, StoreError> {
        let now = self.clock().await?;
        let lease = self.reading_connection().await?;
        let few = limit.min(LIMIT_PER_NAMESPACE);
        let mut rows = lease.rows(DUE, &[&few, &now]).await?;
        if rows.len() as i64 == few {
            rows = lease.rows(DUE_BY_NAMESPACE, &[&LIMIT_PER_NAMESPACE, &limit, &now]).await?;
        }
        rows.iter().map(super::key).collect()
    }

    /// The number of pending approvals, up to about 10,000 in each namespace, and the age of the
    /// oldest.
    pub async fn count_pending(&self) -> Result<(i64, Duration), StoreError> {
        let now = self.clock().await?;
        let mut count = 0;
        let mut since: Option<Timestamp> = None;
        // The planner's samples sort before all valid names.
        let mut namespace = "*".to_owned();
        let mut after = Uuid::max();
        let mut filled_chunks = 0;
        loop {
            let lease = self.reading_connection().await?;
            let rows = lease.rows(COUNT_PENDING, &[&namespace, &after, &COUNT_CHUNK_SIZE]).await?;
            let Some(last) = rows.first().map(Columns::of) else { break };
            count += last.get::<i64>("pending_count")?;
            since = since.into_iter().chain(last.get::<Option<Timestamp>>("oldest_time")?).min();
            if last.get::<i64>("open_count")? < COUNT_CHUNK_SIZE {
                break;
            }
            let reached: String = last.get("namespace")?;
            filled_chunks = if reached == namespace { filled_chunks + 1 } else { 0 };
            namespace = reached;
            let skips_rest = filled_chunks == MAX_CHUNKS_PER_NAMESPACE;
            after = if skips_rest { Uuid::max() } else { last.get("approval_id")? };
        }
        let oldest = since.map_or(SignedDuration::ZERO, |since| now.duration_since(since));
        Ok((count, Duration::try_from(oldest).unwrap_or_default()))
    }
}

/// Binds `RESCHEDULE`, if the deadlines of any approvals were checked. The statement skips the
/// approvals that are closed now.
pub(crate) fn reschedule<'a>(statement: &Statement, keys: &'a [ApprovalKey]) -> Option<Write<'a>> {
    if keys.is_empty() {
        return None;
    }
    let (namespaces, ids) = namespaces_and_ids(keys);
    Some(Write::new(statement, vec![Box::new(namespaces), Box::new(ids)]))
}
