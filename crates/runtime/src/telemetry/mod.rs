//! Metrics, traces, and outage logging.

use approval_core::error::Error;

pub mod metrics;
pub mod outage;
#[cfg(feature = "server")]
pub mod traces;

/// Logs a failure of work that will be retried. The store has already logged its own failures.
pub fn log_retry(error: &Error, work: &str) {
    if !matches!(error, Error::StoreUnavailable | Error::StoreFull) {
        tracing::warn!(%error, "{work}");
    }
}
