//! Changes to an approval that need a reason: when the page offers each one, its form, and its
//! call.

use approval_api::{
    names::{Namespace, Text},
    proto,
};
use approval_core::{
    approval::{
        Approval, OperationResult, State,
        transition::{Command, apply},
    },
    error::Error,
};
use approval_service::{
    extension::auth::{Caller, Rpc},
    proto::fields::FieldParser,
    rpc::ApprovalService,
};
use jiff::Timestamp;
use uuid::Uuid;

/// A change of an approval, other than a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ApprovalChange {
    /// Revokes an unused approval.
    Revoke,
    /// Revokes a request that the person has approved, and that still waits for others.
    RevokePending,
    /// Ends the cooldown of a denial.
    LiftDenial,
    /// Records the result of an operation, which is unknown so far.
    Report,
}

/// The labels of a change's form.
pub(crate) struct ChangeForm {
    /// The label that expands the form.
    pub(crate) summary: &'static str,
    /// The effect. Empty if the summary says it all.
    pub(crate) effect: &'static str,
    /// The label of the reason.
    pub(crate) question: &'static str,
    pub(crate) buttons: &'static [Button],
}

/// A button of a change's form.
pub(crate) struct Button {
    /// The value of the field `change`.
    pub(crate) value: &'static str,
    pub(crate) text: &'static str,
    /// The class in the style sheet.
    pub(crate) class: &'static str,
}

impl ApprovalChange {
    /// The change that applies to a decided approval, regardless of the caller's roles.
    pub(crate) fn of(approval: &Approval, caller: &Caller, now: Timestamp) -> Option<Self> {
        let is_unknown = approval.status.result == Some(OperationResult::Unknown);
        match approval.state() {
            State::Approved => Some(Self::Revoke),
            State::Denied => can_lift(caller, approval, now).then_some(Self::LiftDenial),
            State::Consumed => is_unknown.then_some(Self::Report),
            State::Pending
            | State::Expired
            | State::Withdrawn
            | State::Revoked
            | State::Cancelled => None,
        }
    }

    pub(crate) fn rpc(self) -> Rpc {
        match self {
            Self::Revoke | Self::RevokePending => Rpc::RevokeApproval,
            Self::LiftDenial => Rpc::LiftDenial,
            Self::Report => Rpc::ReportResult,
        }
    }

    /// Whether it grants a permission, and so needs the same confirmation as a decision.
    pub(crate) fn needs_confirmation(self) -> bool {
        match self {
            Self::LiftDenial => true,
            Self::Revoke | Self::RevokePending | Self::Report => false,
        }
    }

    pub(crate) fn form(self) -> ChangeForm {
        match self {
            Self::Revoke => ChangeForm {
                summary: "Revoke this approval",
                effect: "",
                question: "Reason",
                buttons: &[Button { value: "revoke", text: "Revoke", class: "no" }],
            },
            Self::RevokePending => ChangeForm {
                summary: "Revoke your approval",
                effect: "This closes the request for all approvers. It can be requested again.",
                ..Self::Revoke.form()
            },
            Self::LiftDenial => ChangeForm {
                summary: "Lift this denial",
                effect: "The operation can then be requested again. This does not approve it.",
                question: "Reason",
                buttons: &[Button { value: "lift", text: "Lift denial", class: "main" }],
            },
            Self::Report => ChangeForm {
                summary: "Record the result",
                effect: "The requester reported an unknown result. If you know what happened, record it.",
                question: "How do you know?",
                buttons: &[
                    Button { value: "failed", text: "It failed", class: "no" },
                    Button { value: "succeeded", text: "It succeeded", class: "yes" },
                ],
            },
        }
    }
}

/// Makes the call of the button with this value, and returns the changed approval. `None`: no
/// button has the value.
pub(crate) async fn call(
    service: &ApprovalService,
    caller: Caller,
    button: &str,
    (namespace, id): (&Namespace, Uuid),
    text: &str,
) -> Result<Option<proto::Approval>, Error> {
    let reason = || FieldParser::run(|fields| fields.reason(text));
    let detail = || FieldParser::run(|fields| fields.detail(text));
    let changed = match button {
        "revoke" => service.record_revocation(caller, namespace, id, reason()?).await,
        "lift" => service.record_lifted_denial(caller, namespace, id, reason()?).await,
        "failed" => {
            service.record_result(caller, namespace, id, OperationResult::Failed, detail()?).await
        }
        "succeeded" => {
            let result = OperationResult::Succeeded;
            service.record_result(caller, namespace, id, result, detail()?).await
        }
        _ => return Ok(None),
    };
    changed.map(Some)
}

/// Whether the denial is in its cooldown, and the rules let the caller lift it.
fn can_lift(caller: &Caller, approval: &Approval, now: Timestamp) -> bool {
    let command = Command::LiftDenial {
        approver: caller.actor(),
        reason: Text::empty(),
        passkeys: Vec::new(),
    };
    let effect = apply(approval, None, &command, None, caller.policy().people(), now);
    caller.may_approve() && !effect.events.is_empty()
}
