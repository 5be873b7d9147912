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
    /// The effect. `None` if the summary says it all.
    pub(crate) effect: Option<&'static str>,
    /// The label of the reason.
    pub(crate) question: &'static str,
    pub(crate) buttons: &'static [ChangeButton],
}

/// A button of a change's form.
#[derive(Clone, Copy)]
pub(crate) enum ChangeButton {
    Revoke,
    Lift,
    Failed,
    Succeeded,
}

impl ChangeButton {
    pub(crate) fn parse(value: &str) -> Option<Self> {
        let all = [Self::Revoke, Self::Lift, Self::Failed, Self::Succeeded];
        all.into_iter().find(|button| button.value() == value)
    }

    /// The value of the field `change`.
    pub(crate) fn value(self) -> &'static str {
        match self {
            Self::Revoke => "revoke",
            Self::Lift => "lift",
            Self::Failed => "failed",
            Self::Succeeded => "succeeded",
        }
    }

    /// The [purpose](super::draft::Draft::purpose) of the text in the button's form.
    pub(crate) fn purpose(self) -> &'static str {
        match self {
            Self::Revoke | Self::Lift | Self::Failed => self.value(),
            Self::Succeeded => Self::Failed.value(),
        }
    }

    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Revoke => "Revoke",
            Self::Lift => "Lift denial",
            Self::Failed => "It failed",
            Self::Succeeded => "It succeeded",
        }
    }

    /// What the button does, after "to".
    pub(crate) fn intent(self) -> &'static str {
        match self {
            Self::Revoke => "revoke",
            Self::Lift => "lift the denial",
            Self::Failed => "record a failure",
            Self::Succeeded => "record a success",
        }
    }

    /// The class in the style sheet.
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Revoke | Self::Failed => "no",
            Self::Lift => "main",
            Self::Succeeded => "yes",
        }
    }
}

impl ApprovalChange {
    pub(crate) fn purpose(self) -> &'static str {
        self.form().buttons[0].purpose()
    }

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
                effect: None,
                question: "Reason",
                buttons: &[ChangeButton::Revoke],
            },
            Self::RevokePending => ChangeForm {
                summary: "Revoke your approval",
                effect: Some(
                    "This closes the request for all approvers. It can be requested again.",
                ),
                ..Self::Revoke.form()
            },
            Self::LiftDenial => ChangeForm {
                summary: "Lift this denial",
                effect: Some(
                    "The operation can then be requested again. This does not approve it.",
                ),
                question: "Reason",
                buttons: &[ChangeButton::Lift],
            },
            Self::Report => ChangeForm {
                summary: "Record the result",
                effect: Some(
                    "The requester reported an unknown result. If you know what happened, record it.",
                ),
                question: "How do you know?",
                buttons: &[ChangeButton::Failed, ChangeButton::Succeeded],
            },
        }
    }
}

/// Makes a button's call, and returns the changed approval.
pub(crate) async fn call(
    service: &ApprovalService,
    caller: Caller,
    button: ChangeButton,
    (namespace, id): (&Namespace, Uuid),
    text: &str,
) -> Result<proto::Approval, Error> {
    let text = FieldParser::run(|fields| match button {
        ChangeButton::Revoke | ChangeButton::Lift => fields.reason(text),
        ChangeButton::Failed | ChangeButton::Succeeded => fields.detail(text),
    })?;

    match button {
        ChangeButton::Revoke => service.record_revocation(caller, namespace, id, text).await,
        ChangeButton::Lift => service.record_lifted_denial(caller, namespace, id, text).await,
        ChangeButton::Failed => {
            service.record_result(caller, namespace, id, OperationResult::Failed, text).await
        }
        ChangeButton::Succeeded => {
            service.record_result(caller, namespace, id, OperationResult::Succeeded, text).await
        }
    }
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
