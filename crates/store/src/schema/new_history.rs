//! The marker and the lock of `restore` and `migrate --new-history`. `migrate --moved` takes only
//! the lock.
//!
//! A restored database is not safe until every namespace has a new history. The marker says that
//! some have none yet: servers refuse to start and to write while it is there. It stays if the
//! command is interrupted. A server that finds [a loss](crate::log::loss) sets it, too.
//!
//! The lock shows which servers are running: each holds it in shared mode on the connection that
//! listens for notifications.

use jiff::Timestamp;
use tokio_postgres::Client;

use crate::{Store, StoreError};

/// Key of the advisory lock.
const SERVER_LOCK_KEY: i64 = 1_634_758_770;

/// The statement that a server runs on its long-lived connection.
pub(crate) fn hold_server_lock() -> String {
    format!("SELECT /* hold_server_lock() */ pg_advisory_lock_shared({SERVER_LOCK_KEY})")
}

/// A server that has just been stopped needs a moment to release the lock.
const SET_LOCK_TIMEOUT: &str = "SET lock_timeout = '3s'";

/// The servers that the operator has to stop.
const HOLDERS: &str = "\
SELECT /* holders_of_the_server_lock() */
    format('%s as %s, pid %s', a.application_name, a.usename, a.pid) AS holder
FROM pg_catalog.pg_locks AS l
JOIN pg_catalog.pg_database AS d ON d.oid = l.database AND d.datname = current_database()
JOIN pg_catalog.pg_stat_activity AS a ON a.pid = l.pid
WHERE l.locktype = 'advisory' AND l.classid = 0 AND l.objid = $1::bigint::oid AND l.objsubid = 1
    AND l.granted
ORDER BY a.pid";

/// Makes the servers stop writing. Budgets count as used up from the marker's time, so an older
/// marker keeps its time only if it is from an interrupted attempt.
const MARK: &str = "\
INSERT /* mark_new_history() */ INTO approval_authority.new_history AS h DEFAULT VALUES
ON CONFLICT (id) DO UPDATE SET begin_time = excluded.begin_time
WHERE NOT EXISTS (
    SELECT r.restore_time FROM approval_authority.restores AS r WHERE r.restore_time = h.begin_time
)";

/// Sets the marker in the transaction that loads a dump.
pub const MARK_LOADED_DUMP: &str = "DELETE FROM approval_authority.new_history;
INSERT INTO approval_authority.new_history (begin_time) VALUES (approval_authority.clock())";

/// Records where each log of the backup ends. An interrupted attempt may have appended events, so
/// the first attempt's revisions are kept.
const RECORD: &str = "\
INSERT /* record_restore() */ INTO approval_authority.restores (restore_time, revisions)
SELECT h.begin_time, (
    SELECT coalesce(jsonb_object_agg(l.namespace, coalesce(
        (
            SELECT max(e.revision) FROM approval_authority.events AS e
            WHERE e.namespace = l.namespace
        ),
        l.floor_revision
    )), '{}')
    FROM approval_authority.logs AS l
)
FROM approval_authority.new_history AS h
ON CONFLICT (restore_time) DO UPDATE SET budgets_released = false";

/// The operator has done what the alert about a changed history asks for.
const END_ALERT: &str = "\
UPDATE /* end_history_alert() */ approval_authority.history SET change_time = NULL WHERE id";

/// Lets the servers write again.
const UNMARK: &str = "\
DELETE /* end_new_history() */ FROM approval_authority.new_history";

/// Afterwards, the budgets no longer count as used up.
const RELEASE_BUDGETS: &str = "\
UPDATE /* release_budgets() */ approval_authority.restores SET budgets_released = true";

/// Returns the oldest restore first.
const RESTORED_REVISIONS: &str = "\
SELECT /* restored_revisions() */ coalesce((r.revisions ->> $1::text)::bigint, 0) AS revision
FROM approval_authority.restores AS r ORDER BY r.restore_time";

/// Ignores a forged time far in the future, which may not be readable.
const LAST_RESTORED_EVENT_TIME: &str = "\
SELECT /* last_restored_event_time() */ max((
    SELECT e.event_time FROM approval_authority.events AS e
    WHERE e.namespace = l.key AND e.revision = l.value::bigint
        AND e.event_time < approval_authority.clock() + approval_authority.max_future_offset()
)) AS event_time
FROM jsonb_each_text((
    SELECT r.revisions FROM approval_authority.restores AS r ORDER BY r.restore_time DESC LIMIT 1
)) AS l";

pub(super) const UNFINISHED: &str = "\
SELECT /* has_unfinished_history() */ count(*) > 0 AS is_unfinished
FROM approval_authority.new_history AS h";

/// A database that no server uses, while its namespaces are given new histories.
pub struct NewHistory {
    /// The store that writes meanwhile. Other stores refuse to write.
    pub store: Store,
    /// A connection whose session holds the server lock exclusively.
    pub(super) client: Client,
}

impl Store {
    /// Marks the database. If a server is using it, this fails with [`StoreError::Busy`], which
    /// lists the servers' sessions.
    pub async fn begin_new_history(&self) -> Result<NewHistory, StoreError> {
        let begun = self.exclude_servers().await?;
        begun.store.change_mark(MARK).await?;
        begun.store.change_mark(RECORD).await?;
        Ok(begun)
    }

    /// Like [`Self::begin_new_history`], for data that has moved without a loss. It sets no marker,
    /// because servers refuse the moved database anyway, and it leaves the budgets alone. Fails
    /// with [`StoreError::NeedsNewHistory`] if the marker is there, which shows a loss.
    pub async fn begin_move(&self) -> Result<NewHistory, StoreError> {
        let begun = self.exclude_servers().await?;
        if self.has_unfinished_history().await? {
            return Err(StoreError::NeedsNewHistory);
        }
        Ok(begun)
    }

    async fn exclude_servers(&self) -> Result<NewHistory, StoreError> {
        let client = self.unpooled().await?;
        client.batch_execute(SET_LOCK_TIMEOUT).await?;
        let lock = format!("SELECT /* begin_new_history() */ pg_advisory_lock({SERVER_LOCK_KEY})");
        match client.batch_execute(&lock).await.map_err(StoreError::from) {
            Err(StoreError::Busy(_)) => {
                let holders = client.query(HOLDERS, &[&SERVER_LOCK_KEY]).await?;
                let holders: Result<Vec<&str>, _> =
                    holders.iter().map(|row| row.try_get("holder")).collect();
                let holders = holders?.join("; ");
                return Err(StoreError::Busy(format!(
                    "stop the servers first; still connected: {holders}"
                )));
            }
            locked => locked?,
        }
        Ok(NewHistory { store: Self { writes_new_history: true, ..self.clone() }, client })
    }

    /// Whether `migrate --new-history` is under way or was interrupted. For the schema's owner.
    pub async fn has_unfinished_history(&self) -> Result<bool, StoreError> {
        Ok(self.unpooled().await?.query_one(UNFINISHED, &[]).await?.try_get("is_unfinished")?)
    }

    /// Lets budgets allow operations again although a restore is within their window. For the
    /// schema's owner.
    pub async fn release_budgets(&self) -> Result<(), StoreError> {
        self.change_mark(RELEASE_BUDGETS).await
    }

    /// The revision at which a log ended in each restored backup, the oldest restore first.
    /// It is 0 if the backup was older than the log.
    pub async fn restored_revisions(&self, namespace: &str) -> Result<Vec<i64>, StoreError> {
        let rows = self.reading_connection().await?.rows(RESTORED_REVISIONS, &[&namespace]).await?;
        rows.iter().map(|row| Ok(row.try_get("revision")?)).collect()
    }

    /// The time of the newest event in the backup that was restored last, if it has any.
    pub async fn last_restored_event_time(&self) -> Result<Option<Timestamp>, StoreError> {
        Ok(self
            .unpooled()
            .await?
            .query_one(LAST_RESTORED_EVENT_TIME, &[])
            .await?
            .try_get("event_time")?)
    }

    async fn change_mark(&self, statement: &str) -> Result<(), StoreError> {
        let tx = self.begin().await?;
        // Not cached, because each statement runs once.
        tx.with_timeout(tx.execute(statement, &[])).await?;
        tx.commit().await
    }
}

impl NewHistory {
    /// Records the database's history, and removes the marker. Call it once every namespace has its
    /// new history.
    ///
    /// A dump has no statistics. Without them, the planner reads whole tables.
    pub async fn end(self) -> Result<(), StoreError> {
        self.store.unpooled().await?.batch_execute("ANALYZE").await?;
        self.store.adopt_history(&[]).await?;
        self.store.change_mark(END_ALERT).await?;
        self.store.change_mark(UNMARK).await
    }
}
