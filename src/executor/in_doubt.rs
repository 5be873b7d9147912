//! Doubtful commits: the database did not say whether a COMMIT succeeded, so the executor looks it
//! up in the log.

use std::time::Duration;

use tokio::time::Instant;

use crate::store::{Store, StoreError, log::append::NewEvents};

/// How long the executor tries to find the outcome.
const PATIENCE: Duration = Duration::from_secs(8);

/// Between two tries.
const PAUSE: Duration = Duration::from_millis(100);

/// Finds out whether a batch was committed. A batch without events
/// leaves nothing to look for.
///
/// [`StoreError::Unavailable`] if it was rolled back, [`StoreError::Unknown`] if that cannot be found
/// out.
pub(super) async fn find_outcome(store: &Store, events: &NewEvents<'_>) -> Result<(), StoreError> {
    if events.is_empty() {
        return Err(StoreError::Unknown);
    }
    let until = Instant::now() + PATIENCE;
    while Instant::now() < until {
        match store.is_committed(events).await {
            Ok(true) => return Ok(()),
            Ok(false) => {
                return Err(StoreError::Unavailable("the batch was rolled back".to_owned()));
            }
            Err(failure) => failure.log("the outcome of a batch is not known yet"),
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(StoreError::Unknown)
}
