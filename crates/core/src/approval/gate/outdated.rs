//! Open approvals that a call must close, instead of consuming or joining them.

use jiff::Timestamp;

use super::{Require, RequireInputs, stops};
use crate::approval::{
    Approval, CancelCause, Event, State,
    people::People,
    series::revoke_stale,
    stop::Stop,
    transition::{cancel, expire, revoke_uncounted},
};

/// Why an open approval can no longer be consumed or joined.
pub(super) enum Outdated<'a> {
    Expired,
    /// This stop began after the request. Even a resumed stop cancels the approval.
    Stopped(&'a Stop),
    /// Another operation of its series has run, and its approvers were not warned.
    Stale,
    /// The current policy sets stricter terms than the request has.
    WeakerTerms,
    /// Too few of its verdicts still count. The policy may since have declared that two principals
    /// are one person, or an approver may have lost their role or become distrusted.
    QuorumLost,
}

impl<'a> Outdated<'a> {
    /// The first reason that applies to the open approval of a call. `None` if it is still valid.
    pub(super) fn find(
        open: &Approval,
        call: &Require,
        inputs: &'a RequireInputs,
        people: &People,
        now: Timestamp,
    ) -> Option<Self> {
        if open.has_expired(now) {
            return Some(Self::Expired);
        }
        if let Some(stop) = stops::cancelling(open, call, inputs, people) {
            return Some(Self::Stopped(stop));
        }
        if missed_a_run(call, open, inputs) {
            return Some(Self::Stale);
        }
        if call.terms.are_stricter_than(&open.request) {
            return Some(Self::WeakerTerms);
        }
        if open.state() == State::Approved && !open.has_quorum(people) {
            return Some(Self::QuorumLost);
        }
        None
    }

    /// The event that closes the approval. `None` if it is closed already.
    pub(super) fn close(&self, open: &Approval, now: Timestamp) -> Option<Event> {
        match self {
            Self::Expired => Some(expire(open, now)),
            Self::Stopped(stop) => {
                cancel(open, CancelCause::Stop(stop.id), Some(&stop.creator()), now)
            }
            Self::Stale => Some(revoke_stale(open, now)),
            Self::WeakerTerms => cancel(open, CancelCause::StricterPolicy, None, now),
            Self::QuorumLost => Some(revoke_uncounted(open, now)),
        }
    }

    /// How many places under `max_pending` this call may reuse. If a pending request is closed
    /// because its terms are too weak, the new request takes its place, even at the limit.
    pub(super) fn freed_places(&self, open: &Approval) -> u32 {
        match self {
            Self::WeakerTerms => u32::from(open.state() == State::Pending),
            Self::Expired | Self::Stopped(_) | Self::Stale | Self::QuorumLost => 0,
        }
    }
}

/// Whether an approval is stale although its approvers were not warned. When an operation runs,
/// only the approvals that are stored with its series become stale. A policy reload may have put
/// the action into that series after this approval was requested.
fn missed_a_run(call: &Require, open: &Approval, inputs: &RequireInputs) -> bool {
    let current_series = call.terms.series.as_ref().map(|membership| membership.series);
    open.state() == State::Approved
        && open.request.series != current_series
        && inputs.stale_time().is_some()
}
