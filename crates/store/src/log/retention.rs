//! Retention: deletes old events in chunks, and each approval with its last event. No writer waits
//! for it.

use approval_api::names::Namespace;
use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use crate::{
    Lease, Store, StoreError,
    client::{
        rows::{Columns, milliseconds},
        transaction::Transaction,
    },
};

/// The maximum number of events that one transaction deletes.
pub const CHUNK_SIZE: i32 = 1000;

/// How long a log's oldest event may be overdue, so that an approval's events go together.
const PRUNE_DELAY: SignedDuration = SignedDuration::from_hours(1);

const CLOCK: &str = "\
SELECT /* clock() */ approval_authority.clock() AS now";

/// If the clocks differ by more, nothing is deleted: the database's may have jumped ahead, which
/// makes everything look old.
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_hours(1);

/// Bypasses `approval_authority.clock()`, which tests replace to let time pass.
const SYSTEM_CLOCK: &str = "\
SELECT /* check_clock() */ clock_timestamp() AS system_time";

/// The namespaces whose oldest event is from before a time, or that are due for another visit.
const WITH_OLD_EVENTS: &str = "\
SELECT /* logs_to_prune() */ l.namespace FROM approval_authority.logs AS l
LEFT JOIN LATERAL (
    SELECT e.event_time FROM approval_authority.events AS e
    WHERE e.namespace = l.namespace AND e.revision > l.floor_revision
    ORDER BY e.namespace, e.revision LIMIT 1
) AS e ON true
WHERE e.event_time < $1 OR l.revisit_time <= $2";

/// Deletes the oldest events, and the approvals that end with them. The service can delete events
/// and approvals through this function only.
const PRUNE_LOG: &str = "\
SELECT /* prune_log() */ approval_authority.prune_log($1, $2, $3) AS deleted";

/// Deletes the tombstones that nothing refers to.
const PRUNE_WORKSPACES: &str = "\
SELECT /* prune_workspaces() */ approval_authority.prune_workspaces($1) AS deleted";

/// The denial of the oldest event, if only its cooldown keeps that event.
const BLOCKING_DENIAL: &str = "\
SELECT /* blocking_denial() */ d.approval_id, d.cooldown_end FROM approval_authority.logs AS l
CROSS JOIN LATERAL (
    SELECT e.approval_id, e.event_time FROM approval_authority.events AS e
    WHERE e.namespace = l.namespace AND e.revision > l.floor_revision
    ORDER BY e.namespace, e.revision LIMIT 1
) AS e
CROSS JOIN LATERAL (
    SELECT d.approval_id, d.cooldown_end FROM approval_authority.denials AS d
    WHERE d.namespace = l.namespace AND d.approval_id = e.approval_id OFFSET 0
) AS d
WHERE l.namespace = $1 AND d.cooldown_end > approval_authority.clock()
    AND e.event_time < approval_authority.clock() - $2::bigint * interval '1 millisecond'";

/// A denial in its cooldown, which keeps its own events and all later ones beyond their retention.
#[derive(Clone, Copy, Debug)]
pub struct BlockingDenial {
    pub approval_id: Uuid,
    pub cooldown_end: Timestamp,
}

impl Store {
    /// Removes a chunk of the tombstones that no event, child or stop refers to, and returns their
    /// number. That may free their parents for the next call.
    pub async fn prune_workspaces(&self) -> Result<u64, StoreError> {
        let tx = self.begin_pruning().await?;
        let row = tx.row(PRUNE_WORKSPACES, &[&CHUNK_SIZE]).await?;
        end_pruning(tx, Columns::of(&row).get("deleted")?).await
    }

    /// Namespaces whose logs hold events that are an hour older than `age`, or whose deleted events
    /// have left rows behind that are no longer needed.
    pub async fn logs_to_prune(&self, age: SignedDuration) -> Result<Vec<Namespace>, StoreError> {
        let now = self.clock().await?;
        let before = now.checked_sub(age.saturating_add(PRUNE_DELAY)).unwrap_or(Timestamp::MIN);
        let lease = self.reading_connection().await?;
        check_clock(&lease).await?;
        let rows = lease.rows(WITH_OLD_EVENTS, &[&before, &now]).await?;
        rows.iter().map(|row| Columns::of(row).parse("namespace", Namespace::parse)).collect()
    }

    /// Deletes a chunk of events older than `age` from the beginning of a log, and the approvals
    /// whose last events are among them. Stops before the first event of an open approval, or of a
    /// denial in its cooldown. It also removes the names, texts and hashes that have outlived their
    /// events, once no decision needs them. Returns the number of events.
    pub async fn prune_log(
        &self,
        namespace: &Namespace,
        age: SignedDuration,
    ) -> Result<u64, StoreError> {
        let tx = self.begin_pruning().await?;
        let name = namespace.as_str();
        let age = milliseconds(age);
        let row = tx.row(PRUNE_LOG, &[&name, &age, &CHUNK_SIZE]).await?;
        // It may have removed leftovers without deleting an event, so it always commits.
        check_clock(&tx).await?;
        tx.commit().await?;
        u64::try_from(Columns::of(&row).get::<i64>("deleted")?).map_err(StoreError::corrupt)
    }

    /// The denial at which [`Self::prune_log`] has stopped, if any.
    pub async fn blocking_denial(
        &self,
        namespace: &Namespace,
        age: SignedDuration,
    ) -> Result<Option<BlockingDenial>, StoreError> {
        let lease = self.reading_connection().await?;
        let rows = lease.rows(BLOCKING_DENIAL, &[&namespace.as_str(), &milliseconds(age)]).await?;
        let Some(columns) = rows.first().map(Columns::of) else { return Ok(None) };
        Ok(Some(BlockingDenial {
            approval_id: columns.get("approval_id")?,
            cooldown_end: columns.get("cooldown_end")?,
        }))
    }

    /// Begins a transaction that deletes by age. Finish it with [`end_pruning`]. Both check the
    /// clock, because it can jump in either direction while the transaction runs.
    pub(crate) async fn begin_pruning(&self) -> Result<Transaction, StoreError> {
        let tx = self.begin().await?;
        check_clock(&tx).await?;
        Ok(tx)
    }

    /// The database's time.
    pub async fn clock(&self) -> Result<Timestamp, StoreError> {
        clock(&self.reading_connection().await?).await
    }
}

pub(crate) async fn clock(on: &Lease) -> Result<Timestamp, StoreError> {
    Columns::of(&on.row(CLOCK, &[]).await?).get("now")
}

/// Commits if any row was deleted.
pub(crate) async fn end_pruning(tx: Transaction, deleted: i64) -> Result<u64, StoreError> {
    if deleted > 0 {
        check_clock(&tx).await?;
        tx.commit().await?;
    } else {
        tx.rollback().await?;
    }
    u64::try_from(deleted).map_err(StoreError::corrupt)
}

async fn check_clock(on: &Lease) -> Result<(), StoreError> {
    let row = on.row(SYSTEM_CLOCK, &[]).await?;
    let database_time: Timestamp = Columns::of(&row).get("system_time")?;
    if database_time.duration_since(Timestamp::now()).abs() > MAX_CLOCK_SKEW {
        return Err(StoreError::Internal(format!(
            "its clock reads {database_time:.0}, which is more than an hour from this server's; \
             check NTP on both"
        )));
    }
    Ok(())
}
