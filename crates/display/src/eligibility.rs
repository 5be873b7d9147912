//! Why a reader cannot give a verdict.

use approval_api::proto::Eligibility;

/// Why the reader cannot give a verdict, without a final period. Empty if they can.
pub fn ineligible(eligibility: Eligibility) -> &'static str {
    match eligibility {
        Eligibility::Allowed => "",
        Eligibility::Unspecified => "You cannot decide this request now",
        Eligibility::NotPending => "This request is no longer pending",
        Eligibility::NotAnApprover => "Your role does not allow you to decide this request",
        Eligibility::LoginRequired => "This action requires a sign-in from the last five minutes",
        Eligibility::Unidentified => {
            "You cannot approve, because your sign-in does not identify you as a person"
        }
        Eligibility::SelfApproval => "You cannot approve your own request",
        Eligibility::SamePerson => {
            "You cannot approve, because you or someone with your name requested this. If that is \
             someone else, the policy must list you both"
        }
        Eligibility::RequestedForCaller => {
            "You cannot approve, because this was requested for you or someone with your name. If \
             that is someone else, the policy must list you both"
        }
        Eligibility::NoComparableName => {
            "You cannot approve, because your sign-in has no email address or name that shows that \
             this was requested for somebody else. Your operator can add the claim email, set \
             alias_claim, or list you in the policy's [[people]]"
        }
        Eligibility::AlreadyApproved => "You approved this request",
        Eligibility::AlreadyCounted => {
            "Someone with your name already approved this request. If that is someone else, the \
             policy must list you both"
        }
        Eligibility::GroupRequired => {
            "Your approval would not count, because you are not in a group that must still approve"
        }
        Eligibility::TermsOutdated => {
            "You cannot approve, because the policy became stricter. The requester must ask again"
        }
        Eligibility::LiftedByCaller => {
            "You cannot approve this for yourself yet, because you lifted someone else's denial"
        }
        Eligibility::NotReviewable => "Only a person can decide this request",
        Eligibility::Refused => "You cannot approve, because the policy now refuses this operation",
    }
}
