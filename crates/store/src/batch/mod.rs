//! The transaction of a batch of commands. It usually takes two round trips: one locks the logs and
//! reads, and one writes and commits.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
    time::Duration,
};

use approval_api::names::Namespace;
use approval_core::approval::{ApprovalKey, NewEntry, batch::Changes};
use futures_util::future::try_join_all;
use tokio_postgres::Statement;

use self::reads::FirstReads;
pub use self::{
    jobs::{Calls, Inputs, JobId},
    lookup::Lookup,
    reads::{BatchReads, Subjects},
};
use crate::{
    Lease, Store, StoreError, approvals,
    client::transaction::Transaction,
    log::{
        self,
        append::{Committed, NewEvents},
    },
    workspaces,
};
pub use crate::{
    lock_mode::LockMode,
    lock_wait::{LOCK_RETRY_TIMEOUT, LockWait},
};

pub(super) mod budgets;
mod counts;
mod jobs;
pub(super) mod lookup;
mod reads;
pub(super) mod related;
mod review;
pub(super) mod series;
pub(super) mod writes;

/// How long a shared batch, which can have jobs of several namespaces, waits in total for the locks
/// of its logs. Another server's batch takes a few milliseconds.
const SHARED_LOCK_WAIT: Duration = Duration::from_millis(100);

/// The transaction of a batch, which holds its locks. Dropping it closes its connection and changes
/// nothing.
///
/// Its holder can pass it to [`write_and_commit`], or end it:
///
/// ```
/// # use approval_store::{Store, StoreError, batch::{LockMode, Subjects}};
/// # async fn example(store: &Store, subjects: &Subjects<'_>) -> Result<(), StoreError> {
/// let (tx, _) = store.lock_and_read(subjects, LockMode::Wait).await?;
/// tx.rollback().await?;
/// # Ok(())
/// # }
/// ```
///
/// It cannot run SQL of its own:
///
/// ```compile_fail,E0599
/// # use approval_store::{Store, StoreError, batch::{LockMode, Subjects}};
/// # async fn example(store: &Store, subjects: &Subjects<'_>) -> Result<(), StoreError> {
/// let (tx, _) = store.lock_and_read(subjects, LockMode::Wait).await?;
/// tx.batch_execute("DELETE FROM approval_authority.stops").await?;
/// # Ok(())
/// # }
/// ```
pub struct BatchTransaction(Transaction);

impl BatchTransaction {
    /// Gives each event the next revision of its log and, if evidence is configured, a salt and a
    /// hash for the signed log. `heads` has the last revision of each log that is locked.
    ///
    /// # Errors
    ///
    /// [`StoreError::Internal`] if an event's log is not locked, or if an event cannot be sealed.
    pub fn new_events<'a>(
        &self,
        entries: &'a [(Namespace, NewEntry)],
        heads: BTreeMap<Namespace, i64>,
    ) -> Result<NewEvents<'a>, StoreError> {
        NewEvents::new(&self.0, entries, heads)
    }

    /// Adds the paths of more approvals to [`BatchReads::paths`]. It takes a round trip, unless
    /// there are no `keys`.
    pub async fn read_paths(
        &self,
        keys: &[ApprovalKey],
        reads: &mut BatchReads,
    ) -> Result<(), StoreError> {
        let placements = workspaces::placements_of_approvals(&self.0, keys).await?;
        reads.add_paths(placements);
        Ok(())
    }

    /// Commits without writing anything.
    ///
    /// # Errors
    ///
    /// [`StoreError::Unknown`] if PostgreSQL did not acknowledge the COMMIT.
    pub async fn commit(self) -> Result<(), StoreError> {
        self.0.commit().await
    }

    /// Releases the locks, and returns the connection to the pool.
    ///
    /// # Errors
    ///
    /// If the connection has failed. Nothing was changed.
    pub async fn rollback(self) -> Result<(), StoreError> {
        self.0.rollback().await
    }
}

impl Store {
    /// Begins a transaction: locks the logs in a fixed order, and then locks and reads what the
    /// commands depend on. `lock_mode` applies only to the logs. It never waits for an approval's
    /// row lock: a row that another transaction has locked is reported in [`BatchReads::blocked`].
    ///
    /// No other batch can change what was read here before the transaction ends, because it would
    /// need the log's lock. Row locks keep `erase` and retention away from the approvals that were
    /// read. The checks of limits, cooldowns and idempotency keys therefore cannot race with
    /// another batch.
    ///
    /// # Errors
    ///
    /// [`StoreError::NoLog`] if a namespace has no log yet. [`StoreError::TooLarge`] if there are
    /// several commands, and one read of their approvals exceeds 8 MiB.
    /// [`StoreError::OtherHistory`] after a failover or a restore.
    pub async fn lock_and_read(
        &self,
        subjects: &Subjects<'_>,
        lock_mode: LockMode,
    ) -> Result<(BatchTransaction, BatchReads), StoreError> {
        let (tx, locked, first) = match lock_mode {
            LockMode::Wait => self.wait_for_logs(subjects, None).await?,
            LockMode::SkipLocked => self.skip_locked_logs(subjects).await?,
        };
        finish_reads(self, tx, &locked, first, subjects).await
    }

    /// Like [`Self::lock_and_read`], but it waits up to 100 ms for the logs before it skips any.
    pub async fn lock_and_read_with_short_wait(
        &self,
        subjects: &Subjects<'_>,
    ) -> Result<(BatchTransaction, BatchReads), StoreError> {
        let (tx, locked, first) = match self.wait_for_logs(subjects, Some(SHARED_LOCK_WAIT)).await {
            Err(StoreError::Busy(_)) => self.skip_locked_logs(subjects).await?,
            begun => begun?,
        };
        finish_reads(self, tx, &locked, first, subjects).await
    }

    /// Sends BEGIN, the lock and the reads in one round trip. If the lock fails, PostgreSQL skips
    /// the reads. After a `timeout`, the error is [`StoreError::Busy`].
    async fn wait_for_logs(
        &self,
        subjects: &Subjects<'_>,
        timeout: Option<Duration>,
    ) -> Result<(Transaction, BTreeSet<Namespace>, FirstReads), StoreError> {
        let tx = self.new_batch_transaction().await?;
        let [lock] = prepare(&tx, [log::LOCK]).await?;
        let logs = subjects.logs();

        let pipeline = async {
            // If the lock times out, the later statements fail with "transaction is aborted".
            // `try_join!` could return one of those errors instead of the timeout.
            let (begun, locked, first) = tokio::join!(
                biased;
                tx.send_begin(timeout),
                log::acquire_locks(&tx, &lock, &logs),
                FirstReads::read(&tx, subjects),
            );
            begun?;
            let locked = locked.map_err(|failure| match failure {
                // Report `Unavailable`, so that the executor does not retry each command
                // separately: they all need this lock.
                StoreError::Busy(why) if timeout.is_none() => StoreError::unavailable(why),
                failure => failure,
            })?;
            Ok::<_, StoreError>((locked, first?))
        };

        let failure = match tx.pipelined(pipeline).await {
            // Success: every log exists and is locked.
            Ok((locked, first)) if locked.len() == logs.len() => return Ok((tx, locked, first)),
            Ok(_) => StoreError::NoLog,
            Err(failure @ (StoreError::Busy(_) | StoreError::TooLarge)) => failure,
            // After any other error, drop the transaction, which closes its connection.
            Err(failure) => return Err(failure),
        };

        // The connection is healthy, so roll back to return it to the pool.
        tx.rollback().await?;
        Err(failure)
    }

    /// Locks the logs that are free, and reads. This takes one more round trip, because a batch may
    /// lock approvals only in the namespaces whose logs it has locked.
    async fn skip_locked_logs(
        &self,
        subjects: &Subjects<'_>,
    ) -> Result<(Transaction, BTreeSet<Namespace>, FirstReads), StoreError> {
        let tx = self.new_batch_transaction().await?;
        let [lock] = prepare(&tx, [log::TRY_LOCK]).await?;
        let logs = subjects.logs();
        let pipeline = async {
            tokio::try_join!(biased; tx.send_begin(None), log::acquire_locks(&tx, &lock, &logs))
        };
        let ((), locked) = tx.pipelined(pipeline).await?;
        let first = FirstReads::read(&tx, &subjects.within(&locked)).await?;
        Ok((tx, locked, first))
    }

    /// A transaction that has not begun. Its connection has prepared all statements of a batch, so
    /// each is sent as soon as it is polled, and none costs a round trip under the lock.
    async fn new_batch_transaction(&self) -> Result<Transaction, StoreError> {
        let tx = self.new_transaction().await?;
        if !tx.is_prepared_for_batches.load(Ordering::Relaxed) {
            let preparations: Vec<_> = [log::LOCK, log::TRY_LOCK]
                .into_iter()
                .chain(reads::statements())
                .chain(writes::statements())
                .map(|text| tx.prepare_cached(text))
                .collect();
            tx.with_timeout(try_join_all(preparations)).await?;
            tx.is_prepared_for_batches.store(true, Ordering::Relaxed);
        }
        Ok(tx)
    }
}

async fn finish_reads(
    store: &Store,
    tx: Transaction,
    locked: &BTreeSet<Namespace>,
    first: FirstReads,
    subjects: &Subjects<'_>,
) -> Result<(BatchTransaction, BatchReads), StoreError> {
    if !first.has_all_logs(subjects) {
        tx.rollback().await?;
        return Err(StoreError::NoLog);
    }
    if let Err(failure) = store.check_history_allows_writes(first.history) {
        tx.rollback().await?;
        return Err(failure);
    }

    let reads = first.finish(&tx, subjects, locked).await?;
    Ok((BatchTransaction(tx), reads))
}

/// Writes the changes of a batch and commits, even if there are none.
///
/// `events` must be built from the entries of `changes`. `rescheduled` lists the approvals whose
/// deadlines the batch has checked. Each of them gets a new `wake_time`.
///
/// # Errors
///
/// [`StoreError::Unknown`] if PostgreSQL did not acknowledge the COMMIT.
pub async fn write_and_commit(
    tx: BatchTransaction,
    events: &NewEvents<'_>,
    changes: &Changes,
    rescheduled: &[ApprovalKey],
) -> Result<Committed, StoreError> {
    let BatchTransaction(tx) = tx;
    let rows = approvals::rows_after(events.entries)?;
    let writes = writes::prepare_writes(&tx, events, &rows, changes, rescheduled).await?;
    tx.commit_with(&writes).await?;
    Ok(Committed { batch_id: events.batch_id })
}

async fn prepare<const N: usize>(
    lease: &Lease,
    statements: [&str; N],
) -> Result<[Statement; N], StoreError> {
    let mut prepared = Vec::with_capacity(N);
    for statement in statements {
        prepared.push(lease.with_timeout(lease.prepare_cached(statement)).await?);
    }
    prepared.try_into().map_err(|_| StoreError::Internal("a statement was not prepared".to_owned()))
}
