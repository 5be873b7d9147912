//! Counts the pending approvals every few seconds, so that the metrics page needs no query of its
//! own.

use std::time::Duration;

use approval_runtime::telemetry::metrics::METRICS;
use approval_store::Store;
use jiff::Timestamp;

/// The shortest time between two counts.
const MIN_INTERVAL: Duration = Duration::from_secs(10);

/// A count reads each pending approval, so many of them are counted less often.
const INTERVAL_PER_APPROVAL: Duration = Duration::from_millis(2);
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// Counts until it is dropped.
pub(super) async fn run(store: &Store) {
    loop {
        match store.count_pending().await {
            Ok((count, oldest)) => {
                METRICS.pending_approvals.set(count);
                METRICS.pending_oldest.set(oldest.as_secs_f64());
                METRICS.pending_last_run.set(Timestamp::now().as_second());
            }
            Err(failure) => failure.log("cannot count the pending approvals"),
        }
        let count = u32::try_from(METRICS.pending_approvals.get()).unwrap_or(u32::MAX);
        tokio::time::sleep((INTERVAL_PER_APPROVAL * count).clamp(MIN_INTERVAL, MAX_INTERVAL)).await;
    }
}
