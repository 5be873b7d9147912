//! Waiting for a condition.

use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

/// Shorter than the deadline in `.config/nextest.toml`, which cannot say where a test is stuck.
const POLL_TIMEOUT: Duration = Duration::from_secs(180);

/// Without this delay, a loop would take a processor from all other tests.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Checks a condition until it holds. `what` describes it, such as "the stop is swept".
///
/// # Panics
///
/// After three minutes, even if a check hangs.
pub async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    within_deadline(what, async {
        while !holds().await {
            sleep(POLL_INTERVAL).await;
        }
    })
    .await;
}

/// Like [`eventually`], for a check that yields a value.
pub async fn until_some<T>(what: &str, mut find: impl AsyncFnMut() -> Option<T>) -> T {
    within_deadline(what, async {
        loop {
            match find().await {
                Some(found) => return found,
                None => sleep(POLL_INTERVAL).await,
            }
        }
    })
    .await
}

async fn within_deadline<T>(what: &str, wait: impl Future<Output = T>) -> T {
    timeout(POLL_TIMEOUT, wait).await.unwrap_or_else(|_| panic!("timed out waiting until {what}"))
}

/// The deadline of [`eventually`], for a loop that does more than check.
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
        self.check_deadline();
        sleep(POLL_INTERVAL).await;
    }

    /// Panics after the deadline, which is in real time.
    pub fn check_deadline(&self) {
        assert!(Instant::now() < self.deadline, "timed out waiting until {}", self.what);
    }
}
