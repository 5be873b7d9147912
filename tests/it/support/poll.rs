//! Loops that wait for a condition.

use std::time::Duration;

/// Between two checks. A loop without it takes a processor from all other tests.
pub async fn pause() {
    tokio::time::sleep(Duration::from_millis(20)).await;
}
