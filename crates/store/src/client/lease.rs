//! A connection that is borrowed from the pool, and the timeouts of its statements.

use std::{
    ops::Deref,
    pin::{Pin, pin},
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    time::Duration,
};

use approval_limits::Permit;
use deadpool::managed::Object;
use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use tokio_postgres::{Row, types::ToSql};

use super::{
    connection::{Connection, Connector, STATEMENT_TIMEOUT, timeout_error},
    read_limit::ReadLimit,
};
use crate::StoreError;

/// The client-side timeout for pipelined statements. The server's own timeouts add up: 3 s for a
/// lock, and 5 s for a statement.
const PIPELINE_TIMEOUT: Duration = Duration::from_secs(9);

/// A connection borrowed from the pool. It returns to the pool, unless a statement failed, timed
/// out or left a transaction open. Then it is closed, which rolls back.
pub(crate) struct Lease {
    connection: Option<Object<Connector>>,
    is_broken: AtomicBool,
    /// How many reads were sent. It shows whether the end of a snapshot has overtaken one.
    pub(super) sent_reads: AtomicUsize,
    /// When a step of a read last began or ended. See [`Self::read_step`].
    last_progress: Mutex<Instant>,
    _permit: Option<Permit>,
}

impl Lease {
    pub(crate) fn new(connection: Object<Connector>, permit: Option<Permit>) -> Self {
        Self {
            connection: Some(connection),
            is_broken: AtomicBool::new(false),
            sent_reads: AtomicUsize::new(0),
            last_progress: Mutex::new(Instant::now()),
            _permit: permit,
        }
    }

    /// The connection will be closed, not returned to the pool, if the lease ends now.
    pub(crate) fn mark_broken(&self) {
        self.is_broken.store(true, Ordering::Release);
    }

    pub(crate) fn mark_healthy(&self) {
        self.is_broken.store(false, Ordering::Release);
    }

    /// The rows of a statement, which is planned once for each connection.
    pub(crate) fn rows<'a>(
        &'a self,
        statement: &'a str,
        parameters: &'a [&(dyn ToSql + Sync)],
    ) -> BoxFuture<'a, Result<Vec<Row>, StoreError>> {
        self.rows_within(ReadLimit::NONE, statement, parameters)
    }

    /// Like [`Self::rows`], but fails unless the statement returns exactly one row.
    pub(crate) fn row<'a>(
        &'a self,
        statement: &'a str,
        parameters: &'a [&(dyn ToSql + Sync)],
    ) -> BoxFuture<'a, Result<Row, StoreError>> {
        Box::pin(async move {
            let statement = self.read_step(pin!(self.prepare_cached(statement))).await?;
            self.sent_reads.fetch_add(1, Ordering::Relaxed);
            self.read_step(pin!(self.query_one(&statement, parameters))).await
        })
    }

    /// Like [`Self::rows`], but returns the number of rows that the statement has changed.
    pub(crate) fn execute_cached<'a>(
        &'a self,
        statement: &'a str,
        parameters: &'a [&(dyn ToSql + Sync)],
    ) -> BoxFuture<'a, Result<u64, StoreError>> {
        Box::pin(async move {
            let statement = self.with_timeout(self.prepare_cached(statement)).await?;
            self.with_timeout(self.execute(&statement, parameters)).await
        })
    }

    /// Waits for one statement on this connection, no longer than `STATEMENT_TIMEOUT`.
    pub(crate) fn with_timeout<T, E: Into<StoreError>>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> impl Future<Output = Result<T, StoreError>> {
        self.run_with_timeout(STATEMENT_TIMEOUT, work)
    }

    /// Waits for a read to be prepared or executed, until the connection has been silent for
    /// `STATEMENT_TIMEOUT`. So a pipelined read is not charged for the statements before it.
    pub(crate) async fn read_step<T, E: Into<StoreError>>(
        &self,
        mut step: Pin<&mut impl Future<Output = Result<T, E>>>,
    ) -> Result<T, StoreError> {
        *self.last_progress.lock() = Instant::now();
        loop {
            let progress = *self.last_progress.lock();
            if let Ok(result) = timeout_at(progress + STATEMENT_TIMEOUT, step.as_mut()).await {
                *self.last_progress.lock() = Instant::now();
                return result.map_err(|error| self.mark_failed(error.into()));
            }
            if *self.last_progress.lock() == progress {
                return Err(self.mark_timed_out());
            }
        }
    }

    /// Waits for pipelined statements, no longer than `PIPELINE_TIMEOUT`.
    pub(crate) fn pipelined<T, E: Into<StoreError>>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> impl Future<Output = Result<T, StoreError>> {
        self.run_with_timeout(PIPELINE_TIMEOUT, work)
    }

    /// This is not an `async fn`: its future would hold `work` twice.
    fn run_with_timeout<T, E: Into<StoreError>>(
        &self,
        timeout: Duration,
        work: impl Future<Output = Result<T, E>>,
    ) -> impl Future<Output = Result<T, StoreError>> {
        tokio::time::timeout(timeout, work).map(|done| match done {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(error)) => Err(self.mark_failed(error.into())),
            Err(_) => Err(self.mark_timed_out()),
        })
    }

    pub(super) fn mark_failed(&self, failure: StoreError) -> StoreError {
        self.mark_broken();
        if failure.is_read_only() {
            self.generation.retire();
        }
        failure
    }

    /// The server has not answered in time.
    pub(super) fn mark_timed_out(&self) -> StoreError {
        self.mark_broken();
        self.generation.retire();
        timeout_error()
    }
}

impl Deref for Lease {
    type Target = Connection;

    #[allow(clippy::expect_used)]
    fn deref(&self) -> &Connection {
        self.connection.as_ref().expect("taken in drop alone")
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if self.is_broken.load(Ordering::Acquire) {
            self.closed_sessions.add();
            drop(self.connection.take().map(Object::take));
        }
    }
}
