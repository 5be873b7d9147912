//! The response of `CheckToolCall`.

use approval_api::{
    ask_again::KeySource,
    ext_authz::RejectionKind,
    proto::v1alpha::{CheckToolCallResponse, ToolCallOutcome},
};
use approval_core::error::Error;

use super::{ApprovalSummary, Pass, Rejection};

/// Fails if the gate could not decide or a role is missing, so that the caller gets the same error
/// as from other calls.
pub(crate) fn response(decision: Result<Pass, Rejection>) -> Result<CheckToolCallResponse, Error> {
    let may_ask_again = decision
        .as_ref()
        .is_err_and(|rejection| rejection.request_end.should_ask_again(KeySource::Generated));
    let task_message =
        decision.as_ref().err().and_then(Rejection::task_message).unwrap_or_default();
    let (outcome, explanation, approval) = match decision {
        Ok(pass) => (ToolCallOutcome::Allowed, String::new(), pass.approval),
        Err(Rejection { failure: Some(error), .. }) => return Err(*error),
        Err(rejection) => (outcome(rejection.kind), rejection.tool_message(), rejection.approval),
    };
    let ApprovalSummary { id: approval_id, namespace, .. } = *approval.unwrap_or_default();
    Ok(CheckToolCallResponse {
        outcome: outcome.into(),
        approval_id,
        namespace,
        explanation,
        task_message,
        may_ask_again,
    })
}

fn outcome(kind: RejectionKind) -> ToolCallOutcome {
    match kind {
        RejectionKind::Pending => ToolCallOutcome::Pending,
        RejectionKind::Ready => ToolCallOutcome::Ready,
        RejectionKind::Denied => ToolCallOutcome::Denied,
        RejectionKind::Refused
        | RejectionKind::RefusedByPolicy
        | RejectionKind::Repeated
        | RejectionKind::Invalid
        | RejectionKind::Incomplete
        | RejectionKind::TooMany
        | RejectionKind::Unavailable => ToolCallOutcome::Refused,
    }
}
