//! What a person can do with an approval now, and why other actions are unavailable. This applies
//! the same rules as the calls, only in advance.

use approval_api::names::{Text, WorkspaceId};
use approval_core::{
    approval::{Approval, Decision, State, transition::apply},
    error::Error,
};
use approval_engine::auth::{Caller, permissions::Rpc};
use jiff::Timestamp;

use super::change::ApprovalChange;

const YOU_APPROVED: &str = "You approved this request";

/// What a person can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::inbox) enum Buttons {
    /// Approve or deny.
    Decide,
    /// Approve or deny, after a fresh login.
    Login,
    /// Deny only. The string says why they cannot approve.
    Deny(&'static str),
    /// Deny only, after a fresh login.
    LoginToDeny(&'static str),
    /// Change it, with a reason.
    Change(ApprovalChange),
    /// Change it, after a fresh login.
    LoginToChange(ApprovalChange),
    /// Nothing, for this reason.
    Nothing(&'static str),
}

impl Buttons {
    /// The buttons of a caller. `path` is the approval's workspace and its ancestors.
    pub(in crate::inbox) fn of(
        caller: &Caller,
        approval: &Approval,
        path: &[WorkspaceId],
        now: Timestamp,
    ) -> Self {
        let may = |rpc: Rpc| {
            let namespace = &approval.request.namespace;
            let scope = caller.scope_about(rpc.grants(), namespace, &approval.request.operation);
            scope.is_some_and(|scope| scope.covers(path))
        };
        let action = &approval.request.operation.action;
        // Login times use this server's clock.
        let must_log_in = caller.confirm(action, Timestamp::now()).is_err();
        if approval.has_expired(now) {
            return Self::Nothing("This request has expired");
        }
        if approval.state() == State::Pending {
            return match may(Rpc::Decide) {
                true => Self::of_approver(caller, approval, must_log_in, now),
                false => Self::Nothing("Your role does not allow you to decide this request"),
            };
        }
        match ApprovalChange::of(approval, caller, now).filter(|change| may(change.rpc())) {
            Some(change) if must_log_in && change.needs_confirmation() => {
                Self::LoginToChange(change)
            }
            Some(change) => Self::Change(change),
            None => Self::Nothing(""),
        }
    }

    fn of_approver(
        caller: &Caller,
        approval: &Approval,
        must_log_in: bool,
        now: Timestamp,
    ) -> Self {
        let deny = if must_log_in { Self::LoginToDeny } else { Self::Deny };
        if !caller.may_approve {
            return deny(
                "You cannot approve, because your sign-in does not identify you as a person",
            );
        }
        let last_run = approval.last_run.as_ref().map(|run| run.time);
        let command = caller.verdict(Decision::Approve, Text::empty(), None, last_run, false, None);
        let effect = apply(approval, &command, &[], caller.policy.people(), now);
        match effect.answer {
            Err(Error::SelfApproval) => deny("You cannot approve your own request"),
            Err(Error::SamePerson) => {
                deny("You cannot approve, because you or someone with your name requested this")
            }
            Err(Error::RequestedForCaller) => deny(
                "You cannot approve, because this was requested for you or someone with your name",
            ),
            Err(_) => Self::Nothing("You cannot decide this request now"),
            Ok(_) if effect.events.is_empty() => {
                let mut approvers = approval.status.verdicts.iter().map(|one| &one.approver);
                deny(if approvers.any(|approver| *approver == caller.principal) {
                    YOU_APPROVED
                } else {
                    "Someone with your name already approved this request"
                })
            }
            Ok(_)
                if !approval.would_count(
                    &caller.actor(),
                    &caller.groups,
                    caller.policy.people(),
                ) =>
            {
                deny(
                    "Your approval would not count, because you are not in a group that must still approve",
                )
            }
            Ok(_) if must_log_in => Self::Login,
            Ok(_) => Self::Decide,
        }
    }

    /// The buttons that a fresh login would give. With passkeys, the button itself asks for it.
    pub(in crate::inbox) fn after_login(self) -> Self {
        match self {
            Self::Login => Self::Decide,
            Self::LoginToDeny(why) => Self::Deny(why),
            Self::LoginToChange(change) => Self::Change(change),
            Self::Decide | Self::Deny(_) | Self::Change(_) | Self::Nothing(_) => self,
        }
    }

    /// Whether the request waits for this person.
    pub(in crate::inbox) fn is_mine(self) -> bool {
        match self {
            Self::Decide | Self::Login => true,
            Self::Deny(_)
            | Self::LoginToDeny(_)
            | Self::Change(_)
            | Self::LoginToChange(_)
            | Self::Nothing(_) => false,
        }
    }

    /// Whether the person has approved the request, which still needs others.
    pub(in crate::inbox) fn has_approved(self) -> bool {
        self.obstacle() == YOU_APPROVED
    }

    /// Why the person cannot approve. Empty if they can.
    pub(in crate::inbox) fn obstacle(self) -> &'static str {
        match self {
            Self::Deny(why) | Self::LoginToDeny(why) | Self::Nothing(why) => why,
            Self::Decide | Self::Login | Self::Change(_) | Self::LoginToChange(_) => "",
        }
    }
}
