//! The effect of each command on an approval: pure functions that return events.

use approval_api::names::{Principal, Text, WorkspaceId};
use jiff::Timestamp;

use super::{
    Approval, ApprovalStatus, CancelCause, Closing, Decision, Event, EventKind, OperationResult,
    PartialApproval, State, Verdict,
    lifted_denials::is_denied_by,
    people::{Actor, ClaimedNames, People},
    places_by_group, quorum,
};
use crate::{error::Error, model::series::Run};

mod command;
mod has_status;
mod verdict;

pub use self::command::Command;
pub(super) use self::has_status::HasStatus;

/// The effect of a command. The events are written even if the command is refused: a verdict on an
/// expired request is refused, and the expiry is recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transition<T> {
    /// The events, in order.
    pub events: Vec<Event>,
    /// The response to the caller.
    pub answer: Result<T, Error>,
}

impl<T> Transition<T> {
    pub(super) fn unchanged(answer: Result<T, Error>) -> Self {
        Self { events: Vec::new(), answer }
    }
}

/// Applies a command to an approval, using the people of the current policy.
///
/// `role_workspace` is the workspace on which the caller's role was granted. It [is stored in a
/// verdict](Verdict::role_workspace), and other commands ignore it.
///
/// `last_run` is the latest run of the approval's series. To approve a stale request, the approver
/// must have been shown a recent enough run. With `None`, that check always fails.
pub fn apply(
    approval: &Approval,
    last_run: Option<&Run>,
    command: &Command,
    role_workspace: Option<&WorkspaceId>,
    people: &People,
    now: Timestamp,
) -> Transition<Approval> {
    // An expired approval is closed before the command applies, with one exception. An approval
    // that was restored from a backup may have been used after the backup was taken. It is
    // cancelled even if it has expired, because only the cause `Restore` warns people of that.
    let is_restore = matches!(command, Command::Cancel { cause: CancelCause::Restore, .. });
    if approval.has_expired(now) && !is_restore {
        let expired = expire(approval, now);
        let after = apply(&expired.approval, last_run, command, role_workspace, people, now);
        let events = [vec![expired], after.events].concat();
        return Transition { events, answer: after.answer };
    }

    let changed = match command {
        Command::Decide {
            approver,
            decision,
            reason,
            request_hash,
            last_run: seen_run,
            groups,
            allow_retry,
            passkeys,
            signature,
        } => {
            let Actor { principal, alias, .. } = approver.clone();
            let groups = verdict_groups(approval, &principal, *decision, groups);
            let verdict = Verdict {
                by_reviewer: people.is_reviewer(&principal),
                approver: principal,
                alias,
                claimed_names: verdict_names(approval, approver),
                decision: *decision,
                allow_retry: *allow_retry && *decision == Decision::Deny,
                reason: reason.clone(),
                time: now,
                role_workspace: role_workspace.cloned(),
                groups,
                passkeys: passkeys.clone(),
                signature: signature.clone(),
            };

            let submission =
                verdict::Submission { verdict, request_hash: *request_hash, seen_run: *seen_run };
            verdict::record(approval, last_run, submission, people)
        }
        Command::Withdraw { requester, reason } => withdraw(approval, requester, reason, now),
        Command::Revoke { approver, is_identified, reason } => {
            revoke(approval, approver, *is_identified, reason, people, now)
        }
        Command::LiftDenial { approver, reason, passkeys } => {
            let lifted = lift_denial(approval, approver, reason, people, now);
            lifted.map(|event| event.map(|event| Event { passkeys: passkeys.clone(), ..event }))
        }
        Command::Report { reporter, result, detail } => {
            report(approval, reporter, *result, detail, now)
        }
        Command::Cancel { cause, by } => Ok(cancel(approval, *cause, by.as_ref(), now)),
        Command::Recount => Ok(recount(approval, people, now)),
    };

    match changed {
        Ok(None) => Transition::unchanged(Ok(approval.clone())),
        Ok(Some(event)) => {
            let answer = Ok(event.approval.clone());
            Transition { events: vec![event], answer }
        }
        Err(error) => Transition::unchanged(Err(error)),
    }
}

/// A principal's credentials can carry different groups. The verdict keeps each required group
/// that the principal has now, or had in its earlier verdict with this decision.
fn verdict_groups(
    approval: &Approval,
    approver: &Principal,
    decision: Decision,
    current_groups: &[Principal],
) -> Vec<Principal> {
    let earlier = approval.status.verdicts.iter();
    let presented: Vec<&Principal> = earlier
        .filter(|verdict| verdict.approver == *approver && verdict.decision == decision)
        .flat_map(|verdict| &verdict.groups)
        .chain(current_groups)
        .collect();

    let required = places_by_group(&*approval.request.approvers_from).into_keys();
    required.filter(|group| presented.contains(group)).cloned().collect()
}

/// A principal's credentials can also claim different names. The verdict keeps those of the verdict
/// that it replaces.
fn verdict_names(approval: &Approval, approver: &Actor) -> ClaimedNames {
    let earlier = approval.status.verdicts.iter().filter(|one| one.approver == approver.principal);
    earlier.flat_map(|one| one.claimed_names.iter()).chain(approver.claimed_names.iter()).collect()
}

fn withdraw(
    approval: &Approval,
    requester: &Principal,
    reason: &Text,
    now: Timestamp,
) -> Result<Option<Event>, Error> {
    if approval.request.operation.requested_by != *requester {
        return Err(Error::RoleMissing);
    }
    // The response to the first call may have been lost.
    if approval.state() == State::Withdrawn {
        return Ok(None);
    }
    if !approval.state().is_open() {
        return Err(Error::NotPending(approval.state()));
    }
    let requester = Actor::new(requester.clone(), None);
    let closing = closing(Some(&requester), Some(reason), now);
    Ok(Some(close(approval, EventKind::Withdrawn, State::Withdrawn, closing)))
}

/// Closes an open approval, and keeps its verdicts. A pending request can be revoked too, so it
/// does not matter whether the revocation or the last verdict commits first.
fn revoke(
    approval: &Approval,
    approver: &Actor,
    is_identified: bool,
    reason: &Text,
    people: &People,
    now: Timestamp,
) -> Result<Option<Event>, Error> {
    match approval.state() {
        State::Approved => {}
        // This closes the request before anybody can deny it with a cooldown. So it needs the same
        // checks as a denial with `allow_retry`.
        State::Pending if !is_identified => return Err(Error::NotAnApprover),
        State::Pending => {
            quorum::may_approve(&approval.request, approver, people)?;
            quorum::check_recognisable(&approval.request, approver, people)?;
        }
        // Revoking is idempotent, even if another approver revoked first.
        State::Revoked => return Ok(None),
        State::Denied | State::Consumed | State::Expired | State::Withdrawn | State::Cancelled => {
            return Err(Error::NotApproved(approval.state()));
        }
    }
    Ok(Some(revoke_by(approval, Some(approver), Some(reason), now)))
}

/// Ends a denial's cooldown. The requester may not do this, because it could then ask again
/// immediately. Nor may the person it acted for, unless that person gave the denial.
fn lift_denial(
    approval: &Approval,
    approver: &Actor,
    reason: &Text,
    people: &People,
    now: Timestamp,
) -> Result<Option<Event>, Error> {
    match quorum::check_trusted_and_not_requester(&approval.request, approver, people) {
        Err(Error::RequestedForCaller) if is_denied_by(approval, approver) => {}
        checked => checked?,
    }
    // Also with `self_approval`, which lets nobody overrule a denial of their own request.
    if let Some(person) = &approval.request.operation.on_behalf_of
        && !is_denied_by(approval, approver)
    {
        people.check_comparable(person, approver)?;
    }

    match (approval.state(), approval.status.cooldown_end) {
        // A request for a change has no cooldown, even if the clock has stepped back before it.
        (State::Denied, _) if approval.is_change_requested() => Ok(None),
        // A denial whose personal data was erased is not lifted, because the event would store a
        // name again. During a cooldown, that only happens if the entire namespace was erased.
        (State::Denied, Some(end)) if now < end && approval.erase_time.is_none() => {
            let by = Some(&approver.principal);
            let event = change(approval, EventKind::DenialLifted, by, now, |status| {
                status.cooldown_end = Some(now);
            });
            Ok(Some(Event {
                actor_alias: approver.alias.clone(),
                note: Some(reason.clone()),
                ..event
            }))
        }
        (State::Denied, _) => Ok(None),
        (state, _) => Err(Error::NotDenied(state)),
    }
}

/// Records the result of a consumed approval's operation. Only the principal that consumed the
/// approval may report the first result, and repeating the recorded result changes nothing. Anybody
/// who may call `ReportResult` for the approval can replace `Unknown`, unless the approval was
/// erased. Other results are final.
fn report(
    approval: &Approval,
    reporter: &Actor,
    result: OperationResult,
    detail: &Text,
    now: Timestamp,
) -> Result<Option<Event>, Error> {
    let Some(consumption) = &approval.status.consumption else {
        return Err(Error::NotConsumed(approval.state()));
    };
    let is_consumer = consumption.by == reporter.principal;
    match approval.status.result {
        None if is_consumer => {}
        None => return Err(Error::NotTheRequester),
        Some(recorded) if recorded == result => return Ok(None),
        // The event would add a name and a note that no later erasure removes.
        Some(recorded) if approval.erase_time.is_some() => {
            return Err(Error::ResultRecorded(recorded));
        }
        Some(OperationResult::Unknown) => {}
        Some(recorded @ (OperationResult::Succeeded | OperationResult::Failed)) => {
            return Err(Error::ResultRecorded(recorded));
        }
    }
    let by = Some(&reporter.principal);
    let event = change(approval, EventKind::ResultReported, by, now, |status| {
        status.result = Some(result);
    });
    let actor_alias = if is_consumer { None } else { reporter.alias.clone() };
    Ok(Some(Event { actor_alias, note: Some(detail.clone()), ..event }))
}

/// Cancels an approval if it is open.
///
/// A stop's reason is not copied, because not everybody who sees the approval may read it.
pub(super) fn cancel<A: HasStatus>(
    approval: &A,
    cause: CancelCause,
    by: Option<&Actor>,
    now: Timestamp,
) -> Option<Event<A>> {
    approval.status().state.is_open().then(|| {
        let closing = Closing { cancellation: Some(cause), ..closing(by, None, now) };
        close(approval, EventKind::Cancelled, State::Cancelled, closing)
    })
}

/// Closes another open approval for an operation that was denied. It revokes an approved one, and
/// cancels a pending one if the denial has a cooldown. `None` if the approval stays open.
pub(super) fn close_duplicate(
    duplicate: &PartialApproval,
    denial: &Event,
    now: Timestamp,
) -> Option<Event<PartialApproval>> {
    let denied = &denial.approval;
    let request = &duplicate.request;
    if request.denial_hash != denied.request.operation.denial_hash || request.id == denied.id() {
        return None;
    }
    let approver = denial.verdict().map(Verdict::actor);
    let by = approver.as_ref();
    if duplicate.status.has_expired(now) {
        Some(expire(duplicate, now))
    } else if duplicate.status.state == State::Approved {
        Some(revoke_by(duplicate, by, denial.verdict().map(|verdict| &verdict.reason), now))
    } else if denied.allows_retry() {
        None
    } else {
        cancel(duplicate, CancelCause::Denial(denied.id()), by, now)
    }
}

fn recount(approval: &Approval, people: &People, now: Timestamp) -> Option<Event> {
    let is_short = approval.state() == State::Approved && !approval.has_quorum(people);
    is_short.then(|| revoke_uncounted(approval, now))
}

/// Revokes an approval because too few of its verdicts count under the current policy.
pub(super) fn revoke_uncounted(approval: &Approval, now: Timestamp) -> Event {
    let reason = "too few of its approvals counted under this server's policy: an approver is \
                  distrusted, lacks the role there, or is the same person as another; ask again";
    revoke_by(approval, None, Text::parse(reason).ok().as_ref(), now)
}

pub(super) fn expire<A: HasStatus>(approval: &A, now: Timestamp) -> Event<A> {
    close(approval, EventKind::Expired, State::Expired, closing(None, None, now))
}

/// Revokes an open approval.
pub(super) fn revoke_by<A: HasStatus>(
    approval: &A,
    by: Option<&Actor>,
    reason: Option<&Text>,
    now: Timestamp,
) -> Event<A> {
    close(approval, EventKind::Revoked, State::Revoked, closing(by, reason, now))
}

fn closing(by: Option<&Actor>, reason: Option<&Text>, now: Timestamp) -> Closing {
    Closing {
        time: now,
        by: by.map(|actor| actor.principal.clone()),
        alias: by.and_then(|actor| actor.alias.clone()),
        reason: reason.cloned(),
        cancellation: None,
    }
}

/// Closes an approval that has expired, or was withdrawn, revoked or cancelled.
fn close<A: HasStatus>(approval: &A, kind: EventKind, state: State, closing: Closing) -> Event<A> {
    let event = change(approval, kind, closing.by.as_ref(), closing.time, |status| {
        status.state = state;
        status.closing = Some(Box::new(closing.clone()));
    });
    Event { actor_alias: closing.alias, note: closing.reason, ..event }
}

/// Changes an approval: increments its version and returns the event.
pub(super) fn change<A: HasStatus>(
    approval: &A,
    kind: EventKind,
    actor: Option<&Principal>,
    now: Timestamp,
    alter: impl FnOnce(&mut ApprovalStatus),
) -> Event<A> {
    let mut after = approval.clone();
    let status = after.status_mut();
    status.version += 1;
    alter(status);
    if status.state != State::Pending {
        status.escalate_time = None;
    }
    Event {
        kind,
        workspace_id: approval.workspace_id().clone(),
        approval: after,
        actor: actor.cloned(),
        actor_alias: None,
        note: None,
        passkeys: Vec::new(),
        time: now,
    }
}

#[cfg(test)]
mod tests;
