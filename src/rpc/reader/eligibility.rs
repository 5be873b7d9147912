//! Whether a caller may decide a request. This applies the rules of `Decide`, only in advance.

use approval_api::{
    names::Text,
    proto::{Eligibility, PolicyChange},
};
use approval_core::{
    approval::{
        Approval, ApprovalView, Decision, State, lifted_denials::check_self_approval, review,
        transition::apply,
    },
    error::Error,
};
use approval_engine::auth::{VerdictInput, permissions::Rpc};
use jiff::Timestamp;

use super::Reader;

impl Reader<'_> {
    /// Whether the caller's roles permit a call about an approval.
    pub fn may_call(&self, rpc: Rpc, approval: &Approval) -> bool {
        let request = &approval.request;
        let scope = self.caller.scope_about(rpc.grants(), &request.namespace, &request.operation);
        scope.is_some_and(|scope| scope.covers(self.path(approval)))
    }

    pub fn must_log_in(&self, approval: &Approval) -> bool {
        // Login times use this server's clock.
        self.caller.confirm(&approval.request, Timestamp::now()).is_err()
    }

    /// Whether the caller may deny without a cooldown, which the requester must not.
    pub fn may_ask_for_change(&self, approval: &Approval) -> bool {
        let command = self.caller.verdict(VerdictInput {
            decision: Decision::Deny,
            reason: Text::empty(),
            request_hash: None,
            last_run: None,
            allow_retry: true,
            signature: None,
        });
        let people = &self.people_for(approval);
        self.may_deny(approval) == Eligibility::Allowed
            && self.caller.may_approve()
            && apply(approval, None, &command, None, people, self.now).answer.is_ok()
    }

    pub(super) fn may_deny(&self, approval: &Approval) -> Eligibility {
        if approval.state() != State::Pending || approval.has_expired(self.now) {
            Eligibility::NotPending
        } else if !self.may_call(Rpc::Decide, approval) {
            Eligibility::NotAnApprover
        } else if self.caller.is_reviewer() && review::check(approval).is_err() {
            Eligibility::NotReviewable
        } else if self.must_log_in(approval) {
            Eligibility::LoginRequired
        } else {
            Eligibility::Allowed
        }
    }

    /// A login is asked for last, so that nobody signs in only to be refused.
    pub(super) fn may_approve(&self, approval: &ApprovalView, change: PolicyChange) -> Eligibility {
        let caller = self.caller;
        let may_deny = self.may_deny(approval);
        if !matches!(may_deny, Eligibility::Allowed | Eligibility::LoginRequired) {
            return may_deny;
        }
        if !caller.may_approve() {
            return Eligibility::Unidentified;
        }

        match change {
            PolicyChange::Refused => return Eligibility::Refused,
            PolicyChange::Stricter => return Eligibility::TermsOutdated,
            PolicyChange::Unspecified | PolicyChange::Allowed | PolicyChange::MaybeAllowed => {}
        }

        let people = &self.people_for(approval);
        let lifted = &approval.annotations.lifted_denials;
        if check_self_approval(approval, &caller.actor(), lifted, people, self.now).is_err() {
            return Eligibility::LiftedByCaller;
        }

        let last_run = approval.annotations.last_run.as_deref();
        let command = caller.verdict(VerdictInput {
            decision: Decision::Approve,
            reason: Text::empty(),
            request_hash: None,
            last_run: last_run.map(|run| run.time),
            allow_retry: false,
            signature: None,
        });
        let effect = apply(approval, last_run, &command, None, people, self.now);

        match effect.answer {
            Err(Error::SelfApproval) => Eligibility::SelfApproval,
            Err(Error::SamePerson) => Eligibility::SamePerson,
            Err(Error::RequestedForCaller) => Eligibility::RequestedForCaller,
            Err(Error::NoComparableName) => Eligibility::NoComparableName,
            Err(Error::AlreadyCounted { .. }) => Eligibility::AlreadyCounted,
            Err(Error::GroupRequired) => Eligibility::GroupRequired,
            // The caller has the role, so their principal and their alias are two people's.
            Err(Error::NotAnApprover) => Eligibility::Unidentified,
            // The request is damaged. `Decide` then fails and logs it, and silence here would hide
            // that.
            Err(Error::Internal(_)) => may_deny,
            Err(_) => Eligibility::NotPending,
            Ok(_) if effect.events.is_empty() => Eligibility::AlreadyApproved,
            Ok(_) => may_deny,
        }
    }
}
