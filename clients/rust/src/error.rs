//! The errors of a call.

use std::{fmt, time::Duration};

use approval_api::{escape::Sentence, question};
use tonic::Status;
use tonic_types::StatusExt;

use crate::proto::Approval;

/// Why an operation must not be executed. Tell the requester about `Pending` and `Denied`, and
/// treat `Call` like your other errors.
#[derive(Debug, thiserror::Error)]
pub enum ApprovalError {
    /// The approval is pending. Retry the same operation later.
    #[error("{0}")]
    Pending(Pending),
    /// An approver denied the request.
    #[error("{0}")]
    Denied(Denied),
    /// The call failed. The variant tells a refusal, such as a stop, from an outage.
    #[error(transparent)]
    Call(#[from] Error),
}

/// A request that waits for its approvers.
#[derive(Debug)]
pub struct Pending {
    /// The request that the call created or joined.
    pub approval: Box<Approval>,
    /// The request's page in the inbox, or empty if the authority has no inbox. The link grants no
    /// access.
    pub url: String,
    /// Why it cannot be approved, such as too few approvers. Empty if the authority knows of no
    /// obstacle.
    pub blocked_reason: String,
}

impl Pending {
    /// The approver's words, if they asked for a change to the request that this one repeats.
    pub fn requested_change(&self) -> Option<&str> {
        question::of(&self.approval)
    }

    /// The message, with this advice about any question.
    pub(crate) fn message(&self, advice: &str) -> String {
        let mut message = format!("approval {} is pending", self.approval.id);
        if !self.url.is_empty() {
            message += &format!(" (approvers decide at {})", Sentence(&self.url));
        }
        if let Some(sentences) = question::sentences(&self.approval, advice) {
            message += &format!(". {sentences}");
        }
        message
    }
}

impl fmt::Display for Pending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message(question::ADVICE_WITH_WITHDRAWAL))
    }
}

/// The denial of a request.
#[derive(Debug)]
pub struct Denied {
    /// The denied approval. Another user may have requested it.
    pub approval: Box<Approval>,
    /// How long the same request stays denied.
    pub retry_after: Duration,
}

impl Denied {
    /// The reason that the approver gave.
    pub fn reason(&self) -> &str {
        self.approval.denial_reason()
    }

    /// The approver's words, if they only asked for a change.
    pub fn requested_change(&self) -> Option<&str> {
        question::of(&self.approval)
    }
}

impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = &self.approval.id;
        match question::sentences(&self.approval, question::ADVICE) {
            Some(sentences) => write!(f, "approval {id} was sent back. {sentences}"),
            None if self.approval.is_decided_by_reviewer() => {
                write!(f, "approval {id} was denied by a program: {}", Sentence(self.reason()))
            }
            None => write!(f, "approval {id} was denied: {}", Sentence(self.reason())),
        }
    }
}

/// Why a call has no valid response. Decide by the variant and [`Error::reason`], never by the
/// message.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The operation is invalid. The message lists every problem.
    #[error("invalid operation: {0}")]
    InvalidOperation(String),
    /// The authority refused the call, for example during an emergency stop. A retry fails in the
    /// same way until someone removes the cause.
    #[error("the authority refused the call: {}", .0.message())]
    Refused(Status),
    /// The authority rejected this gate's own token or certificate. That says nothing about the
    /// operation, so keep the work, and retry when the credential is fixed.
    #[error("the authority rejected the credential: {}", .0.message())]
    Unauthenticated(Status),
    /// An outage: no server answered in time, or the server failed. Retry later. The call may have
    /// taken effect, for example if the reason is `OUTCOME_UNKNOWN`.
    #[error("the authority is unavailable: {}", .0.message())]
    Unavailable(Status),
    /// The response contradicts the request or violates the API.
    #[error("the authority's response is invalid: {0}")]
    InvalidResponse(String),
}

impl Error {
    /// The authority's `ErrorReason`. Empty if the error has another source, such as a proxy.
    pub fn reason(&self) -> String {
        match self {
            Self::Refused(status) | Self::Unauthenticated(status) | Self::Unavailable(status) => {
                reason(status)
            }
            Self::InvalidOperation(_) | Self::InvalidResponse(_) => String::new(),
        }
    }

    /// The state of the approval that the call named, such as `CONSUMED`, if that caused the error.
    /// If so, do not retry the call.
    pub fn state(&self) -> Option<String> {
        self.metadata("state")
    }

    /// Why that approval was cancelled, if its state is `CANCELLED`: a `CancellationCause` without
    /// its prefix. After `RESTORE`, you may make a new request if you know that you have never
    /// used this approval.
    pub fn cancellation_cause(&self) -> Option<String> {
        self.metadata("cause")
    }

    fn metadata(&self, key: &str) -> Option<String> {
        match self {
            Self::Refused(status) => status.get_details_error_info()?.metadata.remove(key),
            Self::InvalidOperation(_)
            | Self::Unauthenticated(_)
            | Self::Unavailable(_)
            | Self::InvalidResponse(_) => None,
        }
    }
}

/// The authority's `ErrorReason` in a status. Empty if the error has another source, such as a
/// proxy.
pub fn reason(status: &Status) -> String {
    status.get_details_error_info().map(|info| info.reason).unwrap_or_default()
}
