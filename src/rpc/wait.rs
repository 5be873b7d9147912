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

/// How long a call waits for the feed to find the end of the namespace's log. From then on, the
/// call misses no event.
pub(super) const TAIL_READY_TIMEOUT: Duration = Duration::from_secs(1);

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
    /// a decision, at `until`, or when `stop_waiting` is ready.
    ///
    /// `ask_gate` returns `None` if the policy no longer requires an approval. If that is its first
    /// answer, the call starts over. If it is a later answer, a request is already pending, so the
    /// call stops waiting and returns the pending outcome.
    pub async fn ask<F: Future<Output = Result<Option<GateOutcome>, Error>>>(
        self,
        feed: &Feed,
        ask_gate: impl Fn(Consumes) -> F,
        stop_waiting: impl Future<Output = ()>,
    ) -> Result<Attempt<GateOutcome>, Error> {
        // Subscribe before asking the gate, so that no decision is missed.
        let mut waiter = feed.wait_for(self.namespace, self.operation);
        // Ignore a timeout: if the database is down, `ask_gate` reports that.
        let _ = timeout(TAIL_READY_TIMEOUT, waiter.ready()).await;
        tokio::pin!(stop_waiting);

        let Some(mut outcome) = ask_gate(self.consumes).await? else {
            return Ok(Attempt::Again(RetryCause::NoLongerGated));
        };

        while let GateOutcome::Pending { approval: joined, .. } = &outcome {
            tokio::select! {
                biased;
                () = &mut stop_waiting => break,
                () = waiter.wake(joined.id()) => {}
                () = sleep_until(self.until) => break,
            }

            // Asking again would recreate a request that was just withdrawn or revoked. If the call
            // names that request, the gate reports its true state instead.
            let consumes = match self.consumes {
                unchanged if !waiter.was_withdrawn(joined.id()) => unchanged,
                Consumes::Any | Consumes::Only(_) => Consumes::Only(joined.id()),
                Consumes::Nothing | Consumes::PollOnly(_) => Consumes::PollOnly(joined.id()),
            };

            // After a denial without a cooldown, asking again would create a new request, and the
            // requester would never see the denial. So return the denial that the feed delivered.
            if let Some(approval) = waiter.denied_without_cooldown(joined.id()) {
                outcome = GateOutcome::Denied { approval, retry_after: SignedDuration::ZERO };
                break;
            }

            let Some(next) = ask_gate(consumes).await? else { break };
            outcome = next;
        }
        Ok(Attempt::Done(outcome))
    }
}
