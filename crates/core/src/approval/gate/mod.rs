//! The gate. A call consumes an approval, joins the pending request, finds a denial, uses a budget,
//! or creates a new request. [`evaluate`] has the order of the checks.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use self::outdated::Outdated;
pub use self::{
    allowance::Allowance,
    call::{Consumes, GateOutcome, LookupAnswer, PreviousDenial, Require, RequireInputs},
    stops::is_affected_by_stop,
};
use super::{
    Approval, ApprovalStatus, Consumption, Event, EventKind, Operation, Request, State,
    people::People,
    review,
    transition::{Transition, change, expire},
};
use crate::{
    approval::deadlines::{escalate, first_step},
    duration::after,
    error::Error,
};

mod allowance;
mod call;
mod cross_checks;
mod outdated;
mod stops;

/// How long a call with the same idempotency key gets the same answer, after its operation was
/// allowed. A key that is reused by mistake must not become a standing permission.
pub const REPLAY_WINDOW: SignedDuration = SignedDuration::from_mins(10);

/// If a request is made within this time after a denial without a cooldown, the answers for that
/// request include the denial's reason.
const PREVIOUS_DENIAL_WINDOW: SignedDuration = SignedDuration::from_hours(1);

/// Maximum number of reasons recorded for one request. Language models write a new one on each
/// attempt.
const MAX_REASONS: usize = 5;

/// Whether the workspace's placement, which is its ancestors and tags, has changed since the policy
/// chose the call's terms. Such a call needs new terms before it is [evaluated](evaluate).
pub fn has_moved(call: &Require, inputs: &RequireInputs) -> bool {
    call.terms.placement.as_deref().is_some_and(|placement| *placement != inputs.placement)
}

/// Decides a call to the gate. `new_id` is the id for a new request or a new use of a budget.
///
/// The order of the steps matters: only the last one can consume an approval, so every earlier step
/// overrides an approval.
pub fn evaluate(
    call: &Require,
    inputs: &RequireInputs,
    people: &People,
    new_id: Uuid,
    now: Timestamp,
) -> Transition<GateOutcome> {
    if let Err(mismatch) = call.check_inputs(inputs) {
        return Transition::unchanged(Err(mismatch));
    }

    // 1. Replay or repeat an earlier result: the call's idempotency key was used before, or the
    // call names an approval that it can no longer get.
    if let Some(answer) = answer_for_key(call, inputs, people, now) {
        return Transition::unchanged(override_replay(answer, call, inputs, people));
    }
    if let Some(Transition { events, answer }) = answer_for_closed(call, inputs, now) {
        return Transition { events, answer: answer.map(GateOutcome::from) };
    }

    // 2. Refuse, even if the operation has an approval.
    if let Some(stop) = stops::active(call, inputs, people) {
        return Transition::unchanged(Err(Error::stopped(stop)));
    }
    if let Some(reason) = call.terms.refusal.clone() {
        return Transition::unchanged(Err(Error::Refused { reason }));
    }
    if let Some(denial) = denial(inputs, now) {
        return Transition::unchanged(Ok(denial.into()));
    }
    if inputs.is_workspace_deleted {
        return Transition::unchanged(Err(Error::WorkspaceDeleted));
    }

    // 3. Close an outdated approval. Without a usable one, use a budget or create a request.
    let Some(open) = &inputs.open else {
        return allow_or_request(call, inputs, Vec::new(), inputs.pending, new_id, now);
    };
    if let Some(outdated) = Outdated::find(open, call, inputs, people, now) {
        let events = outdated.close(open, now).into_iter().collect();
        let pending = inputs.pending.saturating_sub(outdated.freed_places(open));
        return allow_or_request(call, inputs, events, pending, new_id, now);
    }

    // 4. Consume the approval, or join the pending request.
    match open.state() {
        State::Approved => match call.consumes {
            Consumes::Any | Consumes::Only(_) => consume(call, open, now),
            Consumes::Nothing | Consumes::PollOnly(_) => {
                Transition::unchanged(Ok(GateOutcome::Unused(open.clone())))
            }
        },
        State::Pending => join_pending(call, open, inputs, now),
        // `inputs.open` is never closed. If it were, it would count as absent.
        State::Denied
        | State::Consumed
        | State::Expired
        | State::Withdrawn
        | State::Revoked
        | State::Cancelled => {
            allow_or_request(call, inputs, Vec::new(), inputs.pending, new_id, now)
        }
    }
}

/// Adjusts the answer for a repeated idempotency key. A refusal of the policy overrides a replay.
/// If the key belongs to another operation, a stop or a refusal is reported instead of that error.
/// Whether a stop forbids the replay itself has already been checked.
fn override_replay(
    answer: Result<GateOutcome, Error>,
    call: &Require,
    inputs: &RequireInputs,
    people: &People,
) -> Result<GateOutcome, Error> {
    match (answer, stops::active(call, inputs, people), call.terms.refusal.clone()) {
        // The key belongs to another operation, and a new key would not help this one.
        (Err(Error::IdempotencyKeyReused), Some(stop), _) => Err(Error::stopped(stop)),
        (Err(Error::IdempotencyKeyReused), None, Some(reason)) => Err(Error::Refused { reason }),
        // The caller must learn that the operation may have run before the policy refused it.
        (Ok(_) | Err(Error::IdempotencyKeySpent), _, Some(reason)) => {
            Err(Error::RefusedAfterUse { reason })
        }
        (answer, _, _) => answer,
    }
}

/// Answers a call whose operation has no usable approval: a budget allows the operation, or the
/// call creates a request. `events` has the event that closed an outdated approval, if there was
/// one. `pending` is the number of requests that count towards `max_pending`.
fn allow_or_request(
    call: &Require,
    inputs: &RequireInputs,
    events: Vec<Event>,
    pending: u32,
    new_id: Uuid,
    now: Timestamp,
) -> Transition<GateOutcome> {
    // A call that names an approval may use no other. If such a call gets here, the named approval
    // has just been closed, so the call fails.
    if call.consumes.named().is_some() {
        let error = match events.last() {
            Some(closing) => unusable(&closing.approval),
            None => Error::NotApproved(State::Expired),
        };
        return Transition { events, answer: Err(error) };
    }

    let from_budget = allowance::answer_from_budget(call, inputs, &events, new_id, now);
    let stores_context = !matches!(from_budget, Some(GateOutcome::BudgetHasRoom));
    if stores_context && !call.terms.secret_fields.is_empty() {
        let error = Error::Invalid(call.terms.secret_fields.clone());
        return Transition { events, answer: Err(error) };
    }
    if let Some(outcome) = from_budget {
        return Transition { events, answer: Ok(outcome) };
    }
    if pending >= call.terms.max_pending {
        let limit = call.terms.max_pending;
        return Transition { events, answer: Err(Error::TooManyPending { limit }) };
    }
    create_request(call, inputs, new_id, now, events)
}

/// Answers a call without locks, if the answer is "pending" or "denied" and nothing has to be
/// written. `None`: the call needs [`evaluate`], with locks held.
///
/// This does not look at stops, so first check that [`is_affected_by_stop`] is false.
pub fn answer_without_locks(
    call: &Require,
    inputs: &RequireInputs,
    now: Timestamp,
) -> Option<LookupAnswer> {
    let has_used_key = inputs.consumed_with_key.is_some() || inputs.allowed_with_key.is_some();
    if has_used_key || call.terms.refusal.is_some() || call.check_inputs(inputs).is_err() {
        return None;
    }
    if let Some(outcome) = answer_for_closed(call, inputs, now) {
        return outcome.answer.ok();
    }
    if let Some(denial) = denial(inputs, now) {
        return Some(denial);
    }
    let open = inputs.open.as_ref().filter(|open| !call.terms.are_stricter_than(&open.request))?;
    let is_pending = open.state() == State::Pending && !open.has_expired(now);
    (is_pending && !adds_reason(call, open)).then(|| pending_answer(open.clone(), inputs))
}

/// The answer for a pending request. If the same requester was denied without a cooldown shortly
/// before making the request, the answer includes the reason for that denial.
fn pending_answer(pending: Approval, inputs: &RequireInputs) -> LookupAnswer {
    let request = &pending.request;
    let previous_denial = inputs
        .denial
        .as_ref()
        .filter(|denial| denial.allows_retry())
        .filter(|denial| denial.request.operation.is_same_as(&request.operation))
        .and_then(|denial| {
            let closing = denial.closing()?;
            let is_recent = request.create_time < after(closing.time, PREVIOUS_DENIAL_WINDOW);
            let reason = closing.reason.filter(|_| is_recent)?;
            Some(PreviousDenial {
                reason,
                is_change_requested: denial.is_change_requested(),
                by_reviewer: denial.is_decided_by_reviewer(),
            })
        });
    LookupAnswer::Pending { approval: pending, previous_denial }
}

/// Whether a repeated call's reason should be added to the pending request.
fn adds_reason(call: &Require, pending: &Approval) -> bool {
    let first = &pending.request.reason;
    let further = &pending.additional_reasons;
    !call.reason.is_blank()
        && call.reason != *first
        && further.len() + 1 < MAX_REASONS
        && !further.contains(&call.reason)
}

fn join_pending(
    call: &Require,
    pending: &Approval,
    inputs: &RequireInputs,
    now: Timestamp,
) -> Transition<GateOutcome> {
    if !adds_reason(call, pending) {
        return Transition::unchanged(Ok(pending_answer(pending.clone(), inputs).into()));
    }
    let requester = &call.operation.requested_by;
    let reason = &call.reason;
    let mut event = change(pending, EventKind::ReasonAdded, Some(requester), now, |_| {});
    event.approval.additional_reasons.push(reason.clone());
    let approval = event.approval.clone();
    let event = Event { note: Some(reason.clone()), ..event };
    Transition { events: vec![event], answer: Ok(pending_answer(approval, inputs).into()) }
}

/// Answers a call that names an approval which is closed or unknown. Later stops and denials do not
/// change the answer: a caller must be able to learn that its operation has run already.
///
/// Returns `None` if the call names no approval, or if it names its own open approval and that has
/// not expired.
fn answer_for_closed(
    call: &Require,
    inputs: &RequireInputs,
    now: Timestamp,
) -> Option<Transition<LookupAnswer>> {
    let id = call.consumes.named()?;
    if let Some(open) = inputs.open.as_ref().filter(|open| open.id() == id) {
        if !open.has_expired(now) {
            return None;
        }
        let answer = Err(Error::NotApproved(State::Expired));
        return Some(Transition { events: vec![expire(open, now)], answer });
    }

    let Some(named) = &inputs.named else {
        return Some(Transition::unchanged(Err(Error::ApprovalNotFound)));
    };
    let operation = &named.request.operation;

    // During its cooldown, a denial is returned to anyone who requests the same operation, so any
    // of them may name it.
    let has_same_denial_hash = operation.denial_hash == call.operation.denial_hash;
    let denial = if has_same_denial_hash { answer_during_cooldown(named, now) } else { None };
    let answer = match denial {
        Some(denial) => Ok(denial),
        None if operation.requested_by != call.operation.requested_by => {
            Err(Error::ApprovalNotFound)
        }
        None if !operation.is_same_as(&call.operation) => Err(Error::OtherOperation),
        // An agent that was paused while it waited may ask long after the cooldown, and must still
        // learn why it was denied.
        None if named.state() == State::Denied => Ok(denied_answer(named, now)),
        None => match &inputs.denial_of_named {
            Some(denial) => Ok(denied_answer(denial, now)),
            None => Err(unusable(named)),
        },
    };
    Some(Transition::unchanged(answer))
}

/// The error for a call that names a closed approval.
fn unusable(closed: &Approval) -> Error {
    closed.cancellation().map_or(Error::NotApproved(closed.state()), Error::Cancelled)
}

/// The answer for a denial, during or after its cooldown.
fn denied_answer(denial: &Approval, now: Timestamp) -> LookupAnswer {
    answer_during_cooldown(denial, now).unwrap_or_else(|| LookupAnswer::Denied {
        approval: denial.clone(),
        retry_after: SignedDuration::ZERO,
    })
}

/// Answers a call whose idempotency key has consumed an approval or used a budget before.
fn answer_for_key(
    call: &Require,
    inputs: &RequireInputs,
    people: &People,
    now: Timestamp,
) -> Option<Result<GateOutcome, Error>> {
    if let Some(consumed) = &inputs.consumed_with_key {
        return Some(replay(call, consumed, inputs, people, now));
    }
    let replayed = allowance::replay(call, inputs.allowed_with_key.as_ref()?, inputs, people, now);
    Some(replayed.map(GateOutcome::Allowed))
}

/// Answers a call whose idempotency key has already consumed an approval. An active stop forbids
/// the replay. So does a resumed stop that began after the approval was requested.
fn replay(
    call: &Require,
    consumed: &Approval,
    inputs: &RequireInputs,
    people: &People,
    now: Timestamp,
) -> Result<GateOutcome, Error> {
    let names_another = call.consumes.named().is_some_and(|id| id != consumed.id());
    if names_another || !consumed.request.operation.is_same_as(&call.operation) {
        return Err(Error::IdempotencyKeyReused);
    }
    if let Some(stop) = stops::forbidding_approval_replay(consumed, call, inputs, people) {
        return Err(Error::stopped_after_use(stop));
    }
    let Some(consumption) = &consumed.status.consumption else {
        return Err(Error::IdempotencyKeySpent);
    };
    if !inputs.can_replay(consumption.time, now)
        || consumed.status.result.is_some()
        || consumed.state() != State::Consumed
    {
        return Err(Error::IdempotencyKeySpent);
    }
    Ok(GateOutcome::Approved { approval: consumed.clone(), replayed: true })
}

/// The answer for the operation's latest denial, if that denial is still in its cooldown.
fn denial(inputs: &RequireInputs, now: Timestamp) -> Option<LookupAnswer> {
    answer_during_cooldown(inputs.denial.as_ref()?, now)
}

fn answer_during_cooldown(denial: &Approval, now: Timestamp) -> Option<LookupAnswer> {
    let retry_after = denial.status.cooldown_end?.duration_since(now);
    retry_after
        .is_positive()
        .then(|| LookupAnswer::Denied { approval: denial.clone(), retry_after })
}

fn consume(call: &Require, approved: &Approval, now: Timestamp) -> Transition<GateOutcome> {
    let by = call.operation.requested_by.clone();
    let event = change(approved, EventKind::Consumed, Some(&by), now, |status| {
        status.state = State::Consumed;
        status.consumption = Some(Consumption { time: now, by: by.clone(), key: call.key.clone() });
    });
    let approval = event.approval.clone();
    Transition {
        events: vec![event],
        answer: Ok(GateOutcome::Approved { approval, replayed: false }),
    }
}

fn create_request(
    call: &Require,
    inputs: &RequireInputs,
    new_id: Uuid,
    now: Timestamp,
    mut events: Vec<Event>,
) -> Transition<GateOutcome> {
    let terms = &call.terms;
    let stale_time = inputs.stale_time();
    let request = Request {
        id: new_id,
        namespace: call.namespace.clone(),
        operation: Operation {
            display_digest: terms.display_digest.clone(),
            ..call.operation.clone()
        },
        requester_alias: call.requester_alias.clone(),
        requester_names: call.requester_names.clone(),
        reason: call.reason.clone(),
        approvals_required: terms.approvals_required,
        approvers_from: terms.approvers_from.clone(),
        tags: terms.placement.iter().flat_map(|placement| &placement.tags).cloned().collect(),
        condition: terms.condition.clone(),
        approved_ttl: terms.approved_ttl,
        deny_cooldown: terms.deny_cooldown,
        escalate_after: terms.escalate_after.clone(),
        self_approval: terms.self_approval,
        needs_confirmation: Some(terms.needs_confirmation),
        is_reviewable: review::is_reviewable(
            terms,
            inputs.review_history,
            stale_time.is_some(),
            now,
        ),
        policy_digest: terms.policy_digest.clone(),
        series: terms.series.as_ref().map(|membership| membership.series),
        first_request_time: inputs.continuation.map(|earlier| earlier.first_request_time),
        excess: allowance::explain_excess(call, inputs, &events, now).map(Box::new),
        create_time: now,
    };

    let escalate_time = first_step(&request);
    let initial = Approval {
        request: Arc::new(request),
        status: ApprovalStatus {
            stale_time,
            ..ApprovalStatus::new(after(now, terms.pending_ttl), escalate_time)
        },
        additional_reasons: Vec::new(),
        erase_time: None,
    };

    let requester = &call.operation.requested_by;
    let requested = change(&initial, EventKind::Requested, Some(requester), now, |_| {});
    let mut approval = requested.approval.clone();
    events.push(requested);

    if let Some(parent) = &inputs.parent {
        let escalated = escalate(&approval, parent, now);
        approval = escalated.approval.clone();
        events.push(escalated);
    }

    Transition { events, answer: Ok(pending_answer(approval, inputs).into()) }
}

#[cfg(test)]
mod tests;
