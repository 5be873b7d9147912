//! Calls to the gate that wait for a decision.

use std::time::Duration;

use approval_api::names::Namespace;
use approval_core::{
    approval::{
        Operation,
        gate::{Consumes, GateOutcome},
    },
    error::Error,
};
use approval_engine::{
    attempt::{Attempt, RetryCause},
    feed::Feed,
};
use jiff::SignedDuration;
use tokio::time::{Instant, sleep_until, timeout};

/// How long a call waits for the first reader of its log. Normally this takes one commit.
const TAIL_READY_TIMEOUT: Duration = Duration::from_secs(1);

/// A call that waits.
pub struct WaitingCall<'a> {
    pub namespace: &'a Namespace,
    pub operation: &'a Operation,
    /// The approval that it may consume.
    pub consumes: Consumes,
    /// The end of the wait.
    pub until: Instant,
}

impl WaitingCall<'_> {
    /// Asks the gate, and asks again after each change while the approval is pending. Returns after
    /// a decision, at `until`, or when `released` is ready.
    ///
    /// `ask` returns `None` if the policy requires no approval. That does not answer a call whose
    /// request approvers have already seen, but any other call starts over.
    pub async fn ask<F: Future<Output = Result<Option<GateOutcome>, Error>>>(
        self,
        feed: &Feed,
        ask: impl Fn() -> F,
        released: impl Future<Output = ()>,
    ) -> Result<Attempt<GateOutcome>, Error> {
        // Before the first call, so that no decision is missed.
        let mut waiter = feed.wait_for(self.namespace, self.operation);
        // Without the database, the call below fails at once.
        let _ = timeout(TAIL_READY_TIMEOUT, waiter.ready()).await;
        tokio::pin!(released);
        let Some(mut outcome) = ask().await? else {
            return Ok(Attempt::Again(RetryCause::NoLongerGated));
        };
        while let GateOutcome::Pending { approval: joined, .. } = &outcome {
            tokio::select! {
                biased;
                () = &mut released => break,
                () = waiter.wake() => {}
                () = sleep_until(self.until) => break,
            }
            // Asking again would recreate the request that was just withdrawn, unless the call
            // names the approval.
            if self.consumes.named().is_none() && waiter.was_withdrawn(joined.id()) {
                break;
            }
            // Another call would repeat the request before its requester has read the denial.
            if let Some(approval) = waiter.denied_without_cooldown(joined.id()) {
                outcome = GateOutcome::Denied { approval, retry_after: SignedDuration::ZERO };
                break;
            }
            let Some(next) = ask().await? else { break };
            outcome = next;
        }
        Ok(Attempt::Done(outcome))
    }
}
