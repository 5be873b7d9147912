//! Wakes a worker before its next poll when a log has new events.

use std::time::Duration;

use approval_api::names::Namespace;
use approval_service::extension::deliveries::ChangedLogs;
use tokio::time::{Instant, sleep_until};

/// Each wake-up costs several statements, so the events of a busy log must share them.
const WEBHOOK_INTERVAL: Duration = Duration::from_millis(20);

/// A chat reads each request that is still pending at the end of a read in full, so
/// frequent reads would slow a busy gate.
const CHAT_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) struct WakeUps<'a> {
    changed: &'a ChangedLogs,
    interval: Duration,
    not_before: Instant,
}

impl<'a> WakeUps<'a> {
    pub(crate) fn for_webhook(changed: &'a ChangedLogs) -> Self {
        Self { changed, interval: WEBHOOK_INTERVAL, not_before: Instant::now() }
    }

    /// `chats` share one rate, so that together they load the database like a single chat.
    pub(crate) fn for_chat(changed: &'a ChangedLogs, chats: u32) -> Self {
        Self { changed, interval: CHAT_INTERVAL * chats.max(1), not_before: Instant::now() }
    }

    /// Returns when a wanted log has changed. The first change after a quiet time is not delayed.
    /// Cancelling this loses no change.
    pub(crate) async fn next(&mut self, is_wanted: impl Fn(&Namespace) -> bool) {
        loop {
            sleep_until(self.not_before).await;
            self.changed.until_inserted().await;
            self.not_before = Instant::now() + self.interval;
            if self.changed.may_contain(&is_wanted) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_first_change_of_a_burst_wakes_at_once() {
        for workers in [1, 3] {
            let changed = ChangedLogs::default();
            let mut wake_ups = WakeUps::for_chat(&changed, workers);
            let start = Instant::now();

            let mut intervals = Vec::new();
            for _ in 0..3 {
                changed.insert(&Namespace::default_namespace());
                wake_ups.next(|_| true).await;
                intervals.push(start.elapsed().as_millis() / CHAT_INTERVAL.as_millis());
            }

            assert_eq!(intervals, [0, u128::from(workers), u128::from(2 * workers)]);
        }
    }
}
