//! Verdicts. Nothing else makes a request approved or denied.

use approval_api::{digest::RequestHash, names::Principal};
use jiff::{SignedDuration, Timestamp};

use super::change;
use crate::{
    approval::{
        Approval, CancelCause, Decision, Event, EventKind, Operation, State, Verdict,
        people::People, quorum, review,
    },
    duration::after,
    error::Error,
    model::series::Run,
};

/// A verdict, with the parts of its command that are checked but not stored in it.
pub(super) struct Submission {
    pub(super) verdict: Verdict,
    /// The hash of the request that the approver was shown.
    pub(super) request_hash: Option<RequestHash>,
    /// The time of the last run that the approver was shown.
    pub(super) seen_run: Option<Timestamp>,
}

/// Records a verdict. Anyone who may decide may deny, even their own request. But a denial with
/// `allow_retry` lets the requester ask again immediately, so only somebody who may approve can
/// give it.
pub(super) fn record(
    approval: &Approval,
    last_run: Option<&Run>,
    submission: Submission,
    people: &People,
) -> Result<Option<Event>, Error> {
    let Submission { verdict, request_hash, seen_run } = submission;
    let request = &approval.request;
    let can_permit = verdict.decision == Decision::Approve || verdict.allow_retry;
    if can_permit {
        quorum::may_approve(request, &verdict.actor(), people)?;
    }
    if request_hash.is_some_and(|shown| shown != request.operation.request_hash) {
        return Err(Error::HashMismatch);
    }
    if is_repeat(approval, &verdict, people) {
        return Ok(None);
    }
    if approval.state() != State::Pending {
        return Err(Error::NotPending(approval.state()));
    }
    if verdict.by_reviewer {
        review::check(approval)?;
    } else if can_permit {
        // After the check for a repeat, because the first verdict may predate this rule.
        quorum::check_recognisable(request, &verdict.actor(), people)?;
    }

    match verdict.decision {
        Decision::Deny => Ok(Some(deny(approval, &verdict))),
        Decision::Approve => {
            check_operation_matches_hash(approval)?;
            check_not_counted(approval, &verdict, people)?;
            check_last_run(approval, last_run, seen_run)?;
            approve(approval, &verdict, people).map(Some)
        }
    }
}

/// Records an approving verdict on a pending request, and approves it if that meets the quorum.
fn approve(pending: &Approval, verdict: &Verdict, people: &People) -> Result<Event, Error> {
    let request = &pending.request;
    let verdicts = verdicts_with(pending, verdict);
    quorum::check_helps(pending, verdict, &verdicts, people)?;
    let by = Some(&verdict.approver);
    let now = verdict.time;
    if !quorum::is_met(request, &verdicts, people) {
        // The verdict is recorded, but the request stays pending.
        return Ok(change(pending, EventKind::Reviewed, by, now, |status| {
            status.verdicts = verdicts;
        }));
    }
    Ok(change(pending, EventKind::Approved, by, now, |status| {
        status.verdicts = verdicts;
        status.state = State::Approved;
        status.decide_time = Some(now);
        status.expire_time = after(now, request.approved_ttl);
    }))
}

fn deny(pending: &Approval, verdict: &Verdict) -> Event {
    let now = verdict.time;
    let cooldown =
        if verdict.allow_retry { SignedDuration::ZERO } else { pending.request.deny_cooldown };
    change(pending, EventKind::Denied, Some(&verdict.approver), now, |status| {
        status.verdicts = verdicts_with(pending, verdict);
        status.state = State::Denied;
        status.decide_time = Some(now);
        status.cooldown_end = Some(after(now, cooldown));
    })
}

/// A new verdict replaces the earlier one of its principal.
fn verdicts_with(approval: &Approval, new: &Verdict) -> Vec<Verdict> {
    let others = approval.status.verdicts.iter().filter(|one| one.approver != new.approver);
    others.chain([new]).cloned().collect()
}

/// Whether a verdict has had its effect already. Its caller may have lost the response.
fn is_repeat(approval: &Approval, verdict: &Verdict, people: &People) -> bool {
    let repeated = repeated_verdicts(approval, verdict, people);
    match verdict.decision {
        Decision::Approve => {
            if !repeated.iter().any(|earlier| earlier.approver == verdict.approver) {
                return false;
            }
            // A policy reload can complete the quorum of a pending request, for example by trusting
            // an approver again. Everybody may have approved by then, so the verdict does not count
            // as a repeat: it is recorded again, which approves the request.
            let is_pending_with_quorum =
                approval.state() == State::Pending && approval.has_quorum(people);
            !is_pending_with_quorum
        }
        // Only a denial with a cooldown cancels other requests.
        Decision::Deny if has_denied_duplicate(approval, &verdict.approver) => !verdict.allow_retry,
        // A denial does not repeat a request for a change, or the other way round. Otherwise the
        // approver would rely on the wrong cooldown.
        Decision::Deny => repeated.iter().any(|earlier| earlier.allow_retry == verdict.allow_retry),
    }
}

/// Approvers read the stored operation, but calls find their approval by the stored hash. If the
/// hash is not that of the operation, approvers would read one operation and allow another.
fn check_operation_matches_hash(approval: &Approval) -> Result<(), Error> {
    let Operation { workspace_id, action, context, request_hash, .. } = &approval.request.operation;
    if RequestHash::of(workspace_id, action, context) == *request_hash {
        return Ok(());
    }
    let id = approval.id();
    Err(Error::internal(format!("the stored operation of approval {id} does not match its hash")))
}

/// Rejects an approving verdict if the same person already counts under a different principal,
/// unless the verdict adds a required group.
fn check_not_counted(approval: &Approval, verdict: &Verdict, people: &People) -> Result<(), Error> {
    let repeated = repeated_verdicts(approval, verdict, people);
    match repeated.first() {
        Some(earlier) if repeated.iter().all(|one| one.approver != verdict.approver) => {
            Err(Error::AlreadyCounted { approver: earlier.approver.clone() })
        }
        Some(_) | None => Ok(()),
    }
}

/// Whether this request was cancelled because the same approver denied another request for the same
/// operation. That happens when they deny several requests in a row. `check_other_denials`, in the
/// batch, checks that the cooldown has not ended.
fn has_denied_duplicate(approval: &Approval, approver: &Principal) -> bool {
    approval.status.closing.as_ref().is_some_and(|closing| {
        matches!(closing.cancellation, Some(CancelCause::Denial(_)))
            && closing.by.as_ref() == Some(approver)
    })
}

/// Checks that the approver of a stale request knew what ran. `seen` is the time of the last run
/// that they were shown. They may have missed later runs, but only ones that a budget allowed.
fn check_last_run(
    approval: &Approval,
    last_run: Option<&Run>,
    seen: Option<Timestamp>,
) -> Result<(), Error> {
    let Some(stale_since) = approval.status.stale_time else { return Ok(()) };
    let (Some(last), Some(seen)) = (last_run, seen) else { return Err(Error::Stale) };
    let saw_stale_warning = stale_since <= seen;
    let saw_last_consumption = last.last_consume_time.is_none_or(|time| time <= seen);
    let has_happened = seen <= last.time;
    if saw_stale_warning && saw_last_consumption && has_happened {
        Ok(())
    } else {
        Err(Error::Stale)
    }
}

/// The earlier verdicts that make `new` redundant: those of the same person, with the same
/// decision, that still count. If `new` adds a required group to a pending request, it is not
/// redundant, so the result is empty even if there are such verdicts.
fn repeated_verdicts<'a>(
    approval: &'a Approval,
    new: &Verdict,
    people: &People,
) -> Vec<&'a Verdict> {
    let earlier: Vec<&Verdict> = approval
        .status
        .verdicts
        .iter()
        .filter(|verdict| verdict.decision == new.decision)
        .filter(|verdict| people.are_same_person(&verdict.actor(), &new.actor()))
        // An earlier approval matters only if it still counts.
        .filter(|verdict| {
            new.decision == Decision::Deny || verdict.counts(&approval.request, people)
        })
        .collect();

    let mut required = approval.request.approvers_from.iter();
    let adds_group = approval.state() == State::Pending
        && required.any(|group| {
            new.groups.contains(group)
                && !earlier.iter().any(|verdict| verdict.groups.contains(group))
        });
    if adds_group { Vec::new() } else { earlier }
}
