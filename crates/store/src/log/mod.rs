//! The log of each namespace: its lock, its epoch and its oldest and newest revisions.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
};

use approval_api::names::Namespace;
use approval_core::{approval::ApprovalKey, error::Error};
use jiff::Timestamp;
use tokio_postgres::{Row, Statement};
use uuid::Uuid;

use self::{
    confirmed::{ConfirmedEvent, LogProgress, missing_event},
    history::{History, compared_history, history_columns},
};
use super::{
    Lease, Store, StoreError,
    client::{
        rows::{Columns, column, ordinal_to_index},
        transaction::Transaction,
    },
    lock_mode::LockMode,
    schema::check_durability,
};

pub mod append;
pub mod changed;
pub(crate) mod columns;
pub mod confirmed;
pub mod events;
pub mod history;
pub mod loss;
pub mod retention;
pub mod skim;
pub mod tails;
pub mod verification;
pub mod wakeup;

/// How many logs a restore changes in one transaction.
pub const MAX_LOGS_PER_TRANSACTION: usize = 500;

/// The state of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Log {
    /// A random id that changes after a restore, so that older cursors are refused.
    pub epoch: Uuid,
    /// The last revision that retention has deleted; 0 if there is none.
    pub floor: i64,
    /// The tag of the event at `floor`. See [`Position::tag`].
    pub floor_tag: i64,
    /// The time of the event at `floor`.
    pub floor_time: Option<jiff::Timestamp>,
    /// The newest revision, or the floor if there are no events.
    pub head: i64,
    /// The tag of the event at `head`.
    pub head_tag: i64,
    /// How often `erase` has changed its events.
    pub erasures: i64,
}

/// A position in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Position {
    /// The last revision that was read.
    pub revision: i64,
    /// The first eight bytes of that event's batch id; 0 at the beginning of the log. The tag tells
    /// the event from another one that got the same revision after a restore or a failover.
    pub tag: i64,
}

/// Locks the logs in `$1`, in that order, until the transaction ends. Only the holder of a log's
/// lock appends to the log.
///
/// `set_config` restores the usual statement timeout, which `send_begin` may have shortened for
/// this statement.
pub(super) const LOCK: &str = "\
SELECT /* lock_logs() */ l.namespace, current_setting('fsync') AS fsync,
    current_setting('synchronous_commit') AS synchronous_commit,
    EXISTS (SELECT h.begin_time FROM approval_authority.new_history AS h) AS has_unfinished_history,
    set_config('statement_timeout', '5s', true)
FROM unnest($1::text[]) AS q (namespace)
CROSS JOIN LATERAL (
    SELECT l.namespace FROM approval_authority.log_locks AS l
    WHERE l.namespace = q.namespace FOR UPDATE
) AS l";

pub(super) const TRY_LOCK: &str = "\
SELECT /* try_lock_logs() */ l.namespace, current_setting('fsync') AS fsync,
    current_setting('synchronous_commit') AS synchronous_commit,
    EXISTS (SELECT h.begin_time FROM approval_authority.new_history AS h) AS has_unfinished_history
FROM unnest($1::text[]) AS q (namespace)
CROSS JOIN LATERAL (
    SELECT l.namespace FROM approval_authority.log_locks AS l
    WHERE l.namespace = q.namespace FOR UPDATE SKIP LOCKED
) AS l";

/// The last revision of each log, the time, the history, and whether anything is stopped. The
/// statement begins after the locks were granted, and so sees all that was committed before.
///
/// `$4` lists the logs. `missing_event!` uses `$1` to `$3` to check that the database still has the
/// events that this server saw committed.
pub(super) const HEADS_AND_TIME: &str = concat!(
    "\
SELECT /* heads_and_time() */ l.namespace, l.epoch, l.floor_revision, l.floor_tag, l.floor_time,
    e.revision, e.batch_id, l.erasures, approval_authority.clock() AS now,
    EXISTS (
        SELECT s.id FROM approval_authority.stops AS s
        WHERE s.namespace = l.namespace AND (s.resume_time IS NULL OR NOT s.is_swept)
    ) AS has_stops, ",
    missing_event!(),
    ", ",
    history_columns!(),
    "
FROM unnest($4::text[]) AS q (namespace)
JOIN approval_authority.logs AS l ON l.namespace = q.namespace
LEFT JOIN LATERAL (
    SELECT t.revision, t.batch_id FROM approval_authority.events AS t
    WHERE t.namespace = l.namespace ORDER BY t.namespace DESC, t.revision DESC LIMIT 1
) AS e ON true
CROSS JOIN ",
    compared_history!()
);

impl Log {
    pub fn end(&self) -> Position {
        Position { revision: self.head, tag: self.head_tag }
    }

    /// Checks a cursor for which no event was found, at its position or later. Such a cursor is
    /// valid only if it stands exactly at the log's floor.
    fn begins_at(&self, position: Position) -> Result<(), Error> {
        if self.floor > position.revision {
            return Err(Error::CursorExpired);
        }
        let floor = Position { revision: self.floor, tag: self.floor_tag };
        if floor == position { Ok(()) } else { Err(Error::HistoryChanged) }
    }

    /// The log of a namespace in which nothing was ever written. Its cursors point before the first
    /// event.
    pub const NONE: Self = Self {
        epoch: Uuid::nil(),
        floor: 0,
        floor_tag: 0,
        floor_time: None,
        head: 0,
        head_tag: 0,
        erasures: 0,
    };
}

/// The epoch and the two ends of each log.
pub(crate) const LOGS: &str = "\
SELECT /* logs() */ q.ordinal, l.epoch, l.floor_revision, l.floor_tag, l.floor_time, e.revision,
    e.batch_id, l.erasures
FROM unnest($1::text[]) WITH ORDINALITY AS q (namespace, ordinal)
CROSS JOIN LATERAL (
    SELECT l.epoch, l.floor_revision, l.floor_tag, l.floor_time, l.erasures
    FROM approval_authority.logs AS l
    WHERE l.namespace = q.namespace OFFSET 0
) AS l
LEFT JOIN LATERAL (
    SELECT t.revision, t.batch_id FROM approval_authority.events AS t
    WHERE t.namespace = q.namespace ORDER BY t.namespace DESC, t.revision DESC LIMIT 1
) AS e ON true";

/// Which transaction wrote a revision.
pub(super) const EVENT_AT: &str = "\
SELECT /* event_at() */ e.batch_id FROM approval_authority.events AS e
WHERE e.namespace = $1 AND e.revision BETWEEN $2 AND $2
ORDER BY e.namespace, e.revision LIMIT 1";

const CREATE_LOGS: &str = "\
INSERT /* create_logs() */ INTO approval_authority.logs (namespace, epoch)
SELECT n.namespace, n.epoch FROM unnest($1::text[], $2::uuid[]) AS n (namespace, epoch)
ON CONFLICT DO NOTHING";

const CREATE_LOG_LOCKS: &str = "\
INSERT /* create_log_locks() */ INTO approval_authority.log_locks (namespace)
SELECT n.namespace FROM unnest($1::text[]) AS n (namespace) ON CONFLICT DO NOTHING";

/// Distinguishes events of different histories: the first eight bytes of the id of the event's
/// batch.
pub(super) fn tag(batch_id: Uuid) -> i64 {
    let (first, _) = batch_id.as_u64_pair();
    i64::from_ne_bytes(first.to_ne_bytes())
}

/// Locks some logs with `LOCK` or `TRY_LOCK`, and returns the namespaces whose lock it acquired.
/// These are the first locks that a transaction takes.
///
/// Every transaction that appends to a log calls this function. So the function also fails if
/// PostgreSQL's settings don't make commits durable, or if the recovery from a restore or from lost
/// commits is unfinished.
pub(super) async fn acquire_locks(
    tx: &Transaction,
    statement: &Statement,
    namespaces: &[&str],
) -> Result<BTreeSet<Namespace>, StoreError> {
    let rows = tx.read_step(pin!(tx.query(statement, &[&namespaces]))).await?;

    let mut locked = BTreeSet::new();
    for row in &rows {
        let columns = Columns::of(row);
        let namespace = columns.parse("namespace", Namespace::parse)?;
        check_durability(columns.get("fsync")?, columns.get("synchronous_commit")?)?;
        if columns.get("has_unfinished_history")? && !tx.writes_new_history {
            return Err(StoreError::NeedsNewHistory);
        }
        locked.insert(namespace);
    }
    Ok(locked)
}

/// Takes the lock of one log, and waits for it.
///
/// # Errors
///
/// [`StoreError::NoLog`] if nothing was ever written in the namespace.
async fn lock(tx: &Transaction, namespace: &Namespace) -> Result<(), StoreError> {
    lock_all_or_fail(tx, &[namespace.as_str()]).await
}

/// Like [`lock`] for several logs. It sorts them, so that two such calls cannot deadlock.
async fn lock_all_or_fail(tx: &Transaction, namespaces: &[&str]) -> Result<(), StoreError> {
    let mut sorted = namespaces.to_vec();
    sorted.sort_unstable();
    let statement = tx.prepare_cached(LOCK).await?;
    let locked = acquire_locks(tx, &statement, &sorted).await?;
    if locked.len() < sorted.len() { Err(StoreError::NoLog) } else { Ok(()) }
}

/// The result of [`heads_and_time`].
pub(super) struct HeadsAndTime {
    /// The last revision of each log.
    pub(super) heads: BTreeMap<Namespace, i64>,
    pub(super) now: Timestamp,
    /// Whether one of the namespaces has a stop that is active, or that was resumed but may still
    /// have older approvals to cancel.
    pub(super) has_stops: bool,
    /// It is read only together with a log. Without one, the transaction can append nothing.
    pub(super) history: History,
}

/// Reads each log's last revision and the time. Logs that do not exist are omitted.
///
/// Every transaction that appends calls this function, so it has two more jobs. It fails if the
/// database has lost an event that this server saw committed (see [`confirmed`]). And it stores
/// each log's last event in `tx.progress`, which `NewEvents::new` and the commit need.
pub(super) async fn heads_and_time(
    tx: &Transaction,
    namespaces: &[&str],
) -> Result<HeadsAndTime, StoreError> {
    let mut heads = BTreeMap::new();
    let mut now = Timestamp::MIN;
    let mut has_stops = false;
    let mut history = History::default();
    let mut last_events = BTreeMap::new();

    let after_restore = tx.losses.last_restore();
    let expected = tx.losses.confirmed.lock().expected(namespaces);
    let (logs, revisions, tags) = expected.parameters();
    for row in &tx.rows(HEADS_AND_TIME, &[&logs, &revisions, &tags, &namespaces]).await? {
        let columns = Columns::of(row);
        if let Some(event) = expected.missing(&columns)? {
            // Don't verify the loss while this transaction holds locks: the next poll of the stops
            // does that. Discard the pool's connections, which may lead to the wrong primary.
            tx.losses.record_missing(event);
            tx.generation.retire();
            return Err(loss::missing_event_error());
        }

        let namespace = columns.parse("namespace", Namespace::parse)?;
        let log = from_columns(Columns::of(row))?;
        let last_event = ConfirmedEvent {
            namespace: namespace.clone(),
            epoch: log.epoch,
            position: log.end(),
            after_restore,
        };
        last_events.insert(namespace.clone(), last_event);
        heads.insert(namespace, log.head);
        now = columns.get("now")?;
        has_stops |= columns.get::<bool>("has_stops")?;
        history = History::from_columns(&columns, tx.is_failover_synchronous)?;
    }

    // No expected event was missing, so all of them count as found.
    *tx.progress.lock() = LogProgress { found: expected, heads: last_events, appended: Vec::new() };
    Ok(HeadsAndTime { heads, now, has_stops, history })
}

/// Locks some logs, and reads their last revisions and the time, in one round trip. Unless it gets
/// every lock, it fails with [`StoreError::NoLog`] or [`StoreError::Busy`].
pub(super) async fn lock_and_read_heads(
    tx: &Transaction,
    namespaces: &[&str],
    lock_mode: LockMode,
) -> Result<HeadsAndTime, StoreError> {
    let mut sorted = namespaces.to_vec();
    sorted.sort_unstable();
    let lock_logs = match lock_mode {
        LockMode::Wait => LOCK,
        LockMode::SkipLocked => TRY_LOCK,
    };
    let lock_logs = tx.with_timeout(tx.prepare_cached(lock_logs)).await?;
    // Not `try_join!`: a lock timeout fails both statements, and only the first error says why.
    let (locked, read) = tokio::join!(
        biased;
        acquire_locks(tx, &lock_logs, &sorted),
        heads_and_time(tx, &sorted),
    );
    let has_all_locks = locked?.len() == sorted.len();
    let read = read?;
    if has_all_locks {
        Ok(read)
    } else if lock_mode == LockMode::SkipLocked && read.heads.len() == sorted.len() {
        Err(StoreError::Busy("the log is locked".to_owned()))
    } else {
        Err(StoreError::NoLog)
    }
}

/// A namespace's log, as this connection sees it.
pub(super) async fn read(on: &Lease, namespace: &Namespace) -> Result<Log, StoreError> {
    Ok(read_all(on, &[namespace.as_str()]).await?.pop().unwrap_or(Log::NONE))
}

async fn read_all(on: &Lease, namespaces: &[&str]) -> Result<Vec<Log>, StoreError> {
    decode_logs(&on.rows(LOGS, &[&namespaces]).await?, namespaces.len())
}

/// Decodes the rows of `LOGS` for this many namespaces.
fn decode_logs(rows: &[Row], count: usize) -> Result<Vec<Log>, StoreError> {
    let mut logs = vec![Log::NONE; count];
    for row in rows {
        let columns = Columns::of(row);
        let index = ordinal_to_index(columns.get("ordinal")?, count)?;
        logs[index] = from_columns(columns)?;
    }
    Ok(logs)
}

const NAMESPACES: &str = "\
SELECT /* namespaces() */ l.namespace FROM approval_authority.logs AS l ORDER BY l.namespace";

const OPEN: &str = "\
SELECT /* open_approvals_after() */ o.namespace, o.approval_id
FROM approval_authority.open_approvals AS o
WHERE o.namespace = ANY ($1::text[]) AND (o.namespace, o.approval_id) > ($2, $3)
ORDER BY o.namespace, o.approval_id LIMIT 500";

/// Invalidates all existing cursors of some logs.
const NEW_EPOCH: &str = "\
UPDATE /* begin_epochs() */ approval_authority.logs SET epoch = gen_random_uuid()
WHERE namespace = ANY ($1::text[])";

impl Store {
    /// All namespaces that have a log.
    pub async fn namespaces(&self) -> Result<Vec<Namespace>, StoreError> {
        let lease = self.reading_connection().await?;
        let rows = lease.rows(NAMESPACES, &[]).await?;
        rows.iter().map(|row| Columns::of(row).parse("namespace", Namespace::parse)).collect()
    }

    /// Gives some logs new epochs.
    pub async fn begin_epochs(&self, namespaces: &[Namespace]) -> Result<(), StoreError> {
        let tx = self.begin().await?;
        let names = column(namespaces, Namespace::as_str);
        tx.with_timeout(lock_all_or_fail(&tx, &names)).await?;
        // Not cached, because only `migrate --new-history` runs it.
        tx.with_timeout(tx.execute(NEW_EPOCH, &[&names])).await?;
        tx.commit().await
    }

    /// Up to 500 open approvals of some namespaces, in the order of their keys.
    pub async fn open_approvals_after(
        &self,
        namespaces: &[Namespace],
        after: Option<&ApprovalKey>,
    ) -> Result<Vec<ApprovalKey>, StoreError> {
        let names = column(namespaces, Namespace::as_str);
        let (namespace, id) = after.map_or(("", Uuid::nil()), |(name, id)| (name.as_str(), *id));
        let rows = self.reading_connection().await?.rows(OPEN, &[&names, &namespace, &id]).await?;
        rows.iter().map(crate::approvals::key).collect()
    }

    /// A namespace's log; [`Log::NONE`] if nothing was ever written there.
    pub async fn log(&self, namespace: &Namespace) -> Result<Log, StoreError> {
        read(&self.reading_connection().await?, namespace).await
    }

    /// Like `log`, but waits until the synchronous standby has everything that was read, so that a
    /// failover cannot lose it. Use it before you tell anybody the log's last revision.
    pub async fn confirmed_log(&self, namespace: &Namespace) -> Result<Log, StoreError> {
        let lease = self.reading_connection().await?;
        let names: &[&str] = &[namespace.as_str()];
        let rows = lease.confirmed_rows(LOGS, &[&names]).await?;
        Ok(decode_logs(&rows, 1)?.pop().unwrap_or(Log::NONE))
    }

    /// Creates the logs of some namespaces, except those that exist.
    pub async fn create_logs(&self, namespaces: &BTreeSet<Namespace>) -> Result<(), StoreError> {
        let tx = self.begin().await?;
        let names: Vec<&str> = namespaces.iter().map(Namespace::as_str).collect();
        let epochs: Vec<Uuid> = namespaces.iter().map(|_| Uuid::new_v4()).collect();
        tx.execute_cached(CREATE_LOGS, &[&names, &epochs]).await?;
        tx.execute_cached(CREATE_LOG_LOCKS, &[&names]).await?;
        tx.commit().await
    }

    /// The logs of some namespaces, in the same order.
    pub async fn logs(&self, namespaces: &[Namespace]) -> Result<Vec<Log>, StoreError> {
        read_all(&self.reading_connection().await?, &column(namespaces, Namespace::as_str)).await
    }
}

fn from_columns(columns: Columns<'_>) -> Result<Log, StoreError> {
    let epoch = columns.get("epoch")?;
    let floor = columns.get("floor_revision")?;
    let floor_tag = columns.get("floor_tag")?;
    let floor_time = columns.get("floor_time")?;
    let head: Option<i64> = columns.get("revision")?;
    let head_batch: Option<Uuid> = columns.get("batch_id")?;
    Ok(Log {
        epoch,
        floor,
        floor_tag,
        floor_time,
        head: head.unwrap_or(floor),
        head_tag: head_batch.map_or(floor_tag, tag),
        erasures: columns.get("erasures")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: an event was appended between two reads, and the cursor seemed to be from
    /// another history.
    #[test]
    fn begins_at_ignores_later_appends() {
        let at = |revision, tag| Position { revision, tag };

        for head in [4, 5, 900] {
            let log = Log {
                epoch: Uuid::nil(),
                floor: 4,
                floor_tag: 44,
                floor_time: None,
                head,
                head_tag: 1,
                erasures: 0,
            };
            assert_eq!(log.begins_at(at(4, 44)), Ok(()));
            assert_eq!(log.begins_at(at(3, 33)), Err(Error::CursorExpired));
            assert_eq!(log.begins_at(at(0, 0)), Err(Error::CursorExpired));
            assert_eq!(log.begins_at(at(4, 45)), Err(Error::HistoryChanged));
            assert_eq!(log.begins_at(at(5, 1)), Err(Error::HistoryChanged));
        }

        let whole = Log {
            epoch: Uuid::nil(),
            floor: 0,
            floor_tag: 0,
            floor_time: None,
            head: 3,
            head_tag: 1,
            erasures: 0,
        };
        assert_eq!(whole.begins_at(at(0, 0)), Ok(()));
    }
}
