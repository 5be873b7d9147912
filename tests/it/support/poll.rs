//! Loops that wait for a condition.

use std::time::{Duration, Instant};

/// Shorter than the deadline in `.config/nextest.toml`, which cannot say where a test is stuck.
const POLL_TIMEOUT: Duration = Duration::from_secs(180);

thread_local! {
    /// Each test has threads of its own, which end with it.
    static FIRST_PAUSE: Instant = Instant::now();
}

/// Waits between two checks. A loop without it takes a processor from all other tests.
///
/// # Panics
///
/// If the test first paused more than three minutes ago.
#[track_caller]
pub fn pause() -> tokio::time::Sleep {
    assert!(FIRST_PAUSE.with(Instant::elapsed) < POLL_TIMEOUT, "the condition never came true");
    tokio::time::sleep(Duration::from_millis(20))
}
