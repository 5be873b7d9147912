//! Clears each ntfy notification once none of its requests is pending.

use approval_core::{approval::stage::Stage, error::Error};
use approval_service::extension::deliveries::EndpointLease;

use super::{Activity, Next, Signals};
use crate::{channels::ntfy::Topic, delivery::Backoff, worker::EndpointWorker};

impl EndpointWorker {
    pub(super) async fn clear_notifications(
        &self,
        lease: &EndpointLease,
        topic: &Topic,
        signals: &Signals,
        backoff: &mut Backoff,
    ) -> Result<Next, Error> {
        let rows = self.store.outdated_announcements(lease, None).await?;
        if rows.is_empty() {
            return Ok(Next::WhenRowsChange);
        }
        // It also collects the notifications that this call has cleared.
        let mut skipped = self.store.needed_notifications(lease).await?;

        let mut settled = Vec::new();
        let mut next = Next::NOW;
        'rows: for row in &rows {
            let has_ended = row.shown_stage == Stage::PENDING && row.latest.stage != Stage::PENDING;
            for id in &row.sequence_ids {
                if !has_ended || !skipped.insert(*id) {
                    continue;
                }
                // This may be the notification that is being sent, and must not be cleared first.
                if signals.activity() == Activity::Sending || signals.finished.is_cancelled() {
                    break 'rows;
                }
                if let Err(failure) = topic.clear(*id).await {
                    tracing::debug!(%failure, "cannot clear a notification yet");
                    next = Next::After(backoff.next_delay(&failure, self.delays.first_retry));
                    break 'rows;
                }
                *backoff = Backoff::default();
            }
            settled.push(row.settled());
        }

        self.store.record_shown(lease, &settled).await?;
        Ok(next)
    }
}
