//! The errors of a call.

use tonic::Status;
use tonic_types::StatusExt;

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
            Self::Refused(status) | Self::Unavailable(status) => reason(status),
            Self::InvalidOperation(_) | Self::InvalidResponse(_) => String::new(),
        }
    }

    /// The state of the approval that the call named, such as `CONSUMED`, if that caused the error.
    /// If so, do not retry the call.
    pub fn state(&self) -> Option<String> {
        match self {
            Self::Refused(status) => status.get_details_error_info()?.metadata.remove("state"),
            Self::InvalidOperation(_) | Self::Unavailable(_) | Self::InvalidResponse(_) => None,
        }
    }
}

/// The authority's `ErrorReason` in a status. Empty if the error has another source, such as a
/// proxy.
pub fn reason(status: &Status) -> String {
    status.get_details_error_info().map(|info| info.reason).unwrap_or_default()
}
