//! Transactions. Only this module commits.

use std::{
    mem,
    ops::Deref,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use tokio_postgres::{Row, SimpleQueryMessage, types::ToSql};

use super::write::{self, Write};
use crate::{
    Lease, Store, StoreError,
    log::{confirmed::LogProgress, loss::LossDetector},
};

/// How long to wait for COMMIT, and the statements that are sent with it, before the outcome counts
/// as unknown. PostgreSQL does not apply its `statement_timeout` while it waits for a standby.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(9);

/// Settings for this transaction only, so that they also work behind a pooler.
/// `client_min_messages` ensures that we get PostgreSQL's warning when a COMMIT returns before the
/// standby has confirmed it.
///
/// If this service hangs inside a transaction, PostgreSQL terminates the session, so that its locks
/// don't hold up other transactions, such as an emergency stop. Time spent in a statement or a
/// COMMIT does not count as idle, however slow the disk is.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; \
    SET LOCAL client_min_messages = warning; \
    SET LOCAL row_security = off; \
    SET LOCAL statement_timeout = '5s'; \
    SET LOCAL lock_timeout = '3s'; \
    SET LOCAL idle_in_transaction_session_timeout = '2s'";

/// Writes to the WAL, so that COMMIT waits for the synchronous standby. Without one there is
/// nothing to wait for.
const CONFIRM: &str = "\
SELECT /* confirm() */
    CASE WHEN current_setting('synchronous_standby_names') <> ''
        THEN pg_logical_emit_message(true, 'approval_authority', ''::text) END,
    current_setting('transaction_read_only') AS read_only";

/// Begins a transaction for reads that have to see one snapshot.
const BEGIN_SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; \
    SET LOCAL row_security = off; \
    SET LOCAL statement_timeout = '5s'; \
    SET LOCAL idle_in_transaction_session_timeout = '15s'";

/// A transaction. Dropped without [`commit`](Self::commit), it closes its connection and changes
/// nothing.
pub(crate) struct Transaction {
    lease: Lease,
    /// Whether it may write while `migrate --new-history` keeps servers from writing.
    pub(crate) writes_new_history: bool,
    /// Whether new events are hashed as leaves of the signed log.
    pub(crate) writes_leaves: bool,
    /// Whether a new timeline continues the same history.
    pub(crate) is_failover_synchronous: bool,
    /// Detects commits that a failover has lost.
    pub(crate) losses: Arc<LossDetector>,
    /// The events that this transaction has seen and appended. The commit passes them to `losses`.
    pub(crate) progress: Mutex<LogProgress>,
}

impl Store {
    /// Begins a transaction that writes.
    pub(crate) async fn begin(&self) -> Result<Transaction, StoreError> {
        self.begin_on(self.writing_connection().await?, BEGIN).await
    }

    async fn writing_connection(&self) -> Result<Lease, StoreError> {
        if !self.writes_new_history {
            self.check_nothing_is_lost()?;
        }
        self.last_row_security_check()?;

        let lease = self.connection().await?;
        lease.check_standby().await?;
        Ok(lease)
    }

    /// Begins a write transaction on a connection from the readers' share of the pool. It is for
    /// sessions and passkeys, so that a flood of such writes cannot delay a decision.
    pub(crate) async fn begin_as_reader(&self) -> Result<Transaction, StoreError> {
        let lease = self.reading_connection().await?;
        lease.check_standby().await?;
        self.begin_on(lease, BEGIN).await
    }

    /// Begins a transaction whose reads all see one snapshot.
    pub(crate) async fn begin_snapshot(&self) -> Result<Transaction, StoreError> {
        self.begin_on(self.reading_connection().await?, BEGIN_SNAPSHOT).await
    }

    /// A snapshot that has not begun: its first reads go to
    /// [`begin_snapshot_with`](Transaction::begin_snapshot_with).
    pub(crate) async fn new_snapshot(&self) -> Result<Transaction, StoreError> {
        Ok(self.unopened(self.reading_connection().await?))
    }

    async fn begin_on(&self, lease: Lease, statement: &str) -> Result<Transaction, StoreError> {
        let tx = self.unopened(lease);
        tx.with_timeout(tx.batch_execute(statement)).await?;
        Ok(tx)
    }

    /// A transaction that has not begun: its first statements are sent together with
    /// [`send_begin`](Transaction::send_begin).
    pub(crate) async fn new_transaction(&self) -> Result<Transaction, StoreError> {
        Ok(self.unopened(self.writing_connection().await?))
    }

    fn unopened(&self, lease: Lease) -> Transaction {
        // Until COMMIT or ROLLBACK succeeds, dropping the lease must close the connection.
        lease.mark_broken();
        let Self { writes_new_history, writes_leaves, is_failover_synchronous, .. } = *self;
        Transaction {
            lease,
            writes_new_history,
            writes_leaves,
            is_failover_synchronous,
            losses: self.losses.clone(),
            progress: Mutex::default(),
        }
    }
}

/// Commits a migration, which has its own connection and no timeout. It needs no check for
/// warnings, because no answer of the gate depends on this commit: if a failover loses the
/// migration, servers refuse to start until it is applied again.
pub(crate) async fn commit_migration(client: &tokio_postgres::Client) -> Result<(), StoreError> {
    Ok(client.batch_execute("COMMIT").await?)
}

impl Lease {
    /// Returns once everything that this connection has read is durable, on the synchronous standby
    /// too. No transaction may be open.
    ///
    /// A plain read also sees changes that the next failover removes: after a COMMIT whose wait for
    /// the standby was cancelled, and on a primary that was replaced while it was frozen. The
    /// standby confirms a COMMIT only together with all that was committed before.
    pub(crate) async fn confirm(self) -> Result<(), StoreError> {
        self.check_standby().await?;
        self.send_confirmation(BEGIN).await
    }

    /// Runs a last read and then waits for the standby like [`confirm`](Self::confirm), in one
    /// round trip.
    pub(crate) async fn confirmed_rows(
        self,
        statement: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, StoreError> {
        self.check_standby().await?;
        // Prepared first, or the confirmation would overtake the read.
        let statement = self.with_timeout(self.prepare_cached(statement)).await?;
        let read = self.with_timeout(self.query(&statement, parameters));
        let (rows, ()) = tokio::try_join!(biased; read, self.send_confirmation(BEGIN))?;
        Ok(rows)
    }

    /// Commits a write to the WAL, and so waits for the standby. `begin` is empty if a transaction
    /// is already open.
    async fn send_confirmation(&self, begin: &str) -> Result<(), StoreError> {
        // Until the COMMIT succeeds, dropping the lease must close the connection.
        self.mark_broken();
        // One message, and so one round trip.
        let statements = format!("{begin}; {CONFIRM}; COMMIT");
        let warnings = self.warnings();
        let answer = tokio::time::timeout(COMMIT_TIMEOUT, self.simple_query(&statements)).await;
        let messages = answer.map_err(|_| self.mark_timed_out())??;
        if self.warnings() != warnings {
            let why = "the standby has not confirmed the data that was read";
            return Err(StoreError::unavailable(why));
        }
        self.mark_healthy();
        let read_only = messages.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.get("read_only"),
            _ => None,
        });
        self.check_writable(read_only.unwrap_or_default())
    }
}

impl Transaction {
    /// Sends BEGIN, as the first statement of a pipeline. `statement_timeout` replaces the usual
    /// one until a statement sets it back.
    pub(crate) async fn send_begin(
        &self,
        statement_timeout: Option<Duration>,
    ) -> Result<(), StoreError> {
        let statements = match statement_timeout {
            Some(timeout) => {
                &format!("{BEGIN}; SET LOCAL statement_timeout = {}", timeout.as_millis())
            }
            None => BEGIN,
        };
        Ok(self.batch_execute(statements).await?)
    }

    /// Sends a snapshot's BEGIN together with the first statements of `reads`. The reads may take
    /// further round trips, and may [end the snapshot](Self::end_snapshot_with).
    pub(crate) async fn begin_snapshot_with<T>(
        &self,
        reads: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let begin = self.with_timeout(self.batch_execute(BEGIN_SNAPSHOT));
        // Not `try_join!`, because only the first failure says why the others failed.
        let (begun, read) = tokio::join!(biased; begin, reads);
        begun.and(read)
    }

    /// Sends the last reads of a snapshot together with its ROLLBACK. Afterwards, dropping the
    /// transaction returns the connection to the pool.
    ///
    /// `reads` must send everything when it is first polled. That is possible only for prepared
    /// statements, so `statements` must list all that it can send.
    ///
    /// # Errors
    ///
    /// [`StoreError::Internal`] if the ROLLBACK has overtaken a read, which then saw another
    /// snapshot.
    pub(crate) async fn end_snapshot_with<T>(
        &self,
        statements: &[&str],
        reads: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        for statement in statements {
            self.with_timeout(self.prepare_cached(statement)).await?;
        }

        let rollback = async {
            let sent_before = self.sent_reads.load(Ordering::Relaxed);
            self.read_step(pin!(self.batch_execute("ROLLBACK"))).await.map(|()| sent_before)
        };
        let (read, sent_before) = tokio::join!(biased; reads, rollback);
        let read = read?;
        if sent_before? != self.sent_reads.load(Ordering::Relaxed) {
            return Err(StoreError::Internal("a read followed the end of its snapshot".to_owned()));
        }

        self.mark_healthy();
        Ok(read)
    }

    /// Commits. When this returns, the change is durable, also on the synchronous standby.
    ///
    /// # Errors
    ///
    /// [`StoreError::Unknown`] if PostgreSQL did not acknowledge the COMMIT: the connection died,
    /// it timed out, or the response had a warning, as when the wait for the standby is cancelled.
    /// Never call this after a failed statement: PostgreSQL answers such a COMMIT with ROLLBACK and
    /// no error.
    pub(crate) async fn commit(self) -> Result<(), StoreError> {
        self.commit_with(&[]).await
    }

    /// Sends the last statements together with COMMIT, which saves a round trip.
    ///
    /// If PostgreSQL refuses one of them, that error is returned and nothing was changed, because
    /// PostgreSQL then answers COMMIT with ROLLBACK. All other failures are those of
    /// [`commit`](Self::commit).
    pub(crate) async fn commit_with(&self, writes: &[Write<'_>]) -> Result<(), StoreError> {
        let warnings_before = self.lease.warnings();
        let write_responses = write::send_all(&self.lease, writes).await?;
        let commit =
            async { tokio::join!(biased; self.lease.batch_execute("COMMIT"), write_responses) };
        match tokio::time::timeout(COMMIT_TIMEOUT, commit).await {
            // An error with an SQLSTATE came from PostgreSQL, so the transaction was rolled back.
            Ok((_, Err(refused))) if refused.code().is_some() => {
                Err(self.mark_failed(refused.into()))
            }
            Ok((Ok(()), Ok(()))) if self.lease.warnings() == warnings_before => {
                self.lease.mark_healthy();
                let progress = mem::take(&mut *self.progress.lock());
                self.losses.confirmed.lock().record_commit(progress);
                Ok(())
            }
            Ok((Ok(()), Ok(()))) => {
                tracing::warn!("COMMIT returned a warning: its outcome is unknown");
                Err(StoreError::Unknown)
            }
            Ok((Err(error), _) | (_, Err(error))) => {
                tracing::warn!(%error, "COMMIT failed: its outcome is unknown");
                Err(StoreError::Unknown)
            }
            Err(_) => {
                self.lease.mark_timed_out();
                tracing::warn!("COMMIT got no response: its outcome is unknown");
                Err(StoreError::Unknown)
            }
        }
    }

    /// Ends a transaction that has only read, and [confirms](Lease::confirm) its reads. Behind a
    /// pooler, a separate confirmation could come from another database.
    pub(crate) async fn confirm(self) -> Result<(), StoreError> {
        self.lease.send_confirmation("").await
    }

    /// Ends a snapshot, and [confirms](Lease::confirm) its reads in the same round trip.
    pub(crate) async fn end_and_confirm(self) -> Result<(), StoreError> {
        // The check of the standby can fail, and an open transaction would then cost a connection.
        if self.closed_sessions.unchecked().is_some() {
            return self.end().await?.confirm().await;
        }
        self.lease.send_confirmation(&format!("ROLLBACK; {BEGIN}")).await
    }

    pub(crate) async fn rollback(self) -> Result<(), StoreError> {
        self.end().await.map(drop)
    }

    /// Sends a last statement together with ROLLBACK, so that its locks are released at once.
    pub(crate) async fn rollback_with(
        self,
        statement: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<(), StoreError> {
        let statement = self.with_timeout(self.prepare_cached(statement)).await?;
        let both = async {
            let last = self.execute(&statement, parameters);
            let (executed, ended) = tokio::join!(biased; last, self.batch_execute("ROLLBACK"));
            ended.map(|()| executed)
        };
        let executed = self.with_timeout(both).await?;
        self.lease.mark_healthy();
        Ok(executed.map(drop)?)
    }

    /// The connection of a snapshot that [has ended](Self::end_snapshot_with).
    pub(crate) fn into_lease(self) -> Lease {
        self.lease
    }

    /// Rolls back, and returns the connection for another transaction.
    pub(crate) async fn end(self) -> Result<Lease, StoreError> {
        self.with_timeout(self.lease.batch_execute("ROLLBACK")).await?;
        self.lease.mark_healthy();
        Ok(self.lease)
    }
}

impl Deref for Transaction {
    type Target = Lease;

    fn deref(&self) -> &Lease {
        &self.lease
    }
}
