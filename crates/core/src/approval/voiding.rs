//! Voids the approving verdicts that somebody may have given with a stolen credential.

use approval_api::names::Text;
use jiff::Timestamp;

use super::{
    Approval, Decision, Event, EventKind, State, Verdict,
    people::People,
    quorum,
    transition::{change, revoke_by},
};

/// Removes the approving verdicts that `is_void` selects from a pending request, or revokes an
/// unused approval that has no quorum without them. `None`: nothing changes. Denials always stay.
///
/// The verdicts of an approved request are final, also in the database. So one that has its quorum
/// without them keeps them on record, and this must be asked again before it is consumed.
pub(super) fn void(
    approval: &Approval,
    is_void: impl Fn(&Verdict) -> bool,
    reason: &str,
    people: &People,
    now: Timestamp,
) -> Option<Event> {
    let is_void = |verdict: &Verdict| verdict.decision == Decision::Approve && is_void(verdict);
    let verdicts = &approval.status.verdicts;
    if !verdicts.iter().any(is_void) || approval.has_expired(now) {
        return None;
    }
    let kept: Vec<Verdict> = verdicts.iter().filter(|verdict| !is_void(verdict)).cloned().collect();
    let reason = Text::parse(reason).ok();
    match approval.state() {
        State::Pending => {
            let kind = EventKind::VerdictVoided;
            let event = change(approval, kind, None, now, |status| status.verdicts = kept);
            Some(Event { note: reason, ..event })
        }
        State::Approved if quorum::is_met(&approval.request, &kept, people) => None,
        State::Approved => Some(revoke_by(approval, None, reason.as_ref(), now)),
        State::Denied
        | State::Consumed
        | State::Expired
        | State::Withdrawn
        | State::Revoked
        | State::Cancelled => None,
    }
}
