//! When a caller that is waiting for a decision asks again.
//!
//! A restore or a failover cancels every open request, and can lose the newest ones. A caller that
//! was never allowed knows that it has not run, so it makes a new request, with a new idempotency
//! key, and waits for the rest of its time. Every other ending is final: a person or the policy
//! has ended the request, or another caller has used it.

use crate::proto::{Approval, CancellationCause};

/// What a caller prints or logs when it asks again.
pub const NOTICE: &str = "asking again: a database failover or restore has ended the request";

/// Who chose the idempotency key of a waiting call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// The waiting caller, so no other run has the key.
    Generated,
    /// Its user. Another run with that key may have executed, and the record may be lost.
    Given,
}

/// Why a request can no longer be waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestEnd {
    NotFound,
    /// It was cancelled with the cause `RESTORE`.
    Restore,
    Other,
}

impl RequestEnd {
    /// Reads the error of a call that named the request: its `ErrorReason` and its metadata
    /// `cause`.
    pub fn of_error(reason: &str, cause: Option<&str>) -> Self {
        match (reason, cause) {
            ("APPROVAL_NOT_FOUND", _) => Self::NotFound,
            ("NOT_APPROVED", Some("RESTORE")) => Self::Restore,
            _ => Self::Other,
        }
    }

    /// Reads the request itself.
    pub fn of_approval(approval: &Approval) -> Self {
        match approval.cancellation.as_ref().map(|cancellation| cancellation.cause()) {
            Some(CancellationCause::Restore) => Self::Restore,
            _ => Self::Other,
        }
    }

    /// Whether a caller that was waiting for the request, and was never allowed, asks again.
    pub fn should_ask_again(self, key: KeySource) -> bool {
        matches!((self, key), (Self::NotFound | Self::Restore, KeySource::Generated))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lost_request_is_made_again_and_never_with_a_given_key() {
        for (reason, cause, expected) in [
            ("NOT_APPROVED", Some("RESTORE"), true),
            ("APPROVAL_NOT_FOUND", None, true),
            ("NOT_APPROVED", Some("STOP"), false),
            ("NOT_APPROVED", Some("WORKSPACE_MOVED"), false),
            ("NOT_APPROVED", Some("UNSPECIFIED"), false),
            ("NOT_APPROVED", None, false),
            ("IDEMPOTENCY_KEY_SPENT", None, false),
            ("OUTCOME_UNKNOWN", Some("RESTORE"), false),
            ("", None, false),
        ] {
            let end = RequestEnd::of_error(reason, cause);
            assert_eq!(end.should_ask_again(KeySource::Generated), expected, "{reason} {cause:?}");
            assert!(!end.should_ask_again(KeySource::Given), "{reason} {cause:?}");
        }
    }
}
