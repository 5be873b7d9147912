//! An approval can be used only in the history in which it was given. A promoted standby or a
//! restored dump may lack the commit that used an approval, even if no server
//! [knows of a loss](super::loss).
//!
//! The table `history` identifies the history of the open approvals. Every batch compares it with
//! the database's own, in the statement that reads the logs' heads. So the check costs no round
//! trip, and no pooler can hide a failover from it. While the two differ, a batch may only cancel.
//!
//! A failover loses seconds, so the servers cancel and continue. A dump loses hours, with stops and
//! erasures, so they refuse everything until the owner says whether it was a restore or a move.

use approval_core::approval::ApprovalKey;
use approval_runtime::telemetry::metrics::METRICS;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_postgres::types::ToSql;

use crate::{
    Store, StoreError,
    client::rows::{Columns, column},
};

/// A table `h` with one row, for [`history_columns!`]. A missing row counts as a restore. Migration
/// V5 explains `writer`.
macro_rules! compared_history {
    () => {
        "(
    SELECT r.events_oid IS DISTINCT FROM c.events_oid
            OR r.system_identifier IS DISTINCT FROM c.system_identifier
                AND r.writer IS DISTINCT FROM r.xmin AS is_restored,
        r.system_identifier IS DISTINCT FROM c.system_identifier AS is_other_cluster,
        r.timeline IS DISTINCT FROM c.timeline AS is_other_timeline,
        c.system_identifier IS NULL AS hides_cluster, c.timeline IS NULL AS hides_timeline,
        r.replay_cutoff, r.change_time
    FROM approval_authority.current_history() AS c
    LEFT JOIN approval_authority.history AS r ON r.id
    OFFSET 0
) AS h"
    };
}
pub(crate) use compared_history;

/// The columns of [`History`].
macro_rules! history_columns {
    () => {
        "h.is_restored, h.is_other_cluster, h.is_other_timeline, h.hides_cluster, h.hides_timeline,
    h.replay_cutoff, h.change_time"
    };
}
pub(crate) use history_columns;

const COMPARE: &str = concat!(
    "SELECT /* compare_history() */ current_setting('transaction_read_only') AS read_only, ",
    history_columns!(),
    " FROM ",
    compared_history!()
);

/// A server adopts no dump, even one that has replaced the database during its cancellations.
const ADOPT_HISTORY: &str = concat!(
    "\
SELECT /* adopt_history() */
    CASE WHEN $3 OR NOT h.is_restored THEN approval_authority.adopt_history($1, $2) ELSE false END
        AS is_adopted
FROM ",
    compared_history!()
);

const ADOPT_TIMELINE: &str = "\
SELECT /* adopt_timeline() */ approval_authority.adopt_timeline() AS is_adopted";

/// How the database's history differs from the one in which the open approvals were requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryChange {
    /// A standby was promoted, and the operator has promised that it was synchronous. Nothing is
    /// lost, so the open approvals stay valid.
    SynchronousFailover,
    /// A standby was promoted, a physical backup was recovered, or `pg_upgrade` has made a new
    /// cluster. Commits may be lost.
    Failover,
    /// A dump or logical replication has loaded the data. Only the schema's owner knows whether
    /// commits are lost.
    Restore,
}

/// The changes of history that a database does not reveal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Undetectable {
    /// It hides its timeline, and nobody has promised that failovers are synchronous.
    pub failover: bool,
    /// It hides its system identifier. A dump is then recognised only by the OID of a table, which
    /// can repeat in another cluster.
    pub other_cluster: bool,
}

/// The comparison of the recorded history with the database's own.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct History {
    change: Option<HistoryChange>,
    undetectable: Undetectable,
    /// Calls that were allowed until this time belong to an earlier history.
    pub(crate) replay_cutoff: Option<Timestamp>,
    change_time: Option<Timestamp>,
}

impl History {
    pub(crate) fn from_columns(
        columns: &Columns<'_>,
        is_failover_synchronous: bool,
    ) -> Result<Self, StoreError> {
        let change = if columns.get("is_restored")? {
            Some(HistoryChange::Restore)
        } else if columns.get("is_other_cluster")? {
            Some(HistoryChange::Failover)
        } else if !columns.get::<bool>("is_other_timeline")? {
            None
        } else if is_failover_synchronous {
            Some(HistoryChange::SynchronousFailover)
        } else {
            Some(HistoryChange::Failover)
        };

        Ok(Self {
            change,
            undetectable: Undetectable {
                failover: columns.get("hides_timeline")? && !is_failover_synchronous,
                other_cluster: columns.get("hides_cluster")?,
            },
            replay_cutoff: columns.get("replay_cutoff")?,
            change_time: columns.get("change_time")?,
        })
    }

    fn is_restored(&self) -> bool {
        self.change == Some(HistoryChange::Restore)
    }

    /// Whether the open approvals are from an earlier history, and so must be cancelled.
    pub(crate) fn is_changed(&self) -> bool {
        match self.change {
            None | Some(HistoryChange::SynchronousFailover) => false,
            Some(HistoryChange::Failover | HistoryChange::Restore) => true,
        }
    }
}

/// The history as this server's last poll found it.
#[derive(Default)]
pub(crate) struct PolledHistory {
    last: Mutex<History>,
    changed: Notify,
}

impl PolledHistory {
    pub(crate) fn record(&self, history: History) {
        *self.last.lock() = history;
        METRICS.history_change_time.set(history.change_time.map_or(0, Timestamp::as_second));
        if history.change.is_some() && !history.is_restored() {
            self.changed.notify_one();
        }
    }

    pub(crate) fn is_restored(&self) -> bool {
        self.last.lock().is_restored()
    }
}

impl Store {
    /// A handle for which a new timeline continues the same history. This is safe only if no
    /// standby is ever promoted unless it is synchronous.
    pub fn with_synchronous_failover(self) -> Self {
        Self { is_failover_synchronous: true, ..self }
    }

    /// A handle whose batches run only while the history is changed. So it cannot cancel a request
    /// that was made after another server adopted the new history.
    pub fn for_changed_history(&self) -> Self {
        Self { expects_changed_history: true, ..self.for_background() }
    }

    /// Whether this is a handle from [`Self::for_changed_history`].
    pub fn expects_changed_history(&self) -> bool {
        self.expects_changed_history
    }

    /// Fails with [`StoreError::Restored`] or [`StoreError::OtherHistory`] unless this handle may
    /// change approvals in `history`.
    pub(crate) fn check_history_allows_writes(&self, history: History) -> Result<(), StoreError> {
        if self.writes_new_history {
            Ok(())
        } else if history.is_restored() {
            Err(StoreError::Restored)
        } else if history.is_changed() == self.expects_changed_history {
            Ok(())
        } else {
            Err(StoreError::OtherHistory)
        }
    }

    /// Returns once a poll has found a failover. Each poll finds it again until a server
    /// has adopted it.
    pub async fn history_changed(&self) {
        self.polled_history.changed.notified().await;
    }

    /// What the last poll found out. It doesn't use the database.
    pub fn undetectable_history_changes(&self) -> Undetectable {
        self.polled_history.last.lock().undetectable
    }

    /// The change of history that no server has adopted yet, if any.
    pub async fn history_change(&self) -> Result<Option<HistoryChange>, StoreError> {
        let lease = self.reading_connection().await?;
        let row = lease.row(COMPARE, &[]).await?;
        let columns = Columns::of(&row);

        // A standby has no timeline to compare.
        lease.check_writable(columns.get("read_only")?)?;
        Ok(History::from_columns(&columns, self.is_failover_synchronous)?.change)
    }

    /// Records the database's history, which lets batches run again, and ends all earlier
    /// idempotency keys. The `damaged` approvals, which could not be cancelled, become unusable.
    ///
    /// Returns `false` if any other approval is still open, if another server was faster, or if a
    /// server's handle meets a [restore](HistoryChange::Restore).
    pub async fn adopt_history(&self, damaged: &[ApprovalKey]) -> Result<bool, StoreError> {
        let namespaces = column(damaged, |(namespace, _)| namespace.as_str());
        let ids = column(damaged, |(_, id)| *id);
        self.adopt(ADOPT_HISTORY, &[&namespaces, &ids, &self.writes_new_history]).await
    }

    /// Records the timeline after a [synchronous failover](HistoryChange::SynchronousFailover).
    /// Returns `false` if another server was faster.
    pub async fn adopt_timeline(&self) -> Result<bool, StoreError> {
        self.adopt(ADOPT_TIMELINE, &[]).await
    }

    async fn adopt(
        &self,
        statement: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<bool, StoreError> {
        let tx = self.begin().await?;
        let is_adopted = Columns::of(&tx.row(statement, parameters).await?).get("is_adopted")?;
        tx.commit().await?;
        Ok(is_adopted)
    }
}
