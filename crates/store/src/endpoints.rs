//! Notification endpoints: which server delivers to each, and its cursor in each log.
//!
//! A server takes a lease before it delivers, and extends it while it works. If the server dies,
//! the lease expires and another server resumes after the last saved cursor. Unlike a session-level
//! lock, a row works behind any pooler.

use std::{collections::HashSet, time::Duration};

use approval_api::{names::Namespace, selector::Selector};
use jiff::Timestamp;
use tokio::time::Instant;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use super::{
    Store, StoreError,
    client::rows::{Columns, column, interval_milliseconds},
    log::{Position, changed::names_or_null, tag},
    views::Deliveries,
};

/// How long delivery pauses after the server with the lease has died.
pub const LEASE: Duration = Duration::from_secs(10);

/// The longest wait before a retry. A stored time beyond it is from a wrong clock, and is due now.
pub const MAX_RETRY_WAIT: Duration = Duration::from_hours(1);

/// Used instead of a namespace if the endpoint subscribes to all of them.
const ALL_NAMESPACES: &str = "*";

/// Lets the servers that wait for an endpoint poll without writing. A lease that ends much later
/// than [`LEASE`] allows was written while the clock was ahead, so it is over.
const HAS_SERVER: &str = "\
SELECT /* endpoint_has_server() */ e.name FROM approval_authority.endpoints AS e
WHERE e.name = $1 AND e.lease_end > approval_authority.clock()
    AND e.lease_end <= approval_authority.clock() + interval '1 minute'";

/// Takes the lease if it has expired, or by force.
const TAKE: &str = "\
INSERT /* take_endpoint() */ INTO approval_authority.endpoints AS e
    (name, holder, lease_end, create_time)
SELECT $1, $2, c.now + $3 * interval '1 millisecond', c.now
FROM (SELECT approval_authority.clock() AS now) AS c
ON CONFLICT (name) DO UPDATE SET holder = excluded.holder, lease_end = excluded.lease_end
WHERE $4 OR e.lease_end <= excluded.lease_end - $3 * interval '1 millisecond'
    OR e.lease_end > approval_authority.clock() + interval '1 minute'";

/// A duration of zero ends the lease.
const EXTEND: &str = "\
UPDATE /* extend_lease() */ approval_authority.endpoints
SET lease_end = approval_authority.clock() + $3 * interval '1 millisecond'
WHERE name = $1 AND holder = $2";

/// The logs in which an endpoint has a cursor.
const CURSORS: &str = "\
SELECT /* endpoint_cursors() */ c.namespace FROM approval_authority.endpoint_cursors AS c
WHERE c.endpoint = $1";

/// The last event of each log up to a time.
const ENDS_AT: &str = "\
SELECT /* log_ends_at() */ n.namespace, coalesce(e.revision, l.floor_revision, 0) AS revision,
    e.batch_id, coalesce(l.floor_tag, 0) AS floor_tag
FROM unnest(coalesce($1::text[], ARRAY(SELECT l.namespace FROM approval_authority.logs AS l)))
    AS n (namespace)
LEFT JOIN approval_authority.logs AS l ON l.namespace = n.namespace
LEFT JOIN LATERAL (
    SELECT e.revision, e.batch_id FROM approval_authority.events AS e
    WHERE e.namespace = n.namespace AND e.event_time <= $2
    ORDER BY e.namespace DESC, e.revision DESC LIMIT 1
) AS e ON true";

/// Changes nothing if another server has taken the endpoint.
const MOVE: &str = "\
WITH /* set_cursors() */ held AS (
    SELECT e.name FROM approval_authority.endpoints AS e
    WHERE e.name = $1 AND e.holder = $2 FOR UPDATE
)
INSERT INTO approval_authority.endpoint_cursors
    (endpoint, namespace, revision, tag, failures, retry_time, event_time)
SELECT h.name, n.namespace, n.revision, n.tag, n.failures,
    approval_authority.clock() + n.delay * interval '1 millisecond', n.event_time
FROM held AS h
CROSS JOIN unnest(
    $3::text[], $4::bigint[], $5::bigint[], $6::integer[], $7::float8[], $8::timestamptz[]
) AS n (namespace, revision, tag, failures, delay, event_time)
ON CONFLICT (endpoint, namespace) DO UPDATE
SET revision = excluded.revision, tag = excluded.tag, failures = excluded.failures,
    retry_time = excluded.retry_time, event_time = excluded.event_time";

/// The first retries that are due. Returns no row if nothing is stuck.
const STUCK_LOGS: &str = "\
WITH /* stuck_logs() */ stuck AS (
    SELECT c.namespace, c.revision, c.tag, c.failures, c.retry_time, c.event_time
    FROM approval_authority.endpoint_cursors AS c
    WHERE c.endpoint = $1 AND c.retry_time IS NOT NULL
        AND ($2::text[] IS NULL OR c.namespace = ANY ($2))
)
SELECT o.oldest_event_time, d.namespace, d.revision, d.tag, d.failures
FROM (
    SELECT min(s.event_time) AS oldest_event_time, approval_authority.clock() AS now
    FROM stuck AS s HAVING count(*) > 0
) AS o
LEFT JOIN LATERAL (
    SELECT s.namespace, s.revision, s.tag, s.failures FROM stuck AS s
    WHERE s.retry_time <= o.now OR s.retry_time > o.now + $3 * interval '1 millisecond'
    ORDER BY s.retry_time LIMIT 1000
) AS d ON true";

const CLEAR_RETRIES: &str = "\
UPDATE /* clear_retries() */ approval_authority.endpoint_cursors
SET failures = 0, retry_time = NULL, event_time = NULL
WHERE endpoint = $1 AND retry_time IS NOT NULL";

/// The logs that don't end at an endpoint's cursor.
const UNDELIVERED_LOGS: &str = "\
SELECT /* logs_with_undelivered_events() */ l.namespace, coalesce(c.revision, 0) AS revision,
    coalesce(c.tag, 0) AS tag
FROM approval_authority.endpoints AS h
CROSS JOIN unnest(coalesce($3::text[], ARRAY(SELECT l.namespace FROM approval_authority.logs AS l)))
    AS l (namespace)
LEFT JOIN approval_authority.endpoint_cursors AS c
    ON c.endpoint = h.name AND c.namespace = l.namespace
WHERE h.name = $1 AND h.holder = $2 AND c.retry_time IS NULL
    AND coalesce(c.revision, 0) <> (
        SELECT e.revision FROM approval_authority.events AS e
        WHERE e.namespace = l.namespace ORDER BY e.namespace DESC, e.revision DESC LIMIT 1
    )
ORDER BY l.namespace";

/// A log without a cursor is read from the beginning if the endpoint has the row `*`, whose
/// revision is 0.
const DELIVERED_REVISION: &str = "\
SELECT /* delivered_revision() */ max(c.revision) AS revision
FROM approval_authority.endpoint_cursors AS c
WHERE c.endpoint = $1 AND c.namespace IN ($2, '*')";

/// The endpoints of personal topics, `NAME/PERSON/HASH`, count as their `NAME`.
const ABANDONED_BACKLOGS: &str = "\
SELECT /* abandoned_backlogs() */ split_part(h.name, '/', 1) AS endpoint, l.namespace,
    min(greatest(c.revision, l.floor_revision)) + 1 AS first_revision, count(*) OVER () AS total
FROM approval_authority.endpoints AS h
CROSS JOIN approval_authority.logs AS l
CROSS JOIN LATERAL (
    SELECT max(c.revision) AS revision FROM approval_authority.endpoint_cursors AS c
    WHERE c.endpoint = h.name AND c.namespace IN (l.namespace, '*')
) AS c
WHERE split_part(h.name, '/', 1) <> ALL ($1::text[]) AND c.revision < (
    SELECT e.revision FROM approval_authority.events AS e
    WHERE e.namespace = l.namespace ORDER BY e.namespace DESC, e.revision DESC LIMIT 1
)
GROUP BY 1, 2 ORDER BY 1, 2 LIMIT 100";

/// One server's exclusive right to deliver to an endpoint.
#[derive(Clone, Debug)]
pub struct EndpointLease {
    pub(crate) endpoint: String,
    pub(crate) id: Uuid,
}

/// The next attempt to send the event after a webhook's cursor.
#[derive(Clone, Copy, Debug)]
pub struct Retry {
    /// The number of failed attempts, which is at least 1.
    pub failures: u32,
    /// The time of the next attempt, at most [`MAX_RETRY_WAIT`] from now.
    pub due: Instant,
    pub event_time: Option<Timestamp>,
}

/// The undelivered events of one namespace.
#[derive(Debug)]
pub struct Backlog {
    pub namespace: Namespace,
    /// All events up to here are delivered.
    pub cursor: Position,
    /// The failed attempts to send the next one.
    pub failures: u32,
}

/// The logs whose next event a webhook has failed to accept.
#[derive(Debug)]
pub struct StuckLogs {
    /// Up to 1,000 logs whose retry is due, the earliest first.
    pub due: Vec<Backlog>,
    /// The time of the oldest stuck event.
    pub oldest_event_time: Option<Timestamp>,
}

/// The undelivered events of one namespace, for an endpoint that is no longer configured.
#[derive(Debug)]
pub struct AbandonedBacklog {
    pub endpoint: String,
    pub namespace: Namespace,
    /// The first undelivered event that retention has not deleted.
    pub first_revision: i64,
}

impl Deliveries {
    /// The revision up to which an endpoint has received a log. `None` if it has never followed it.
    pub async fn delivered_revision(
        &self,
        endpoint: &str,
        namespace: &Namespace,
    ) -> Result<Option<i64>, StoreError> {
        let connection = self.store.reading_connection().await?;
        let rows = connection.rows(DELIVERED_REVISION, &[&endpoint, &namespace.as_str()]).await?;
        rows.first().map_or(Ok(None), |row| Columns::of(row).get("revision"))
    }

    /// The first 100 backlogs of the endpoints that are not `configured`, and the number of all.
    pub async fn abandoned_backlogs(
        &self,
        configured: &[&str],
    ) -> Result<(Vec<AbandonedBacklog>, usize), StoreError> {
        let connection = self.store.reading_connection().await?;
        let rows = connection.rows(ABANDONED_BACKLOGS, &[&configured]).await?;
        let mut backlogs = Vec::new();
        let mut total: i64 = 0;
        for columns in rows.iter().map(Columns::of) {
            total = columns.get("total")?;
            backlogs.push(AbandonedBacklog {
                endpoint: columns.get("endpoint")?,
                namespace: columns.parse("namespace", Namespace::parse)?,
                first_revision: columns.get("first_revision")?,
            });
        }
        Ok((backlogs, total.try_into().map_err(StoreError::corrupt)?))
    }

    /// Acquires an endpoint's lease, unless another server holds it. `force` acquires it
    /// regardless.
    pub async fn take_endpoint(
        &self,
        name: &str,
        force: bool,
    ) -> Result<Option<EndpointLease>, StoreError> {
        let connection = self.store.reading_connection().await?;
        if !force && !connection.rows(HAS_SERVER, &[&name]).await?.is_empty() {
            return Ok(None);
        }
        drop(connection);
        let lease = EndpointLease { endpoint: name.to_owned(), id: Uuid::new_v4() };
        let taken = self
            .store
            .write(TAKE, &[&name, &lease.id, &interval_milliseconds(LEASE), &force])
            .await?;
        Ok((taken > 0).then_some(lease))
    }

    /// Extends the lease by a duration. Returns false if another server has taken it.
    /// [`Duration::ZERO`] releases the lease.
    pub async fn extend_lease(
        &self,
        lease: &EndpointLease,
        time: Duration,
    ) -> Result<bool, StoreError> {
        let parameters: [&(dyn ToSql + Sync); 3] =
            [&lease.endpoint, &lease.id, &interval_milliseconds(time)];
        Ok(self.store.write(EXTEND, &parameters).await? > 0)
    }

    /// Gives an endpoint a cursor in each log in which it has none, so that it gets all events
    /// since `start`. Once it has begun to follow all logs, a log without a cursor is a new one,
    /// which it reads from the beginning. Returns false if another server has taken the endpoint.
    pub async fn begin_cursors(
        &self,
        lease: &EndpointLease,
        namespaces: &Selector<Namespace>,
        start: Instant,
    ) -> Result<bool, StoreError> {
        let rows = self.store.reading_connection().await?.rows(CURSORS, &[&lease.endpoint]).await?;
        let known: HashSet<&str> =
            rows.iter().map(|row| Columns::of(row).get("namespace")).collect::<Result<_, _>>()?;
        let names = names_or_null(namespaces);
        if names.as_deref().unwrap_or(&[ALL_NAMESPACES]).iter().all(|name| known.contains(name)) {
            return Ok(true);
        }
        // Events have the database's time. Reading it first makes the result early, never late.
        let now = self.store.clock().await?;
        let start_time = now.checked_sub(start.elapsed()).map_err(StoreError::corrupt)?;
        let connection = self.store.reading_connection().await?;
        let ends = connection.rows(ENDS_AT, &[&names, &start_time]).await?;
        connection.confirm().await?;
        let mut begin = Vec::new();
        for row in &ends {
            let columns = Columns::of(row);
            let namespace: &str = columns.get("namespace")?;
            let revision = columns.get("revision")?;
            let batch_id: Option<Uuid> = columns.get("batch_id")?;
            let tag = batch_id.map_or(columns.get::<i64>("floor_tag")?, tag);
            if !known.contains(namespace) {
                begin.push((namespace, Position { revision, tag }, None));
            }
        }
        if names.is_none() {
            begin.push((ALL_NAMESPACES, Position { revision: 0, tag: 0 }, None));
        }
        self.set_cursors(lease, &begin).await
    }

    /// Saves an endpoint's cursors in some logs. Returns false, and saves nothing, if another
    /// server has taken the lease.
    pub async fn move_cursors(
        &self,
        lease: &EndpointLease,
        cursors: &[(Namespace, Position)],
    ) -> Result<bool, StoreError> {
        let cursors =
            column(cursors, |(namespace, position)| (namespace.as_str(), *position, None));
        self.set_cursors(lease, &cursors).await
    }

    /// Like [`Self::move_cursors`], with the retry of each log that is stuck.
    pub async fn set_cursors(
        &self,
        lease: &EndpointLease,
        cursors: &[(&str, Position, Option<Retry>)],
    ) -> Result<bool, StoreError> {
        let retries = column(cursors, |(.., retry)| *retry);
        let delays = column(&retries, |retry| {
            retry.map(|retry| {
                interval_milliseconds(retry.due.saturating_duration_since(Instant::now()))
            })
        });
        let parameters: [&(dyn ToSql + Sync); 8] = [
            &lease.endpoint,
            &lease.id,
            &column(cursors, |(namespace, ..)| *namespace),
            &column(cursors, |(_, position, _)| position.revision),
            &column(cursors, |(_, position, _)| position.tag),
            &column(&retries, |retry| retry.map_or(0, |retry| retry.failures.cast_signed())),
            &delays,
            &column(&retries, |retry| retry.and_then(|retry| retry.event_time)),
        ];
        Ok(self.store.write(MOVE, &parameters).await? > 0)
    }

    /// `None` if none of these logs is stuck.
    pub async fn stuck_logs(
        &self,
        lease: &EndpointLease,
        namespaces: &Selector<Namespace>,
    ) -> Result<Option<StuckLogs>, StoreError> {
        let parameters: [&(dyn ToSql + Sync); 3] =
            [&lease.endpoint, &names_or_null(namespaces), &interval_milliseconds(MAX_RETRY_WAIT)];
        let rows = self.store.reading_connection().await?.rows(STUCK_LOGS, &parameters).await?;
        let Some(first) = rows.first().map(Columns::of) else { return Ok(None) };
        let mut due = Vec::new();
        for columns in rows.iter().map(Columns::of) {
            if let Some(revision) = columns.get("revision")? {
                due.push(Backlog {
                    namespace: columns.parse("namespace", Namespace::parse)?,
                    cursor: Position { revision, tag: columns.get("tag")? },
                    failures: columns.count("failures")?,
                });
            }
        }
        Ok(Some(StuckLogs { due, oldest_event_time: first.get("oldest_event_time")? }))
    }

    /// Forgets an endpoint's failures, so that every stuck event is sent at once.
    pub async fn clear_retries(&self, lease: &EndpointLease) -> Result<(), StoreError> {
        self.store.write(CLEAR_RETRIES, &[&lease.endpoint]).await.map(drop)
    }

    /// The logs with events that an endpoint has not received yet, except the stuck ones, and its
    /// cursor in each. None if another server has taken the endpoint.
    pub async fn logs_with_undelivered_events(
        &self,
        lease: &EndpointLease,
        namespaces: &Selector<Namespace>,
    ) -> Result<Vec<(Namespace, Position)>, StoreError> {
        let namespaces = names_or_null(namespaces);
        let parameters: [&(dyn ToSql + Sync); 3] = [&lease.endpoint, &lease.id, &namespaces];
        let rows =
            self.store.reading_connection().await?.rows(UNDELIVERED_LOGS, &parameters).await?;
        rows.iter()
            .map(|row| {
                let columns = Columns::of(row);
                let namespace = columns.parse("namespace", Namespace::parse)?;
                Ok((
                    namespace,
                    Position { revision: columns.get("revision")?, tag: columns.get("tag")? },
                ))
            })
            .collect()
    }
}

impl Store {
    /// Runs one statement in its own transaction, and returns how many rows it has changed.
    pub(super) async fn write(
        &self,
        statement: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<u64, StoreError> {
        let tx = self.begin().await?;
        let changed = tx.execute_cached(statement, parameters).await?;
        tx.commit().await?;
        Ok(changed)
    }
}
