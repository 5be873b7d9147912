//! How an approval ended, and the result of its operation.

use approval_api::proto::{Approval, ApprovalState, CancellationCause, OperationResult};
use prost_types::Timestamp as ProtoTimestamp;

use crate::capitalised;

/// When an approval closed. `None` while it is open. For an expiry, the API has the time at which a
/// server noticed it, which is much later if none was running.
pub(crate) fn close_time(approval: &Approval) -> Option<ProtoTimestamp> {
    match approval.state() {
        ApprovalState::Expired => approval.expire_time,
        _ => approval.close_time,
    }
}

/// Whether a stop has cancelled the approval.
pub fn was_stopped(approval: &Approval) -> bool {
    approval.cancellation.as_ref().is_some_and(|it| it.cause() == CancellationCause::Stop)
}

pub(crate) fn why_expired(approval: &Approval) -> &'static str {
    match approval.decide_time {
        Some(_) => "it was approved, but not used in time",
        None if approval.verdicts.is_empty() => "nobody decided in time",
        None => "it did not get enough approvals in time",
    }
}

/// The cause of a cancellation, as a clause.
pub fn why_cancelled(approval: &Approval) -> &'static str {
    match approval.cancellation.as_ref().map(|cancellation| cancellation.cause()) {
        Some(CancellationCause::Stop) => "it was stopped",
        Some(CancellationCause::Restore) => "the database was restored or failed over",
        Some(CancellationCause::Denial) => "the same operation was denied",
        Some(CancellationCause::WorkspaceMoved) => "its workspace was moved",
        Some(CancellationCause::WorkspaceTagsChanged) => "the tags of its workspace were changed",
        Some(CancellationCause::WorkspaceDeleted) => "its workspace was deleted",
        Some(CancellationCause::StricterPolicy) => "the policy became stricter",
        Some(CancellationCause::RequesterRemoved) => "its requester was removed",
        Some(CancellationCause::Unspecified) | None => "",
    }
}

/// Whether an approval was denied without a cooldown.
pub fn allows_retry(approval: &Approval) -> bool {
    approval.cooldown_end_time.is_some_and(|end| Some(end) == approval.decide_time)
}

/// When a denial's cooldown ends or has ended. `None` if it had none, or was lifted.
pub fn cooldown_end(approval: &Approval) -> Option<ProtoTimestamp> {
    let is_binding = approval.state() == ApprovalState::Denied
        && approval.follow_up.is_none()
        && !allows_retry(approval);
    approval.cooldown_end_time.filter(|_| is_binding)
}

/// The result of an approval's operation, or of an earlier run of it, as people read it.
pub fn result(approval: &Approval, result: OperationResult) -> &'static str {
    // A proxy sees only the status, and some APIs return errors in a successful response.
    let is_from_proxy = approval.display_hints.as_ref().is_some_and(|hints| hints.proxied)
        && approval.follow_up.as_ref().is_none_or(|report| report.actor == approval.consumed_by);
    match result {
        OperationResult::Succeeded if is_from_proxy => "the backend answered OK",
        OperationResult::Unspecified => "not reported",
        OperationResult::Succeeded => "succeeded",
        OperationResult::Failed => "failed",
        OperationResult::Unknown => "unknown",
    }
}

/// A used approval's [`result`] as a heading: `Failed`.
pub fn result_heading(approval: &Approval) -> String {
    let words = result(approval, approval.result());
    match approval.result() {
        OperationResult::Succeeded | OperationResult::Failed => capitalised(words),
        OperationResult::Unknown => format!("Result {words}"),
        OperationResult::Unspecified => format!("Used, result {words}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Option<ProtoTimestamp> {
        Some(ProtoTimestamp { seconds, nanos: 0 })
    }

    #[test]
    fn expired_approval_shows_the_cause() {
        let mut approval =
            Approval { expire_time: at(60), close_time: at(60), ..Default::default() };
        assert_eq!(why_expired(&approval), "nobody decided in time");
        approval.verdicts.push(Default::default());
        assert_eq!(why_expired(&approval), "it did not get enough approvals in time");
        approval.decide_time = at(30);
        assert_eq!(why_expired(&approval), "it was approved, but not used in time");
    }

    #[test]
    fn cancelled_approval_shows_the_cause() {
        for (cause, expected) in [
            (CancellationCause::Stop, "it was stopped"),
            (CancellationCause::Restore, "the database was restored or failed over"),
        ] {
            let cancellation =
                approval_api::proto::Cancellation { cause: cause.into(), ..Default::default() };
            let approval = Approval { cancellation: Some(cancellation), ..Default::default() };
            assert_eq!(why_cancelled(&approval), expected);
        }
    }
}
