//! Which requests a reviewer may decide. A reviewer is a program, and the requester writes the text
//! that it reads. So it gets one attempt at an operation, and never overrules a person.

use jiff::{SignedDuration, Timestamp};

use super::{Approval, Terms, transition::after};
use crate::error::Error;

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
}
