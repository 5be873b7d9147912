//! Changes of an approval with a reason: when the page offers each, its form, and its call.

use std::sync::Arc;

use approval_client::{
    names::{Namespace, Text},
    proto::{self, LiftDenialRequest, ReportResultRequest, RevokeApprovalRequest},
};
use jiff::Timestamp;
use uuid::Uuid;

use crate::{
    approval::{
        Approval, OperationResult, State,
        transition::{Command, apply},
    },
    auth::Caller,
    calls::ApprovalService,
    error::Error,
};

/// A change of an approval that is no longer pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// Revokes an unused approval.
    Revoke,
    /// Ends the cooldown of a denial.
    LiftDenial,
    /// Records the result of an operation, which is unknown so far.
    Report,
}

/// The words of a change's form.
pub(super) struct ChangeForm {
    /// Opens the form.
    pub(super) summary: &'static str,
    /// The effect. Empty: the summary says it all.
    pub(super) effect: &'static str,
    /// The label of the reason.
    pub(super) question: &'static str,
    pub(super) buttons: &'static [Button],
}

/// A button of a change's form.
pub(super) struct Button {
    /// The value of the field `change`.
    pub(super) value: &'static str,
    pub(super) text: &'static str,
    /// The class in the style sheet.
    pub(super) class: &'static str,
}

impl Change {
    /// The change that fits an approval, whatever the caller's roles.
    pub(super) fn of(approval: &Approval, caller: &Caller, now: Timestamp) -> Option<Self> {
        let is_unknown = approval.standing.result == Some(OperationResult::Unknown);
        match approval.state() {
            State::Approved => Some(Self::Revoke),
            State::Denied => can_lift(caller, approval, now).then_some(Self::LiftDenial),
            State::Consumed => is_unknown.then_some(Self::Report),
            State::Pending | State::Expired | State::Withdrawn | State::Revoked => None,
        }
    }

    /// The path of its call, for the table of permissions.
    pub(super) fn path(self) -> &'static str {
        match self {
            Self::Revoke => "/approvals.v1.ApprovalService/RevokeApproval",
            Self::LiftDenial => "/approvals.v1.ApprovalService/LiftDenial",
            Self::Report => "/approvals.v1.ApprovalService/ReportResult",
        }
    }

    /// Whether it gives a permission, and so needs the same confirmation as a decision.
    pub(super) fn needs_confirmation(self) -> bool {
        match self {
            Self::LiftDenial => true,
            Self::Revoke | Self::Report => false,
        }
    }

    pub(super) fn form(self) -> ChangeForm {
        match self {
            Self::Revoke => ChangeForm {
                summary: "Take the approval back",
                effect: "",
                question: "Reason",
                buttons: &[Button { value: "revoke", text: "Revoke", class: "no" }],
            },
            Self::LiftDenial => ChangeForm {
                summary: "Take the denial back",
                effect: "Then the same can be requested again. Nothing is approved by this.",
                question: "Reason",
                buttons: &[Button { value: "lift", text: "Allow new requests", class: "main" }],
            },
            Self::Report => ChangeForm {
                summary: "Record the result",
                effect: "The result is unknown. If you know it, record it. Nothing is approved by this.",
                question: "How do you know?",
                buttons: &[
                    Button { value: "failed", text: "It failed", class: "no" },
                    Button { value: "succeeded", text: "It succeeded", class: "yes" },
                ],
            },
        }
    }
}

/// Makes the call of the button with this value. `None`: no button has it.
pub(super) async fn call(
    service: Arc<ApprovalService>,
    caller: &Caller,
    button: &str,
    (namespace, id): (&Namespace, Uuid),
    reason: String,
) -> Option<Result<(), Error>> {
    let (namespace, approval_id) = (namespace.to_string(), id.to_string());
    Some(match button {
        "revoke" => {
            let request = RevokeApprovalRequest { namespace, approval_id, reason };
            service.revoke(caller.calling(Change::Revoke.path()), request).await.map(drop)
        }
        "lift" => {
            let request = LiftDenialRequest { namespace, approval_id, reason };
            service.lift_denial(caller.calling(Change::LiftDenial.path()), request).await.map(drop)
        }
        "failed" | "succeeded" => {
            let result =
                if button == "failed" { proto::Result::Failed } else { proto::Result::Succeeded };
            let result = result.into();
            let request = ReportResultRequest { namespace, approval_id, result, detail: reason };
            service.report(caller.calling(Change::Report.path()), request).await.map(drop)
        }
        _ => return None,
    })
}

/// Whether the denial is in its cooldown, and the caller was not the one who asked.
fn can_lift(caller: &Caller, approval: &Approval, now: Timestamp) -> bool {
    let command = Command::LiftDenial { approver: caller.actor(), reason: Text::empty() };
    let effect = apply(approval, &command, caller.policy.people(), now);
    caller.may_approve && !effect.events.is_empty()
}
