//! How long the notifier waits.

use std::time::Duration;

/// The notifier's delays. They are a parameter so that tests need not wait for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Delays {
    /// How often the logs, or another server's lease, are polled. An event wakes webhooks earlier,
    /// and chats unless events come in a flood.
    pub poll_interval: Duration,
    /// How long a digest reads events before it looks for other logs and sends what is due. A
    /// requester can keep its log from ever ending.
    pub max_read_duration: Duration,
    /// How long a digest waits for more events after the first one.
    pub batch_window: Duration,
    /// The usual interval between two digests, because people mute a phone that rings more often.
    pub message_interval: Duration,
    /// The time between two of the Slack app's posts to one channel. Slack allows one a second.
    pub post_interval: Duration,
    /// The delay after the first failure. It doubles with each further one.
    pub first_retry: Duration,
}

impl Default for Delays {
    fn default() -> Self {
        Self {
            poll_interval: Duration::from_secs(1),
            max_read_duration: Duration::from_secs(1),
            batch_window: Duration::from_secs(2),
            message_interval: Duration::from_secs(30),
            post_interval: Duration::from_secs(1),
            first_retry: Duration::from_secs(1),
        }
    }
}
