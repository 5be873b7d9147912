//! Which requests a reviewer may decide. A reviewer is a program, and the requester writes the text
//! that it reads. So it gets one attempt at an operation, and never overrules a person.

use jiff::{SignedDuration, Timestamp};

use super::{Approval, PartialApproval, Request, State, Terms};
use crate::{duration::after, error::Error};

/// How long only people decide after a [setback](ReviewHistory::last_setback).
pub const SETBACK_WINDOW: SignedDuration = SignedDuration::from_hours(24);

/// The earlier requests that can keep a new one from being reviewable, from any requester. An
/// operation includes its path variants here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReviewHistory {
    /// The latest time at which one of these happened:
    ///
    /// - The operation was denied, revoked, cancelled or withdrawn, or it expired.
    /// - Its action was denied or sent back in its workspace.
    /// - The database was restored or failed over, and so may have lost one of the above.
    pub last_setback: Option<Timestamp>,
    /// Whether the operation has an open approval. Otherwise a requester could make all its
    /// attempts at once, each on behalf of somebody else. This also covers an approval that the
    /// call itself is about to close.
    pub has_open_approval: bool,
}

/// Whether a new request is reviewable. Without its `history`, it is not.
pub(super) fn is_reviewable(
    terms: &Terms,
    history: Option<ReviewHistory>,
    is_stale: bool,
    now: Timestamp,
) -> bool {
    let Some(ReviewHistory { last_setback, has_open_approval }) = history else { return false };
    // An operation with a budget becomes a request only if the budget does not allow it.
    let is_over_budget = !terms.charges.is_empty();
    let is_after_setback = last_setback.is_some_and(|time| now < after(time, SETBACK_WINDOW));
    terms.allows_reviewer && !(is_over_budget || is_stale || is_after_setback || has_open_approval)
}

/// Checks that a reviewer may give a verdict on a pending request.
pub fn check(approval: &Approval) -> Result<(), Error> {
    let reason = if approval.status.stale_time.is_some() {
        "it is stale"
    } else if approval.request.is_reviewable {
        return Ok(());
    } else if approval.request.excess.is_some() {
        "it is over a budget"
    } else if approval.request.condition.is_none() {
        "it matched no case with reviewer = true"
    } else {
        "its case lacks reviewer = true, or it came within 24 hours after an unused request for the \
         operation, a denial of the action, or a failover"
    };
    Err(Error::NotReviewable { reason })
}

/// Checks that a reviewable request has had no [setback](ReviewHistory::last_setback) while it was
/// pending. Otherwise a reviewer could approve what a person has just sent back in another request.
///
/// `history` was read before the batch, and `changed` are the approvals of its earlier events.
pub(super) fn check_no_later_setback<'a>(
    request: &Request,
    history: Option<&ReviewHistory>,
    mut changed: impl Iterator<Item = &'a PartialApproval>,
) -> Result<(), Error> {
    let is_clear = history.is_some_and(|history| history.last_setback < Some(request.create_time));
    if is_clear && !changed.any(|other| is_setback(other, request)) {
        return Ok(());
    }
    let reason = "its action has since been denied or sent back in its workspace, or another \
                  request for its operation has ended unused";
    Err(Error::NotReviewable { reason })
}

fn is_setback(other: &PartialApproval, request: &Request) -> bool {
    let operation = &request.operation;
    let state = other.status.state;
    let is_unused = !state.is_open() && state != State::Consumed;
    let is_same_operation = other.request.denial_hash == operation.denial_hash;
    let is_same_action = other.request.operation.workspace_id == operation.workspace_id
        && other.request.operation.action == operation.action;

    other.request.namespace == request.namespace
        && (is_unused && is_same_operation || state == State::Denied && is_same_action)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_that_has_become_stale_needs_a_person() {
        let mut approval = Approval::example().with_request(|request| request.is_reviewable = true);
        assert_eq!(check(&approval), Ok(()));

        approval.status.stale_time = Some(approval.request.create_time);

        assert_eq!(check(&approval), Err(Error::NotReviewable { reason: "it is stale" }));
    }

    #[test]
    fn setback_in_the_same_batch_counts_and_so_does_a_missing_history() {
        let approval = Approval::example();
        let is_clear = |history: Option<ReviewHistory>, state| {
            let mut other = PartialApproval::from(approval.clone());
            other.status.state = state;
            check_no_later_setback(&approval.request, history.as_ref(), [&other].into_iter())
                .is_ok()
        };
        let clean = Some(ReviewHistory::default());

        assert!(is_clear(clean, State::Pending) && is_clear(clean, State::Consumed));
        assert!(!is_clear(clean, State::Denied) && !is_clear(clean, State::Revoked));
        assert!(!is_clear(None, State::Pending));
    }
}
