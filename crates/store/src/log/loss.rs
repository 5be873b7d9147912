//! A server fails closed if its database has lost a confirmed commit, as after the promotion of an
//! asynchronous standby. A used approval may be open again, so it refuses all operations, raises
//! the alert, and sets the [marker](crate::schema::new_history) that makes the others refuse too.
//!
//! That is an outage, so a missing event alone is not enough: an old session may sit on a deposed
//! primary, and a restore loses events on purpose.

use std::mem;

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
    state: Mutex<HistoryState>,
    /// Each verification opens a connection, so they take turns.
    verifying: tokio::sync::Mutex<()>,
}

impl LossDetector {
    /// The latest restore at the last poll.
    pub(super) fn last_restore(&self) -> Option<Timestamp> {
        self.state.lock().last_restore
    }
}

#[derive(Default)]
struct HistoryState {
    /// The result of the first poll. Operators' commands don't poll, and report no loss.
    at_start: Option<HistoryStatus>,
    /// The latest restore at the last poll.
    last_restore: Option<Timestamp>,
    /// Whether the last poll found the marker.
    has_marker: bool,
    /// Stays set until the server restarts, even if the marker cannot be written.
    has_found_loss: bool,
}

impl HistoryState {
    fn record_poll(&mut self, status: HistoryStatus) {
        self.at_start.get_or_insert(status);
        self.last_restore = status.last_restore;
        self.has_marker = status.has_marker;
    }
}

/// Whether the current primary has an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventPresence {
    Present,
    Missing,
}

#[derive(Clone, Copy)]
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
        let state = self.losses.state.lock();
        state.has_found_loss || state.has_marker
    }

    /// Whether the last poll found the marker, so that a loss needs no further report.
    pub fn has_marker(&self) -> bool {
        self.losses.state.lock().has_marker
    }

    /// Acts on a poll. If this fails, nothing else that the poll has read may be used.
    pub(crate) async fn check_history(
        &self,
        status: HistoryStatus,
        missing: Option<&ConfirmedEvent>,
    ) -> Result<(), StoreError> {
        self.losses.state.lock().record_poll(status);
        if let Some(event) = missing {
            self.verify_event(event).await?;
        }
        if self.needs_new_history() {
            return Err(StoreError::NeedsNewHistory);
        }
        if missing.is_some() { Err(missing_event_error()) } else { Ok(()) }
    }

    /// Asks the current primary for an event that a session lacks. If it is present, the old
    /// sessions are retired. Otherwise this [reports the loss](Self::report_loss). Once the marker
    /// is set, every event counts as missing.
    ///
    /// After an error, the next poll asks again, and no batch commits without the event.
    pub async fn verify_event(&self, event: &ConfirmedEvent) -> Result<EventPresence, StoreError> {
        if self.has_marker() {
            return Ok(EventPresence::Missing);
        }
        self.losses.confirmed.lock().expect_everywhere(event);
        let _turn = self.losses.verifying.lock().await;
        let primary = self.on_new_connection()?;
        let expected = ExpectedEvents(vec![event.clone()]);
        let (logs, revisions, tags) = expected.parameters();
        let rows = primary.connection().await?.rows(VERIFY, &[&logs, &revisions, &tags]).await?;
        let row = rows.first().ok_or_else(|| StoreError::corrupt("no row"))?;
        if expected.missing(&Columns::of(row))?.is_none() {
            self.retire_sessions();
            return Ok(EventPresence::Present);
        }
        primary.report_loss(&event.namespace, event.epoch, event.after_restore).await?;
        Ok(EventPresence::Missing)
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
        let at_start = self.losses.state.lock().at_start.ok_or_else(missing_event_error)?;
        let lease = self.connection().await?;
        let rows = lease.rows(STATUS, &[&namespace.as_str()]).await?;
        let columns = Columns::of(rows.first().ok_or_else(|| StoreError::corrupt("no row"))?);
        let HistoryStatus { has_marker, last_restore } = HistoryStatus::from_columns(&columns)?;
        // A deposed primary can look writable, but its synchronous standby no longer answers.
        lease.confirm().await?;
        if has_marker {
            self.losses.state.lock().has_marker = true;
            return Ok(());
        }
        // Another epoch alone proves nothing, because a lost log may have been created again.
        if last_restore > after_restore.max(at_start.last_restore)
            && columns.get::<Option<Uuid>>("epoch")? != Some(epoch)
        {
            self.losses.confirmed.lock().forget(epoch);
            return Ok(());
        }
        let was_known = mem::replace(&mut self.losses.state.lock().has_found_loss, true);
        if !was_known {
            METRICS.lost_histories.inc();
            tracing::error!(%namespace, "events that this server has seen are missing: {}", Error::NeedsNewHistory);
        }
        let writer = Self { writes_new_history: true, ..self.clone() };
        writer.write(MARK, &[&last_restore]).await.map(drop)
    }
}
