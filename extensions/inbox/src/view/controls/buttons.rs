//! What a person can do with an approval now, and why other actions are unavailable.

use approval_api::proto::{self, Eligibility};
use approval_core::approval::{Approval, State};
use approval_display::ineligible;
use approval_service::rpc::reader::Reader;

use super::change::ApprovalChange;

/// What a person can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Buttons {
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
    /// `summary` is the reader's [summary](Reader::summary) of the approval.
    pub(crate) fn of(reader: &Reader<'_>, approval: &Approval, summary: &proto::Approval) -> Self {
        if approval.has_expired(reader.now()) {
            return Self::Nothing("This request has expired");
        }
        if let (State::Pending, Some(view)) = (approval.state(), &summary.reader_view) {
            return match (view.approve(), view.deny()) {
                (Eligibility::Allowed, _) => Self::Decide,
                (Eligibility::LoginRequired, _) => Self::Login,
                (why, Eligibility::Allowed) => Self::Deny(ineligible(why)),
                (why, Eligibility::LoginRequired) => Self::LoginToDeny(ineligible(why)),
                (_, why) => Self::Nothing(ineligible(why)),
            };
        }
        let change = ApprovalChange::of(approval, reader.caller(), reader.now());
        match change.filter(|change| reader.may_call(change.rpc(), approval)) {
            Some(change) if reader.must_log_in(approval) && change.needs_confirmation() => {
                Self::LoginToChange(change)
            }
            Some(change) => Self::Change(change),
            None => Self::Nothing(""),
        }
    }

    /// The buttons that a fresh login would give. With passkeys, the button itself asks for it.
    pub(crate) fn after_login(self) -> Self {
        match self {
            Self::Login => Self::Decide,
            Self::LoginToDeny(why) => Self::Deny(why),
            Self::LoginToChange(change) => Self::Change(change),
            Self::Decide | Self::Deny(_) | Self::Change(_) | Self::Nothing(_) => self,
        }
    }

    /// Whether the request waits for this person.
    pub(crate) fn is_mine(self) -> bool {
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
    pub(crate) fn has_approved(self) -> bool {
        self.disabled_reason() == ineligible(Eligibility::AlreadyApproved)
    }

    /// Why the person cannot approve. Empty if they can.
    pub(crate) fn disabled_reason(self) -> &'static str {
        match self {
            Self::Deny(why) | Self::LoginToDeny(why) | Self::Nothing(why) => why,
            Self::Decide | Self::Login | Self::Change(_) | Self::LoginToChange(_) => "",
        }
    }
}
