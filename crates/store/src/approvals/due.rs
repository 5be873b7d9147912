//! Approvals that are due to expire or escalate, and their ancestors.

use std::time::Duration;

use approval_api::names::Namespace;
use approval_core::approval::ApprovalKey;
use jiff::{SignedDuration, Timestamp};
use tokio_postgres::Statement;
use uuid::Uuid;

use crate::{
    Connection, Store, StoreError,
    client::rows::{Columns, parts},
};

/// The approximate cap on the count of pending approvals.
const MAX_PENDING_COUNT: i64 = 1000;

/// The maximum number of due approvals per namespace in one read.
pub const LIMIT_PER_NAMESPACE: i64 = 128;

/// One index lookup. The namespace `*` has only samples for the planner.
const DUE: &str = "-- due(): open approvals that may have to expire or escalate
SELECT o.namespace, o.approval_id FROM approval_authority.open_approvals AS o
WHERE o.namespace <> '*' AND o.wake_time <= $2 ORDER BY o.wake_time LIMIT $1";

/// For a backlog: one index lookup for each namespace, in random order, so that busy namespaces do
/// not delay the others.
const DUE_BY_NAMESPACE: &str =
    "-- due_by_namespace(): open approvals that may have to expire or escalate
SELECT d.namespace, d.approval_id FROM (
    SELECT l.namespace FROM approval_authority.logs AS l ORDER BY random()
) AS l
CROSS JOIN LATERAL (
    SELECT o.namespace, o.approval_id FROM approval_authority.open_approvals AS o
    WHERE o.namespace = l.namespace AND o.wake_time <= $3 ORDER BY o.namespace, o.wake_time LIMIT $1
) AS d LIMIT $2";

pub(crate) const RESCHEDULE: &str =
    "-- put_off(): the deadlines job comes back when these approvals are due next
UPDATE approval_authority.open_approvals AS o SET wake_time = least(a.expire_time, a.escalate_time)
FROM unnest($1::text[], $2::uuid[]) AS q (namespace, id)
JOIN approval_authority.approvals AS a ON a.namespace = q.namespace AND a.id = q.id
WHERE o.namespace = q.namespace AND o.approval_id = q.id";

/// One index lookup for each namespace, and about a thousand rows in all. Each namespace counts its
/// oldest.
const COUNT_PENDING: &str =
    "-- count_pending(): how many approvals are pending, and since when the oldest is
SELECT count(*) AS count, min(p.create_time) AS oldest_time FROM approval_authority.logs AS l
CROSS JOIN LATERAL (
    SELECT a.create_time FROM approval_authority.open_approvals AS o
    CROSS JOIN LATERAL (
        SELECT a.create_time FROM approval_authority.approvals AS a
        WHERE a.namespace = o.namespace AND a.id = o.approval_id AND a.state = 'PENDING' OFFSET 0
    ) AS a
    WHERE o.namespace = l.namespace ORDER BY o.namespace, o.approval_id
    LIMIT greatest(1, $1 / (SELECT count(*) FROM approval_authority.logs AS all_logs))
) AS p";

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

    /// The number of pending approvals, up to about a thousand, and the age of the oldest.
    pub async fn count_pending(&self) -> Result<(i64, Duration), StoreError> {
        let now = self.clock().await?;
        let lease = self.reading_connection().await?;
        let row = lease.with_timeout(lease.query_one(COUNT_PENDING, &[&MAX_PENDING_COUNT])).await?;
        let columns = Columns::of(&row);
        let count: i64 = columns.get("count")?;
        let since: Option<Timestamp> = columns.get("oldest_time")?;
        let oldest = since.map_or(SignedDuration::ZERO, |since| now.duration_since(since));
        Ok((count, Duration::try_from(oldest).unwrap_or_default()))
    }
}

/// Runs `RESCHEDULE` for approvals whose deadlines were checked. Those that are closed now are
/// skipped.
pub(crate) async fn reschedule(
    connection: &Connection,
    statement: &Statement,
    keys: &[ApprovalKey],
) -> Result<(), tokio_postgres::Error> {
    if keys.is_empty() {
        return Ok(());
    }
    let (namespaces, ids) = parts(keys);
    connection.execute(statement, &[&namespaces, &ids]).await?;
    Ok(())
}
