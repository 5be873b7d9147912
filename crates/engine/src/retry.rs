//! Background work that is retried.

use approval_core::error::Error;

/// Logs a failure of work that will be retried. The store has already logged its own failures.
pub fn log_retry(error: &Error, work: &str) {
    if !matches!(
        error,
        Error::StoreUnavailable
            | Error::StoreFull
            | Error::NeedsNewHistory
            | Error::DatabaseRestored
    ) {
        tracing::warn!(%error, "{work}");
    }
}
