//! The colour of an approval's state.

use approval_api::proto::{self, ApprovalState, OperationResult, PolicyChange};

/// A state's class in the stylesheet. Only a usable approval and a good result are green.
pub(super) fn colour(summary: &proto::Approval, is_unusable: bool) -> &'static str {
    match summary.state() {
        ApprovalState::Pending => "waiting",
        ApprovalState::Approved if is_unusable => "unsure",
        ApprovalState::Approved => "yes",
        ApprovalState::Consumed => match summary.result() {
            OperationResult::Succeeded => "yes",
            OperationResult::Failed => "no",
            OperationResult::Unknown => "unsure",
            OperationResult::Unspecified => "",
        },
        ApprovalState::Denied if summary.change_requested => "unsure",
        ApprovalState::Denied | ApprovalState::Revoked => "no",
        ApprovalState::Expired
        | ApprovalState::Withdrawn
        | ApprovalState::Cancelled
        | ApprovalState::Unspecified => "",
    }
}

/// Whether the current policy prevents it from running, whoever has approved.
pub(in crate::view) fn is_outdated(summary: &proto::Approval) -> bool {
    matches!(summary.policy_change(), PolicyChange::Stricter | PolicyChange::Refused)
}

/// Whether the gate refuses everything, because the database has lost commits.
pub(super) fn has_lost_commits(summary: &proto::Approval) -> bool {
    summary.reader_view.iter().any(|view| view.database_lost_commits)
}
