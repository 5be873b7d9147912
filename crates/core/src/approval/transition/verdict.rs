//! Verdicts. Nothing else makes a request approved or denied.

use approval_api::{digest::RequestHash, names::Principal};
use jiff::{SignedDuration, Timestamp};

use super::{after, change};
use crate::{
    approval::{
        Approval, CancelCause, Decision, Event, EventKind, State, Verdict, people::People, quorum,
    },
    error::Error,
    model::series::Run,
};

/// Records a verdict. Anyone who may decide may deny, even their own request, but a requester
/// cannot choose a denial without a cooldown.
pub(super) fn decide(
    approval: &Approval,
    last_run: Option<&Run>,
    verdict: Verdict,
    request_hash: Option<RequestHash>,
    seen_run: Option<Timestamp>,
    allow_retry: bool,
    people: &People,
) -> Result<Option<Event>, Error> {
    let request = &approval.request;
    let approver = verdict.actor();
    let decision = verdict.decision;
    let now = verdict.time;
    let cooldown = if allow_retry { SignedDuration::ZERO } else { request.deny_cooldown };
    if decision == Decision::Approve || allow_retry {
        quorum::may_approve(request, &approver, people)?;
    }
    if request_hash.is_some_and(|shown| shown != request.operation.request_hash) {
        return Err(Error::HashMismatch);
    }
    // The other kind of denial is not a retry: its caller would rely on the wrong cooldown.
    let is_other_denial =
        decision == Decision::Deny && approval.allows_retry() != cooldown.is_zero();
    let repeated = repeated_verdicts(approval, &verdict, people);
    let is_retry = match decision {
        Decision::Approve => repeated.iter().any(|earlier| earlier.approver == verdict.approver),
        Decision::Deny if has_denied_duplicate(approval, &verdict.approver) => !allow_retry,
        Decision::Deny => !is_other_denial && !repeated.is_empty(),
    };
    // A reload can complete a quorum, for example by trusting an approver again. Everybody may have
    // approved by then, so a repeated approval has to settle the request.
    let completes_quorum = is_retry
        && decision == Decision::Approve
        && approval.state() == State::Pending
        && approval.has_quorum(people);
    if is_retry && !completes_quorum {
        return Ok(None);
    }
    if approval.state() != State::Pending {
        return Err(Error::NotPending(approval.state()));
    }
    if decision == Decision::Approve {
        if let Some(earlier) = repeated.first().filter(|_| !completes_quorum) {
            return Err(Error::AlreadyCounted { approver: earlier.approver.clone() });
        }
        check_last_run(approval, last_run, seen_run)?;
    }
    let earlier = approval.status.verdicts.iter().filter(|v| v.approver != verdict.approver);
    let verdicts: Vec<Verdict> = earlier.chain([&verdict]).cloned().collect();
    if decision == Decision::Approve {
        quorum::check_helps(approval, &verdict, &verdicts, people)?;
    }
    let is_approved = quorum::is_met(request, &verdicts, people);
    let kind = match decision {
        Decision::Deny => EventKind::Denied,
        Decision::Approve if is_approved => EventKind::Approved,
        Decision::Approve => EventKind::Reviewed,
    };
    Ok(Some(change(approval, kind, Some(&approver.principal), now, |status| {
        status.verdicts = verdicts;
        match decision {
            Decision::Deny => {
                status.state = State::Denied;
                status.decide_time = Some(now);
                status.cooldown_end = Some(after(now, cooldown));
            }
            Decision::Approve if is_approved => {
                status.state = State::Approved;
                status.decide_time = Some(now);
                status.expire_time = after(now, request.approved_ttl);
            }
            Decision::Approve => {}
        }
    })))
}

/// Whether this approver's denial of another request has cancelled this one. That happens when they
/// deny a group of requests, one after the other. The batch checks that the denial is in force.
fn has_denied_duplicate(approval: &Approval, approver: &Principal) -> bool {
    approval.status.closing.as_ref().is_some_and(|closing| {
        matches!(closing.cancellation, Some(CancelCause::Denial(_)))
            && closing.by.as_ref() == Some(approver)
    })
}

/// Checks that the approver of a stale request knew what ran. `seen` is the time of the
/// last run that they were shown.
///
/// It must not be older than the run that made the request stale, because the approver then saw no
/// warning. Later runs on a budget do not matter.
fn check_last_run(
    approval: &Approval,
    last_run: Option<&Run>,
    seen: Option<Timestamp>,
) -> Result<(), Error> {
    let Some(stale_since) = approval.status.stale_time else { return Ok(()) };
    let is_current = last_run.zip(seen).is_some_and(|(last, seen)| {
        stale_since <= seen && last.last_consume_time <= Some(seen) && seen <= last.time
    });
    if is_current { Ok(()) } else { Err(Error::Stale) }
}

/// The same person's earlier verdicts with the same decision that still count. Empty if the new one
/// adds a required group.
fn repeated_verdicts<'a>(
    approval: &'a Approval,
    new: &Verdict,
    people: &People,
) -> Vec<&'a Verdict> {
    let counts = |verdict: &Verdict| {
        new.decision == Decision::Deny
            || quorum::may_approve(&approval.request, &verdict.actor(), people).is_ok()
    };
    let earlier = approval.status.verdicts.iter().filter(|verdict| {
        verdict.decision == new.decision
            && people.are_same_person(&verdict.actor(), &new.actor())
            && counts(verdict)
    });
    let earlier: Vec<&Verdict> = earlier.collect();
    let is_new = |group: &Principal| !earlier.iter().any(|verdict| verdict.groups.contains(group));
    let mut needed = approval.request.approvers_from.iter();
    let adds_group = approval.state() == State::Pending
        && needed.any(|group| new.groups.contains(group) && is_new(group));
    if adds_group { Vec::new() } else { earlier }
}
