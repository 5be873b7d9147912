//! The commands on an existing approval.

use approval_api::{
    digest::RequestHash,
    names::{Principal, Text},
};
use jiff::Timestamp;
use uuid::Uuid;

use crate::approval::{
    CancelCause, Decision, OperationResult, people::Actor, signature::Signature,
};

/// A command on an existing approval.
#[derive(Clone, Debug)]
pub enum Command {
    /// An approver's verdict.
    Decide {
        approver: Actor,
        decision: Decision,
        reason: Text,
        /// The hash of the request that the approver was shown. If given, it must be the
        /// approval's.
        request_hash: Option<RequestHash>,
        /// The [time](crate::approval::series::Run::time) of the last run that the approver was
        /// shown. Needed to approve a stale request.
        last_run: Option<Timestamp>,
        groups: Vec<Principal>,
        /// Denies without a cooldown, so the operation can be requested again immediately. Only
        /// someone who could approve may set this. Ignored when approving.
        allow_retry: bool,
        /// As in [`crate::approval::Verdict::passkeys`].
        passkeys: Vec<Uuid>,
        /// The caller has verified it.
        signature: Option<Box<Signature>>,
    },
    /// The requester withdraws a pending request, or gives back an unused approval.
    Withdraw { requester: Principal, reason: Text },
    /// An approver revokes an unused approval or a pending request.
    Revoke {
        approver: Actor,
        /// Whether the approver's credential identifies a person. Only then can they revoke a
        /// pending request.
        is_identified: bool,
        reason: Text,
    },
    /// An approver lifts a denial's cooldown, so that the operation can be requested again.
    LiftDenial { approver: Actor, reason: Text, passkeys: Vec<Uuid> },
    /// The consumer reports the operation's result. If it is unknown, an approver can settle it.
    Report {
        /// The consumer, or an approver of the action.
        reporter: Actor,
        result: OperationResult,
        detail: Text,
    },
    /// Cancels an open approval.
    Cancel { cause: CancelCause, by: Option<Actor> },
    /// Counts the verdicts again, because the policy has changed or a passkey was removed.
    Recount,
}

impl Command {
    /// The passkeys that it depends on. It is refused if one was removed.
    pub fn passkeys(&self) -> &[Uuid] {
        match self {
            Self::Decide { passkeys, .. } | Self::LiftDenial { passkeys, .. } => passkeys,
            Self::Withdraw { .. }
            | Self::Revoke { .. }
            | Self::Report { .. }
            | Self::Cancel { .. }
            | Self::Recount => &[],
        }
    }

    /// Whether it needs the confirmation that the policy requires for a decision.
    pub fn needs_confirmation(&self) -> bool {
        match self {
            Self::Decide { .. } | Self::LiftDenial { .. } => true,
            Self::Withdraw { .. }
            | Self::Revoke { .. }
            | Self::Report { .. }
            | Self::Cancel { .. }
            | Self::Recount => false,
        }
    }

    /// Whether it can lead to an operation being allowed. If so, the service must know which person
    /// issues it, and its rule must reject the requester.
    pub fn can_permit(&self) -> bool {
        match self {
            Self::Decide { decision: Decision::Approve, .. } | Self::LiftDenial { .. } => true,
            Self::Decide { decision: Decision::Deny, allow_retry, .. } => *allow_retry,
            Self::Withdraw { .. }
            | Self::Revoke { .. }
            | Self::Report { .. }
            | Self::Cancel { .. }
            | Self::Recount => false,
        }
    }
}
