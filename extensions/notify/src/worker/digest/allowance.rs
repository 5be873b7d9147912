//! How many separate messages a channel or a person gets.

use std::time::Duration;

use tokio::time::Instant;

/// More would flood the channel, and Slack allows too few updates to keep them current.
const MAX_MESSAGES: usize = 5;

/// The times of the recent messages.
#[derive(Default)]
pub(super) struct Allowance(Vec<Instant>);

impl Allowance {
    /// Forgets the messages that are older than `window`.
    pub(super) fn expire(&mut self, now: Instant, window: Duration) {
        self.0.retain(|time| now - *time < window);
    }

    pub(super) fn has_room(&self) -> bool {
        self.0.len() < MAX_MESSAGES
    }

    pub(super) fn is_unused(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn spend(&mut self, now: Instant) {
        self.0.push(now);
    }
}
