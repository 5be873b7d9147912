//! Counts the pending approvals every few seconds, so that the metrics page needs no query of its
//! own.

use std::time::Duration;

use approval_runtime::telemetry::metrics::METRICS;
use approval_store::Store;
use jiff::Timestamp;

/// The shortest time between two counts.
const INTERVAL: Duration = Duration::from_secs(10);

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
        tokio::time::sleep(store.sweep_interval().await.unwrap_or_default().max(INTERVAL)).await;
    }
}
