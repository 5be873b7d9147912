//! In-doubt commits: the database did not say whether a COMMIT succeeded, so the executor looks it
//! up in the log.

use std::time::Duration;

use tokio::time::Instant;

use crate::store::{Store, StoreError, log::append::NewEvents};

/// How long the executor tries to find the outcome.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(8);

/// The time between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Finds out whether a batch was committed. A batch without events leaves no trace to check.
///
/// Fails with [`StoreError::Unavailable`] if it was rolled back, or [`StoreError::Unknown`] if the
/// outcome cannot be determined.
pub(super) async fn find_outcome(store: &Store, events: &NewEvents<'_>) -> Result<(), StoreError> {
    if events.is_empty() {
        return Err(StoreError::Unknown);
    }
    let until = Instant::now() + RESOLVE_TIMEOUT;
    while Instant::now() < until {
        match store.is_committed(events).await {
            Ok(true) => return Ok(()),
            Ok(false) => {
                return Err(StoreError::Unavailable("the batch was rolled back".to_owned()));
            }
            Err(failure) => failure.log("the outcome of a batch is not known yet"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    Err(StoreError::Unknown)
}
