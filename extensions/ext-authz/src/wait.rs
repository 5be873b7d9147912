//! Keeps the check of a held request open, so that the request passes after a quick approval.

use std::{sync::Arc, time::Duration};

use approval_api::ask_again::{self, KeySource, RequestEnd};
use approval_core::{
    approval::{CancelCause, State, gate::Consumes},
    error::Error,
};
use approval_routes::Wait;
use approval_service::{
    extension::auth::Caller,
    rpc::{ApprovalService, gate_answer::GateAnswer, require::ParsedRequire},
    transport::call_slot::CallSlot,
};
use jiff::Timestamp;
use tokio::time::Instant;

use super::response::Rejection;

/// How a check treats the `wait` of its route.
#[derive(Clone, Copy)]
pub(super) enum Waiting {
    /// One check finds the request pending, waits for the decision, and consumes the approval.
    InOneCheck(Wait),
    /// The proxy makes three checks: one finds the request pending, one waits without consuming,
    /// and one consumes. So it can cancel a wait without losing an approval.
    InSeparateChecks(Wait),
}

impl Waiting {
    /// Whether the route has a `wait`.
    pub(super) fn is_enabled(self) -> bool {
        match self {
            Self::InOneCheck(wait) | Self::InSeparateChecks(wait) => wait != Wait::default(),
        }
    }

    /// The approval's id and the route's `wait`, if the proxy should follow this answer with a
    /// check that waits.
    pub(super) fn proxy_waits_for(
        self,
        consumes: Consumes,
        answer: &GateAnswer,
    ) -> Option<(&str, Duration)> {
        match self {
            Self::InSeparateChecks(wait) if self.is_enabled() && consumes == Consumes::Any => {
                Some((approvable_id(answer)?, wait.within(None)))
            }
            Self::InSeparateChecks(_) | Self::InOneCheck(_) => None,
        }
    }
}

/// Asks the gate. If the request is pending and a slot is free, waits for the decision about that
/// approval, and consumes it unless the proxy has cancelled the check.
///
/// Fails with [`Error::Cancelled`] or [`Error::NotApproved`] if the approval is closed in another
/// way, for example because an identical request has consumed it.
pub(super) async fn ask_gate(
    approvals: &Arc<ApprovalService>,
    deadline: Option<Duration>,
    slot: &Arc<CallSlot>,
    caller: Caller,
    waiting: Waiting,
    call: &ParsedRequire,
    key: KeySource,
) -> Result<GateAnswer, Error> {
    match waiting {
        Waiting::InOneCheck(wait) => {
            ask_in_one_check(approvals, wait, deadline, slot, caller, call, key).await
        }
        Waiting::InSeparateChecks(wait) => {
            ask_in_separate_checks(approvals, wait, deadline, slot, caller, call.clone()).await
        }
    }
}

async fn ask_in_one_check(
    approvals: &Arc<ApprovalService>,
    wait: Wait,
    deadline: Option<Duration>,
    slot: &Arc<CallSlot>,
    caller: Caller,
    call: &ParsedRequire,
    key: KeySource,
) -> Result<GateAnswer, Error> {
    let wait = wait.within(deadline);
    // A proxy that names an approval, or asks not to consume one, does its own waiting.
    if wait.is_zero() || call.consumes != Consumes::Any {
        return approvals.ask_gate(deadline, slot, caller, call.clone()).await;
    }

    let start = Instant::now();
    loop {
        let deadline = deadline.map(|deadline| deadline.saturating_sub(start.elapsed()));
        let answer = approvals.ask_gate(deadline, slot, caller.clone(), call.clone()).await?;
        let wait = wait.saturating_sub(start.elapsed());
        if wait.is_zero() {
            return Ok(answer);
        }
        let Some(id) = approvable_id(&answer) else {
            return Ok(answer);
        };
        let id = id.parse().map_err(Error::internal)?;
        drop(answer);

        // Name the approval. If two identical requests wait, the first consumes the approval, and
        // the second must then fail instead of creating a new request.
        let named = ParsedRequire { consumes: Consumes::Only(id), wait, ..call.clone() };
        // `wait` already ends before the deadline.
        match approvals.ask_gate(None, slot, caller.clone(), named).await {
            Err(error) if request_end(&error).should_ask_again(key) => {
                tracing::info!(approval = %id, "{}", ask_again::NOTICE);
            }
            answer => return answer,
        }
    }
}

/// What an error of the gate says about the request that the call has named.
pub(super) fn request_end(error: &Error) -> RequestEnd {
    match error {
        Error::Cancelled(CancelCause::Restore) => RequestEnd::Restore,
        Error::ApprovalNotFound => RequestEnd::NotFound,
        _ => RequestEnd::Other,
    }
}

/// An `Idempotency-Key` of the sender counts instead of the proxy's own id for the request.
pub(super) fn key_source(has_sender_key: bool) -> KeySource {
    if has_sender_key { KeySource::Given } else { KeySource::Generated }
}

/// Answers any of the proxy's three checks. Only the second one waits.
async fn ask_in_separate_checks(
    approvals: &Arc<ApprovalService>,
    wait: Wait,
    deadline: Option<Duration>,
    slot: &Arc<CallSlot>,
    caller: Caller,
    call: ParsedRequire,
) -> Result<GateAnswer, Error> {
    if !matches!(call.consumes, Consumes::PollOnly(_)) {
        return approvals.ask_gate(deadline, slot, caller, call).await;
    }

    let wait = wait.within(deadline);
    let expires = caller.certificate().map(|certificate| certificate.not_after);
    let answer = approvals.ask_gate(None, slot, caller, ParsedRequire { wait, ..call }).await?;

    // If the proxy's certificate expired during the wait, the error makes the proxy repeat
    // the check on a new connection.
    let has_expired = expires.is_some_and(|expires| expires <= Timestamp::now());
    if has_expired && answer.has_open_approval() {
        return Err(Error::CertificateExpired);
    }
    Ok(answer)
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
    Rejection::closed(format!("the request for approval is {state}"))
}
