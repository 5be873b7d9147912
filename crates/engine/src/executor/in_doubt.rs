//! In-doubt commits: the database did not say whether a COMMIT succeeded, so the executor looks it
//! up in the log.

use std::time::Duration;

use approval_store::{
    Store, StoreError,
    log::append::{Committed, NewEvents},
};
use tokio::time::Instant;

use crate::call_state::IN_DOUBT_TIMEOUT;

/// The time between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Finds out whether the commit that began at `start` has succeeded. A batch without events wrote
/// nothing to the log, so its outcome stays unknown.
///
/// Fails with [`StoreError::Unavailable`] if it was rolled back, or [`StoreError::Unknown`] if the
/// outcome cannot be determined.
pub(super) async fn find_outcome(
    store: &Store,
    events: &NewEvents<'_>,
    start: Instant,
) -> Result<Committed, StoreError> {
    if events.is_empty() {
        return Err(StoreError::Unknown);
    }
    while start.elapsed() < IN_DOUBT_TIMEOUT {
        match store.find_commit(events).await {
            Ok(Some(committed)) if committed.is_of(events) => return Ok(committed),
            // A cross-check: `find_commit` returns only this batch's commit. If it ever returns
            // another, the outcome is unknown.
            Ok(Some(_)) => break,
            Ok(None) => return Err(StoreError::unavailable("the batch was rolled back")),
            Err(failure) => failure.log("the outcome of a batch is not known yet"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    Err(StoreError::Unknown)
}
