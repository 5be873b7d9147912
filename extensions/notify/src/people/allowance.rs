//! How many separate messages a channel or a person gets.

use tokio::time::Instant;

/// More would flood the channel, and Slack allows too few edits to keep them current.
const MAX_MESSAGES: usize = 5;

/// For each recent message, the time at which it no longer counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Allowance(Vec<Instant>);

impl Allowance {
    pub(super) fn used(&self, now: Instant) -> usize {
        self.0.iter().filter(|end| now < **end).count()
    }

    pub(super) fn has_room(&self, now: Instant) -> bool {
        self.used(now) < MAX_MESSAGES
    }

    /// Counts a message from `now` until `end`.
    pub(super) fn spend(&mut self, now: Instant, end: Instant) {
        self.0.retain(|earlier| now < *earlier);
        self.0.push(end);
    }
}
