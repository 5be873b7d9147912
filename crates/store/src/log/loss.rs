//! A server fails closed if its database has lost a confirmed commit, as after the promotion of an
//! asynchronous standby. A used approval may be open again, so it refuses all operations, raises
//! the alert, and sets the [marker](crate::schema::new_history) that makes the others refuse too.
//!
//! That is an outage, so a missing event is [verified](super::verification) first.

use std::collections::HashSet;

use approval_api::names::Namespace;
use jiff::Timestamp;
use parking_lot::Mutex;
use uuid::Uuid;

use super::confirmed::{ConfirmedEvent, ConfirmedEvents};
use crate::{Store, StoreError, client::rows::Columns};

/// The columns of [`HistoryStatus`].
macro_rules! history_status {
    () => {
        "EXISTS (SELECT h.id FROM approval_authority.new_history AS h) AS has_marker,
    (SELECT max(r.restore_time) FROM approval_authority.restores AS r) AS last_restore"
    };
}
pub(crate) use history_status;

/// A server's knowledge of its database's history.
#[derive(Default)]
pub(crate) struct LossDetector {
    pub(crate) confirmed: Mutex<ConfirmedEvents>,
    pub(super) state: Mutex<HistoryState>,
    /// Each verification opens a connection, so only one runs at a time.
    pub(super) verifying: tokio::sync::Mutex<()>,
}

impl LossDetector {
    /// The latest restore at the last poll.
    pub(super) fn last_restore(&self) -> Option<Timestamp> {
        self.state.lock().last_restore
    }

    /// Makes every batch and poll look for an event that a session lacks.
    pub(super) fn record_missing(&self, event: &ConfirmedEvent) {
        self.log_missing(&event.namespace, event.epoch, event.position.revision);
        self.confirmed.lock().expect_everywhere(event);
    }

    /// A verification is repeated until it has a result, but each event is logged only once.
    pub(super) fn log_missing(&self, namespace: &Namespace, epoch: Uuid, revision: i64) {
        if self.state.lock().logged_events.insert((epoch, revision)) {
            tracing::warn!(%namespace, revision, "a session lacks an event; checking whether it is lost");
        }
    }
}

#[derive(Default)]
pub(super) struct HistoryState {
    /// The result of the first poll. Operators' commands don't poll, and report no loss.
    pub(super) at_start: Option<HistoryStatus>,
    /// The latest restore at the last poll.
    last_restore: Option<Timestamp>,
    /// Whether the last poll found the marker.
    pub(super) has_marker: bool,
    /// Stays set until the server restarts, even if the marker cannot be written.
    pub(super) has_found_loss: bool,
    /// The epoch and revision of each event that was logged as missing.
    logged_events: HashSet<(Uuid, i64)>,
}

impl HistoryState {
    pub(super) fn record_poll(&mut self, status: HistoryStatus) {
        self.at_start.get_or_insert(status);
        self.last_restore = status.last_restore;
        self.has_marker = status.has_marker;
    }
}

#[derive(Clone, Copy)]
pub(crate) struct HistoryStatus {
    pub(super) has_marker: bool,
    pub(super) last_restore: Option<Timestamp>,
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
    /// Whether this server has found a loss or the marker.
    pub fn needs_new_history(&self) -> bool {
        let state = self.losses.state.lock();
        state.has_found_loss || state.has_marker
    }

    /// Fails while this server must refuse every operation and every sign-in, because the database
    /// may lack stops, removals or uses of approvals. It doesn't use the database.
    pub fn check_nothing_is_lost(&self) -> Result<(), StoreError> {
        if self.needs_new_history() {
            Err(StoreError::NeedsNewHistory)
        } else if self.polled_history.is_restored() {
            Err(StoreError::Restored)
        } else {
            Ok(())
        }
    }

    /// Whether the last poll found the marker, so that a loss needs no further report.
    pub fn has_marker(&self) -> bool {
        self.losses.state.lock().has_marker
    }
}
