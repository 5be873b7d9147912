//! Reads and checks the answers to calls.

use std::fmt::Debug;

use approval_client::proto::{ApprovalState, Outcome, RequireApprovalResponse};
use tonic::{Code, Status};
use tonic_types::StatusExt;

/// The id in a gate's answer.
pub fn id(answer: &RequireApprovalResponse) -> String {
    answer.approval.as_ref().unwrap().id.clone()
}

/// The answer's outcome and the state of its approval.
pub fn outcome_and_state(answer: &RequireApprovalResponse) -> (Outcome, ApprovalState) {
    let approval = answer.approval.as_ref().unwrap();
    (answer.outcome(), approval.state())
}

/// The code of a status and the reason in its details.
pub fn refusal(status: &Status) -> (Code, String) {
    let details = status.get_error_details();
    let reason = details.error_info().map(|info| info.reason.clone()).unwrap_or_default();
    (status.code(), reason)
}

/// Asserts that a call failed with this code, and with this reason in its `ErrorInfo`.
#[track_caller]
pub fn assert_error<T: Debug>(result: Result<T, Status>, code: Code, reason: &str) -> Status {
    let status = result.expect_err("the call should have failed");
    let (actual_code, actual_reason) = refusal(&status);

    assert_eq!(actual_reason, reason, "{status:?}");
    assert_eq!(actual_code, code, "{status:?}");
    status
}

/// Asserts that a call was refused because of a stop that Alice made with [`super::Caller::stop`].
#[track_caller]
pub fn assert_stopped<T: Debug>(result: Result<T, Status>) {
    let status = assert_error(result, Code::FailedPrecondition, "STOPPED");
    assert!(status.message().contains("tokens:alice: an agent runs wild"), "{status:?}");
}
