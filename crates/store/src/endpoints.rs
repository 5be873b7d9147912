//! Notification endpoints: which server delivers to each, and its cursor in each log.
//!
//! A server takes a lease before it delivers, and extends it while it works. If the server dies,
//! the lease expires and another server resumes after the last saved cursor. Unlike a session-level
//! lock, a row works behind any pooler.

use std::{collections::HashSet, time::Duration};

use approval_api::{names::Namespace, selector::Selector};
use tokio::time::Instant;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use super::{
    Store, StoreError,
    client::rows::{Columns, interval_milliseconds},
    log::{Position, changed::names_or_null, tag},
};

/// How long delivery pauses after the server with the lease has died.
pub const LEASE: Duration = Duration::from_secs(10);

/// Used instead of a namespace if the endpoint subscribes to all of them.
const ALL_NAMESPACES: &str = "*";

const HAS_SERVER: &str = "-- endpoint_has_server(): so that those who wait only read
SELECT e.name FROM approval_authority.endpoints AS e
WHERE e.name = $1 AND e.lease_end > approval_authority.clock()";

const TAKE: &str = "-- take_endpoint(): if its server is gone, or in any case
INSERT INTO approval_authority.endpoints AS e (name, holder, lease_end, create_time)
SELECT $1, $2, c.now + $3 * interval '1 millisecond', c.now FROM (SELECT approval_authority.clock() AS now) AS c
ON CONFLICT (name) DO UPDATE SET holder = excluded.holder, lease_end = excluded.lease_end
WHERE $4 OR e.lease_end <= excluded.lease_end - $3 * interval '1 millisecond'";

const EXTEND: &str = "-- extend_lease(): or end it, with no time left
UPDATE approval_authority.endpoints SET lease_end = approval_authority.clock() + $3 * interval '1 millisecond'
WHERE name = $1 AND holder = $2";

const CURSORS: &str = "-- endpoint_cursors(): the logs in which an endpoint has a cursor
SELECT c.namespace FROM approval_authority.endpoint_cursors AS c WHERE c.endpoint = $1";

const ENDS_AT: &str = "-- log_ends_at(): the last event of each log up to a time
SELECT n.namespace, coalesce(e.revision, l.floor_revision, 0) AS revision, e.batch_id, coalesce(l.floor_tag, 0) AS floor_tag
FROM unnest(coalesce($1::text[], ARRAY(SELECT l.namespace FROM approval_authority.logs AS l))) AS n (namespace)
LEFT JOIN approval_authority.logs AS l ON l.namespace = n.namespace
LEFT JOIN LATERAL (
    SELECT e.revision, e.batch_id FROM approval_authority.events AS e
    WHERE e.namespace = n.namespace AND e.event_time <= $2 ORDER BY e.namespace DESC, e.revision DESC LIMIT 1
) AS e ON true";

const MOVE: &str = "-- move_cursors(): unless another server has taken the endpoint
WITH held AS (
    SELECT e.name FROM approval_authority.endpoints AS e WHERE e.name = $1 AND e.holder = $2 FOR UPDATE
)
INSERT INTO approval_authority.endpoint_cursors (endpoint, namespace, revision, tag)
SELECT h.name, n.namespace, n.revision, n.tag
FROM held AS h CROSS JOIN unnest($3::text[], $4::bigint[], $5::bigint[]) AS n (namespace, revision, tag)
ON CONFLICT (endpoint, namespace) DO UPDATE SET revision = excluded.revision, tag = excluded.tag";

const UNDELIVERED_LOGS: &str = "-- logs_with_news(): that end elsewhere than an endpoint's cursor
SELECT l.namespace, coalesce(c.revision, 0) AS revision, coalesce(c.tag, 0) AS tag FROM approval_authority.endpoints AS h
CROSS JOIN unnest(coalesce($3::text[], ARRAY(SELECT l.namespace FROM approval_authority.logs AS l))) AS l (namespace)
LEFT JOIN approval_authority.endpoint_cursors AS c ON c.endpoint = h.name AND c.namespace = l.namespace
WHERE h.name = $1 AND h.holder = $2 AND coalesce(c.revision, 0) <> (
    SELECT e.revision FROM approval_authority.events AS e
    WHERE e.namespace = l.namespace ORDER BY e.namespace DESC, e.revision DESC LIMIT 1)
ORDER BY l.namespace";

/// One server's exclusive right to deliver to an endpoint.
#[derive(Clone, Debug)]
pub struct EndpointLease {
    endpoint: String,
    id: Uuid,
}

impl Store {
    /// Acquires an endpoint's lease, unless another server holds it. `force` acquires it
    /// regardless.
    pub async fn take_endpoint(
        &self,
        name: &str,
        force: bool,
    ) -> Result<Option<EndpointLease>, StoreError> {
        let connection = self.reading_connection().await?;
        if !force && !connection.rows(HAS_SERVER, &[&name]).await?.is_empty() {
            return Ok(None);
        }
        drop(connection);
        let lease = EndpointLease { endpoint: name.to_owned(), id: Uuid::new_v4() };
        let taken =
            self.write(TAKE, &[&name, &lease.id, &interval_milliseconds(LEASE), &force]).await?;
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
        Ok(self.write(EXTEND, &parameters).await? > 0)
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
        let rows = self.reading_connection().await?.rows(CURSORS, &[&lease.endpoint]).await?;
        let known: HashSet<&str> =
            rows.iter().map(|row| Columns::of(row).get("namespace")).collect::<Result<_, _>>()?;
        let names = names_or_null(namespaces);
        if names.as_deref().unwrap_or(&[ALL_NAMESPACES]).iter().all(|name| known.contains(name)) {
            return Ok(true);
        }
        // Events have the database's time. Reading it first makes the result early, never late.
        let now = self.clock().await?;
        let start_time = now.checked_sub(start.elapsed()).map_err(StoreError::corrupt)?;
        let connection = self.reading_connection().await?;
        let ends = connection.rows(ENDS_AT, &[&names, &start_time]).await?;
        self.confirm(connection).await?;
        let mut begin = Vec::new();
        for row in &ends {
            let columns = Columns::of(row);
            let namespace: &str = columns.get("namespace")?;
            let revision = columns.get("revision")?;
            let batch_id: Option<Uuid> = columns.get("batch_id")?;
            let tag = batch_id.map_or(columns.get::<i64>("floor_tag")?, tag);
            if !known.contains(namespace) {
                begin.push((namespace, Position { revision, tag }));
            }
        }
        if names.is_none() {
            begin.push((ALL_NAMESPACES, Position { revision: 0, tag: 0 }));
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
        let cursors: Vec<(&str, Position)> =
            cursors.iter().map(|(namespace, position)| (namespace.as_str(), *position)).collect();
        self.set_cursors(lease, &cursors).await
    }

    async fn set_cursors(
        &self,
        lease: &EndpointLease,
        cursors: &[(&str, Position)],
    ) -> Result<bool, StoreError> {
        let namespaces: Vec<&str> = cursors.iter().map(|(namespace, _)| *namespace).collect();
        let revisions: Vec<i64> = cursors.iter().map(|(_, position)| position.revision).collect();
        let tags: Vec<i64> = cursors.iter().map(|(_, position)| position.tag).collect();
        let parameters: [&(dyn ToSql + Sync); 5] =
            [&lease.endpoint, &lease.id, &namespaces, &revisions, &tags];
        Ok(self.write(MOVE, &parameters).await? > 0)
    }

    /// The logs with events that an endpoint has not received yet, and its cursor in each. None if
    /// another server has taken the endpoint.
    pub async fn logs_with_undelivered_events(
        &self,
        lease: &EndpointLease,
        namespaces: &Selector<Namespace>,
    ) -> Result<Vec<(Namespace, Position)>, StoreError> {
        let namespaces = names_or_null(namespaces);
        let parameters: [&(dyn ToSql + Sync); 3] = [&lease.endpoint, &lease.id, &namespaces];
        let rows = self.reading_connection().await?.rows(UNDELIVERED_LOGS, &parameters).await?;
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

    /// Runs one statement in its own transaction, and returns how many rows it has changed.
    pub(super) async fn write(
        &self,
        statement: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<u64, StoreError> {
        let tx = self.begin().await?;
        let statement = tx.with_timeout(tx.prepare_cached(statement)).await?;
        let changed = tx.with_timeout(tx.execute(&statement, parameters)).await?;
        tx.commit().await?;
        Ok(changed)
    }
}
