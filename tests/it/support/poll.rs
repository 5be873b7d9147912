//! Loops that wait for a condition.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

/// Shorter than the deadline in `.config/nextest.toml`, which cannot say where a test is stuck.
const POLL_TIMEOUT: Duration = Duration::from_secs(180);

/// Pauses that are further apart belong to different waits. Some tests run for hours.
const MAX_GAP: Duration = Duration::from_secs(10);

thread_local! {
    /// Each test has threads of its own, which end with it.
    static WAIT_START: Cell<Instant> = Cell::new(Instant::now());
    static LAST_PAUSE: Cell<Instant> = Cell::new(Instant::now());
}

/// Waits between two checks. A loop without it takes a processor from all other tests.
///
/// # Panics
///
/// If the test has been polling for three minutes without a break.
#[track_caller]
pub fn pause() -> tokio::time::Sleep {
    let now = Instant::now();
    if now - LAST_PAUSE.replace(now) > MAX_GAP {
        WAIT_START.set(now);
    }
    assert!(now - WAIT_START.get() < POLL_TIMEOUT, "the condition never came true");
    tokio::time::sleep(Duration::from_millis(20))
}
