//! `--wait`: its values, and waiting for a decision without consuming the approval.

use std::time::Duration;

use approval_api::ask_again::{KeySource, RequestEnd};
use approval_client::{
    Error,
    proto::{Approval, ApprovalState},
    subscribe::{Message, Subject, Subscription, WatchApprovalsRequest},
};
use approval_core::duration;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::{authority::Authority, exit::Exit};

/// The stream is only a hint. If a proxy or a limit breaks it, we poll at this interval.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Commands repeat their call while they wait, because the API limits one call to 60 s. 24 h is
/// the longest timeout that we have tried with coding agents, and the default request lifetime.
pub(crate) fn up_to_a_day(text: &str) -> Result<Duration, String> {
    let wait = duration::parse(text).map_err(|_| "must be a duration, such as 30s")?;
    let wait = Duration::try_from(wait).ok().filter(|wait| *wait <= Duration::from_hours(24));
    wait.ok_or_else(|| "must be between 0s and 24h".to_owned())
}

/// Waits until the approval is no longer pending, and consumes nothing. It survives a restart of
/// the authority. After a permanent error it returns `true`, so that the next call reports it.
pub(crate) async fn is_decided_by(deadline: Instant, authority: &Authority, id: &str) -> bool {
    let mut changes = Changes::new(authority, deadline);
    while changes.next(&[id.to_owned()]).await {
        match authority.get(id).await.as_ref().map(Approval::state) {
            Ok(ApprovalState::Pending) => {}
            Err(failure) if failure.exit == Exit::TryAgain => {}
            _ => return true,
        }
    }
    false
}

/// Whether a waiting command makes a new request after this error about the one that it named.
pub(crate) fn should_ask_again(error: &Error, key_source: KeySource) -> bool {
    RequestEnd::of_error(&error.reason(), error.cancellation_cause().as_deref())
        .should_ask_again(key_source)
}

/// The events of the caller's own requests, until a deadline.
pub(crate) struct Changes {
    subscription: Subscription,
    deadline: Instant,
}

impl Changes {
    pub(crate) fn new(authority: &Authority, deadline: Instant) -> Self {
        let request =
            WatchApprovalsRequest { namespace: authority.namespace.clone(), ..Default::default() };
        Self { subscription: authority.gate.subscribe(request), deadline }
    }

    /// Waits until one of some approvals may have changed. Returns `false` if the deadline had
    /// already passed.
    ///
    /// The first call returns when the stream is open, so a read after it misses no change.
    pub(crate) async fn next(&mut self, ids: &[String]) -> bool {
        let now = Instant::now();
        if now >= self.deadline {
            return false;
        }

        let next_poll = self.deadline.min(now + POLL_INTERVAL);
        while let Ok(received) = timeout_at(next_poll, self.subscription.next()).await {
            let Ok((message, _cursor)) = received else {
                sleep_until(next_poll).await;
                break;
            };
            if may_concern(&message, ids) {
                break;
            }
        }
        true
    }
}

/// Hundreds of jobs can share a token, and each of them receives the events of all.
fn may_concern(message: &Message, ids: &[String]) -> bool {
    let Message::Event(event) = message else { return true };
    matches!(&event.subject, Some(Subject::Approval(approval)) if ids.contains(&approval.id))
}
