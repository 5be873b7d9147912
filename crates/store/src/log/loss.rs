//! A server fails closed if its database has lost a confirmed commit, as after the promotion of an
//! asynchronous standby. A used approval may be open again, so it refuses all operations, raises
//! the alert, and sets the [marker](crate::schema::new_history) that makes the others refuse too.
//!
//! That is an outage, so a missing event alone is not enough: an old session may sit on a deposed
//! primary, and a restore loses events on purpose.

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, Ordering},
};

use approval_api::names::Namespace;
use approval_core::error::Error;
use approval_runtime::telemetry::metrics::METRICS;
use jiff::Timestamp;
use parking_lot::Mutex;
use uuid::Uuid;

use super::confirmed::{ConfirmedEvent, ConfirmedEvents, ExpectedEvents, missing_event};
use crate::{Store, StoreError, client::rows::Columns};

/// The columns of [`HistoryStatus`].
macro_rules! history_status {
    () => {
        "EXISTS (SELECT h.id FROM approval_authority.new_history AS h) AS has_marker,
    (SELECT max(r.restore_time) FROM approval_authority.restores AS r) AS last_restore"
    };
}
pub(crate) use history_status;

const VERIFY: &str = concat!("SELECT /* verify_event() */ ", missing_event!());

/// Whether a restore explains the loss.
const STATUS: &str = concat!(
    "\
SELECT /* report_loss() */
    (SELECT l.epoch FROM approval_authority.logs AS l WHERE l.namespace = $1) AS epoch, ",
    history_status!()
);

/// Changes nothing if the operator has restored meanwhile.
const MARK: &str = "\
INSERT /* mark_loss() */ INTO approval_authority.new_history (id) SELECT true
WHERE (SELECT max(r.restore_time) FROM approval_authority.restores AS r) IS NOT DISTINCT FROM $1
ON CONFLICT DO NOTHING";

/// A server's knowledge of its database's history.
#[derive(Default)]
pub(crate) struct LossDetector {
    pub(crate) confirmed: Mutex<ConfirmedEvents>,
    /// The latest restore at the first poll. Operators' commands don't poll, and report no loss.
    restore_at_start: OnceLock<Option<Timestamp>>,
    /// The latest restore at the last poll.
    pub(super) last_restore: Mutex<Option<Timestamp>>,
    /// Whether the last poll found the marker.
    has_marker: AtomicBool,
    /// Stays set until the server restarts, even if the marker cannot be written.
    has_found_loss: AtomicBool,
    /// Each verification opens a connection, so they take turns.
    verifying: tokio::sync::Mutex<()>,
}

pub(crate) struct HistoryStatus {
    has_marker: bool,
    last_restore: Option<Timestamp>,
}

impl HistoryStatus {
    pub(crate) fn from_columns(columns: &Columns<'_>) -> Result<Self, StoreError> {
        Ok(Self {
            has_marker: columns.get("has_marker")?,
            last_restore: columns.get("last_restore")?,
        })
    }
}

/// The error of a session that lacks a confirmed event, before the loss is verified.
pub(super) fn missing_event_error() -> StoreError {
    StoreError::unavailable("a session lacks an event that this server has seen")
}

impl Store {
    /// Whether this server must refuse every operation, because it has found a loss or the marker.
    pub fn needs_new_history(&self) -> bool {
        self.losses.has_found_loss.load(Ordering::Acquire) || self.has_marker()
    }

    /// Whether the last poll found the marker, so that a loss needs no further report.
    pub fn has_marker(&self) -> bool {
        self.losses.has_marker.load(Ordering::Acquire)
    }

    /// Acts on a poll. If this fails, nothing else that the poll has read may be used.
    pub(crate) async fn check_history(
        &self,
        status: HistoryStatus,
        missing: Option<&ConfirmedEvent>,
    ) -> Result<(), StoreError> {
        self.losses.restore_at_start.get_or_init(|| status.last_restore);
        *self.losses.last_restore.lock() = status.last_restore;
        self.losses.has_marker.store(status.has_marker, Ordering::Release);
        if let Some(event) = missing {
            self.verify_event(event).await?;
        }
        if self.needs_new_history() {
            return Err(StoreError::NeedsNewHistory);
        }
        if missing.is_some() { Err(missing_event_error()) } else { Ok(()) }
    }

    /// Asks the current primary for an event that a session lacks, and returns whether it is there.
    /// If so, the old sessions are retired. Otherwise this [reports the loss](Self::report_loss).
    /// After an error, the next poll asks again, and no batch commits without the event.
    pub async fn verify_event(&self, event: &ConfirmedEvent) -> Result<bool, StoreError> {
        if self.has_marker() {
            return Ok(false);
        }
        self.losses.confirmed.lock().expect_everywhere(event);
        let _turn = self.losses.verifying.lock().await;
        let primary = self.on_new_connection()?;
        let expected = ExpectedEvents(vec![event.clone()]);
        let (logs, revisions, tags) = expected.parameters();
        let rows = primary.connection().await?.rows(VERIFY, &[&logs, &revisions, &tags]).await?;
        let row = rows.first().ok_or_else(|| StoreError::corrupt("no row"))?;
        let is_present = expected.missing(&Columns::of(row))?.is_none();
        if is_present {
            self.retire_sessions();
        } else {
            primary.report_loss(&event.namespace, event.epoch, event.after_restore).await?;
        }
        Ok(is_present)
    }

    /// Refuses all further operations, raises the alert and sets the marker, unless a restore has
    /// replaced the history `epoch` since this server started, and since `after_restore`. Call it
    /// on the handle from [`on_new_connection`](Self::on_new_connection) that has found the loss.
    pub async fn report_loss(
        &self,
        namespace: &Namespace,
        epoch: Uuid,
        after_restore: Option<Timestamp>,
    ) -> Result<(), StoreError> {
        let at_start = self.losses.restore_at_start.get().ok_or_else(missing_event_error)?;
        let lease = self.connection().await?;
        let rows = lease.rows(STATUS, &[&namespace.as_str()]).await?;
        let columns = Columns::of(rows.first().ok_or_else(|| StoreError::corrupt("no row"))?);
        let HistoryStatus { has_marker, last_restore } = HistoryStatus::from_columns(&columns)?;
        // A deposed primary can look writable, but its synchronous standby no longer answers.
        lease.confirm().await?;
        if has_marker {
            self.losses.has_marker.store(true, Ordering::Release);
            return Ok(());
        }
        // Another epoch alone proves nothing, because a lost log may have been created again.
        if last_restore > after_restore.max(*at_start)
            && columns.get::<Option<Uuid>>("epoch")? != Some(epoch)
        {
            self.losses.confirmed.lock().forget(epoch);
            return Ok(());
        }
        if !self.losses.has_found_loss.swap(true, Ordering::AcqRel) {
            METRICS.lost_histories.inc();
            tracing::error!(%namespace, "events that this server has seen are missing: {}", Error::NeedsNewHistory);
        }
        let writer = Self { writes_new_history: true, ..self.clone() };
        writer.write(MARK, &[&last_restore]).await.map(drop)
    }
}
