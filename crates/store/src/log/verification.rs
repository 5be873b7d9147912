//! Verifies a [loss](super::loss) of commits before it is reported. A missing event alone is not
//! enough: an old session may sit on a deposed primary, and a restore loses events on purpose.
//!
//! A verification uses a new connection to the URL that the server writes to. It is a single
//! transaction, because a pooler can send the next one to another database.

use std::mem;

use approval_api::{names::Namespace, selector::Selector};
use approval_core::error::Error;
use approval_runtime::telemetry::metrics::METRICS;
use jiff::Timestamp;
use uuid::Uuid;

use super::{
    confirmed::{ConfirmedEvent, ExpectedEvents, missing_event},
    loss::{HistoryStatus, history_status, missing_event_error},
};
use crate::{
    Store, StoreError,
    client::{rows::Columns, transaction::Transaction},
    evidence::trees::{self, Consistency, Tree},
};

const VERIFY: &str = concat!("SELECT /* verify_event() */ ", missing_event!());

/// Whether this is a primary, and whether a restore explains the loss.
const STATUS: &str = concat!(
    "\
SELECT /* report_loss() */ current_setting('transaction_read_only') AS read_only,
    (SELECT l.epoch FROM approval_authority.logs AS l WHERE l.namespace = $1) AS epoch, ",
    history_status!()
);

/// Changes nothing if the operator has restored meanwhile.
const MARK: &str = "\
INSERT /* mark_loss() */ INTO approval_authority.new_history (id) SELECT true
WHERE (SELECT max(r.restore_time) FROM approval_authority.restores AS r) IS NOT DISTINCT FROM $1
ON CONFLICT DO NOTHING";

/// Whether the current primary has an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventPresence {
    Present,
    Missing,
}

impl Store {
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
    /// sessions are retired. Otherwise this reports the loss. Once the marker is set, every event
    /// counts as missing.
    ///
    /// After an error, the next poll asks again, and no batch commits without the event.
    pub async fn verify_event(&self, event: &ConfirmedEvent) -> Result<EventPresence, StoreError> {
        if self.has_marker() {
            return Ok(EventPresence::Missing);
        }
        self.losses.record_missing(event);
        let _guard = self.losses.verifying.lock().await;
        let (primary, tx) = self.begin_verification().await?;
        let expected = ExpectedEvents(vec![event.clone()]);
        let (logs, revisions, tags) = expected.parameters();
        let rows = tx.rows(VERIFY, &[&logs, &revisions, &tags]).await?;
        let row = rows.first().ok_or_else(|| StoreError::corrupt("no row"))?;
        if expected.missing(&Columns::of(row))?.is_none() {
            self.retire_sessions();
            tx.rollback().await?;
            return Ok(EventPresence::Present);
        }
        primary.report_loss(tx, &event.namespace, event.epoch, event.after_restore).await?;
        Ok(EventPresence::Missing)
    }

    /// Like [`Self::verify_event`], for a log that does not extend its checkpoint of this `size` in
    /// the history `epoch`. `compare` gets the log's tree on the current primary, if there is one.
    pub async fn verify_checkpoint(
        &self,
        namespace: &Namespace,
        (epoch, size): (Uuid, i64),
        compare: impl FnOnce(&Tree) -> Consistency,
    ) -> Result<(), StoreError> {
        self.losses.log_missing(namespace, epoch, size);
        let _guard = self.losses.verifying.lock().await;
        let (primary, tx) = self.begin_verification().await?;
        let has_diverged =
            match trees::read(&tx, &Selector::Some(vec![namespace.clone()])).await?.pop() {
                None => true,
                Some(tree) => match compare(&tree) {
                    Consistency::Extends => false,
                    Consistency::Diverged => true,
                    Consistency::ExtendsIf(earlier) => {
                        trees::first_diverged(&tx, &[(&tree, earlier)]).await?.is_some()
                    }
                },
            };
        if has_diverged {
            return primary.report_loss(tx, namespace, epoch, None).await;
        }
        self.retire_sessions();
        tx.rollback().await
    }

    /// A handle with a new connection, and a transaction on it. It works after a loss, too, because
    /// the marker may still be unwritten.
    async fn begin_verification(&self) -> Result<(Self, Transaction), StoreError> {
        let primary = Self { writes_new_history: true, ..self.on_new_connection()? };
        let tx = primary.begin().await?;
        Ok((primary, tx))
    }

    /// Refuses all further operations, raises the alert and sets the marker, unless a restore has
    /// replaced the history `epoch` since this server started, and since `after_restore`. `tx` is
    /// the transaction that has found the loss.
    async fn report_loss(
        &self,
        tx: Transaction,
        namespace: &Namespace,
        epoch: Uuid,
        after_restore: Option<Timestamp>,
    ) -> Result<(), StoreError> {
        let at_start = self.losses.state.lock().at_start.ok_or_else(missing_event_error)?;
        let rows = tx.rows(STATUS, &[&namespace.as_str()]).await?;
        let columns = Columns::of(rows.first().ok_or_else(|| StoreError::corrupt("no row"))?);
        // A standby may only be lagging.
        tx.check_writable(columns.get("read_only")?)?;
        let HistoryStatus { has_marker, last_restore } = HistoryStatus::from_columns(&columns)?;
        // A deposed primary can look writable, but its synchronous standby no longer answers.
        tx.confirm().await?;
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
        self.write(MARK, &[&last_restore]).await.map(drop)
    }
}
