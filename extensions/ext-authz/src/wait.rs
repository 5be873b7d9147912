//! Keeps the check of a held request open, so that the request passes after a quick approval.

use std::{sync::Arc, time::Duration};

use approval_api::ext_authz::RejectionKind;
use approval_core::{
    approval::{State, gate::Consumes},
    error::Error,
};
use approval_routes::Wait;
use approval_service::{
    extension::auth::Caller,
    rpc::{ApprovalService, gate_answer::GateAnswer, require::ParsedRequire},
    transport::limits::CallSlot,
};
use jiff::Timestamp;
use tokio::time::Instant;

use super::response::Rejection;

/// How a check treats the `wait` of its route.
#[derive(Clone, Copy)]
pub(super) struct Waiting {
    pub(super) wait: Wait,
    /// The proxy makes three checks: one finds the request pending, one waits without consuming,
    /// and one consumes. So it can cancel a wait without losing an approval.
    pub(super) is_separate: bool,
}

impl Waiting {
    /// Whether the proxy should follow this answer with a check that waits.
    pub(super) fn proxy_should_wait(self, consumes: Consumes, answer: &GateAnswer) -> bool {
        let has_wait = self.is_separate && self.wait != Wait::default();
        has_wait && consumes == Consumes::Any && approvable_id(answer).is_some()
    }

    /// Asks the gate. If the request is pending and a slot is free, waits for the decision about
    /// that approval, and consumes it unless the proxy has cancelled the check.
    ///
    /// Fails with [`Error::Cancelled`] or [`Error::NotApproved`] if the approval is closed in
    /// another way, for example because an identical request has consumed it.
    pub(super) async fn ask(
        self,
        approvals: &Arc<ApprovalService>,
        deadline: Option<Duration>,
        slot: &Arc<CallSlot>,
        caller: Caller,
        call: ParsedRequire,
    ) -> Result<GateAnswer, Error> {
        let Self { wait, is_separate } = self;
        let wait = wait.within(deadline);
        if is_separate && matches!(call.consumes, Consumes::PollOnly(_)) {
            let expires = caller.certificate().map(|certificate| certificate.not_after);
            let answer =
                approvals.ask_gate(None, slot, caller, ParsedRequire { wait, ..call }).await?;
            // If the proxy's certificate expired during the wait, the error makes the proxy repeat
            // the check on a new connection.
            let has_expired = expires.is_some_and(|expires| expires <= Timestamp::now());
            if has_expired && answer.has_open_approval() {
                return Err(Error::CertificateExpired);
            }
            return Ok(answer);
        }

        // A proxy that names an approval, or asks not to consume one, does its own waiting.
        if is_separate || wait.is_zero() || call.consumes != Consumes::Any {
            return approvals.ask_gate(deadline, slot, caller, call).await;
        }

        let until = Instant::now() + wait;
        let answer = approvals.ask_gate(deadline, slot, caller.clone(), call.clone()).await?;
        let wait = until.saturating_duration_since(Instant::now());
        let Some(id) = approvable_id(&answer).filter(|_| !wait.is_zero()) else {
            return Ok(answer);
        };
        let id = id.parse().map_err(Error::internal)?;
        drop(answer);

        // Name the approval. If two identical requests wait, the first consumes the approval, and
        // the second must then fail instead of creating a new request.
        let call = ParsedRequire { consumes: Consumes::Only(id), wait, ..call };
        // `wait` already ends before the deadline.
        approvals.ask_gate(None, slot, caller, call).await
    }
}

/// The id of the pending request, unless nobody can approve it.
fn approvable_id(answer: &GateAnswer) -> Option<&str> {
    let GateAnswer::Pending { approval, blocked_reason: None, .. } = answer else { return None };
    Some(&approval.id)
}

/// The rejection of a request whose approval was closed while it waited.
pub(super) fn ended(state: State) -> Rejection {
    if state == State::Consumed {
        return Rejection::repeated("an identical request has used the approval", None);
    }
    let state = state.as_str().to_ascii_lowercase();
    Rejection::plain(RejectionKind::Refused, format!("the request for approval is {state}"))
}
