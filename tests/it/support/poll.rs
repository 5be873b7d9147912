//! Waiting for a condition.

use std::time::{Duration, Instant};

/// Shorter than the deadline in `.config/nextest.toml`, which cannot say where a test is stuck.
const POLL_TIMEOUT: Duration = Duration::from_secs(180);

/// Without it, a loop would take a processor from all other tests.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Checks a condition until it holds. `what` describes it, such as "the stop is swept".
///
/// # Panics
///
/// After three minutes.
pub async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let wait = Wait::until(what);
    while !holds().await {
        wait.pause().await;
    }
}

/// The deadline of [`eventually`], for a loop that yields a value or does more than check.
pub struct Wait<'a> {
    what: &'a str,
    deadline: Instant,
}

impl<'a> Wait<'a> {
    pub fn until(what: &'a str) -> Self {
        Self { what, deadline: Instant::now() + POLL_TIMEOUT }
    }

    /// Waits between two checks. Panics after the deadline.
    pub async fn pause(&self) {
        assert!(Instant::now() < self.deadline, "timed out waiting until {}", self.what);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
