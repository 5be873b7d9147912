//! Keeps refused tokens from flooding the log.

use std::{
    mem,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// Refusals logged per second. The limit keeps attackers from flooding the log.
const MAX_REFUSAL_LOGS_PER_SECOND: u32 = 10;

/// Rate-limits log lines about refused tokens.
#[derive(Debug, Default)]
pub(super) struct RefusalLogLimiter(Mutex<LogWindow>);

#[derive(Debug, Default)]
struct LogWindow {
    since: Option<Instant>,
    logged: u32,
    suppressed: u64,
}

impl RefusalLogLimiter {
    /// `None` if this refusal must not be logged. Otherwise the number of refusals that were
    /// suppressed since the last logged one.
    pub(super) fn try_log(&self, now: Instant) -> Option<u64> {
        let mut window = self.0.lock();
        if window.since.is_none_or(|since| now >= since + Duration::from_secs(1)) {
            (window.since, window.logged) = (Some(now), 0);
        }
        if window.logged == MAX_REFUSAL_LOGS_PER_SECOND {
            window.suppressed += 1;
            return None;
        }
        window.logged += 1;
        Some(mem::take(&mut window.suppressed))
    }
}
