//! Restarts background work that panics. Otherwise it would stay down until the process restarts.

use std::{panic::AssertUnwindSafe, time::Duration};

use futures_util::FutureExt;

use crate::telemetry::metrics::METRICS;

/// The delay between a panic and the restart.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Runs work, and restarts it when it panics. Returns when the work does. `name` labels the metric
/// that counts the restarts.
///
/// The work must not depend on state from before the panic: the background jobs and the feed read
/// theirs from the database.
pub async fn restart_on_panic<Work: Future>(name: &str, begin: impl Fn() -> Work) -> Work::Output {
    // It starts at 0, so that a query for its increase sees the first restart.
    let restarts = METRICS.task_restarts.with_label_values(&[name]);
    loop {
        match AssertUnwindSafe(begin()).catch_unwind().await {
            Ok(done) => return done,
            // The panic hook has already printed the message.
            Err(_) => tracing::error!(name, "a background task panicked; restarting it"),
        }
        restarts.inc();
        tokio::time::sleep(RESTART_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn panicking_work_is_restarted_until_it_completes() {
        let attempts = Cell::new(0);
        let work = async || {
            tokio::task::yield_now().await;
            attempts.set(attempts.get() + 1);
            assert!(attempts.get() > 2, "a fault");
            attempts.get()
        };
        assert_eq!(restart_on_panic("a test", work).await, 3);
        assert_eq!(METRICS.task_restarts.with_label_values(&["a test"]).get(), 2);
    }
}
