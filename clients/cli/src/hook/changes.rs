//! Tells a waiting hook when to read its approvals again.

use std::time::Duration;

use approval_client::subscribe::{Subscription, WatchApprovalsRequest};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::authority::Authority;

/// The stream is only a hint. If a proxy or a limit breaks it, the hook polls at this interval.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The events of the caller's own requests, until a deadline.
pub(super) struct Changes {
    subscription: Subscription,
    deadline: Instant,
}

impl Changes {
    pub(super) fn new(authority: &Authority, deadline: Instant) -> Self {
        let request =
            WatchApprovalsRequest { namespace: authority.namespace.clone(), ..Default::default() };
        Self { subscription: authority.gate.subscribe(request), deadline }
    }

    /// Waits until an approval may have changed. Returns `false` if the deadline had already
    /// passed.
    ///
    /// The first call returns when the stream is open, so a read after it misses no change.
    pub(super) async fn next(&mut self) -> bool {
        let now = Instant::now();
        if now >= self.deadline {
            return false;
        }
        let next_poll = self.deadline.min(now + POLL_INTERVAL);
        if let Ok(Err(_ended)) = timeout_at(next_poll, self.subscription.next()).await {
            sleep_until(next_poll).await;
        }
        true
    }
}
