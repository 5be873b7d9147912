//! The gate. A call consumes an approval, joins the pending request, finds a denial, uses a budget,
//! or makes a new request. The order of the checks is: stop, key, denial, open request, budget.

use std::sync::Arc;

use approval_client::names::{Alias, IdempotencyKey, Namespace, Text, WorkspaceId};
use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

pub use self::allowance::Allowance;
use super::{
    Approval, Consumption, Event, EventKind, Operation, Request, Standing, State, Terms,
    budget::{EarlierUse, Usage},
    people::{Actor, People},
    series::revoke_unwarned,
    stop::Stop,
    transition::{Outcome, after, change, end, expire, revoke_uncounted},
};
use crate::{
    approval::deadlines::{escalate, first_step},
    error::Error,
};

mod allowance;

/// How long the attempt that consumed an approval can repeat its call. A key that is reused by
/// mistake must not become a standing permission.
pub const REPLAY_WINDOW: SignedDuration = SignedDuration::from_mins(10);

/// Most reasons that are recorded for one request. Models write a new one with each attempt.
const REASONS: usize = 5;

/// The approval that a call may consume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consumes {
    /// None. The call only asks approvers.
    Nothing,
    /// Any for the operation. Without one, it asks approvers.
    #[default]
    Any,
    /// This one. If it has ended, nobody is asked again: the operation may have run already.
    Only(Uuid),
}

impl Consumes {
    /// The approval that the call names.
    pub fn named(self) -> Option<Uuid> {
        match self {
            Self::Only(id) => Some(id),
            Self::Nothing | Self::Any => None,
        }
    }
}

/// A call that asks for permission.
#[derive(Clone, Debug)]
pub struct Require {
    /// The namespace.
    pub namespace: Namespace,
    /// The operation and its requester.
    pub operation: Operation,
    /// The name that the requester's issuer vouches for.
    pub requester_alias: Option<Alias>,
    /// The reason, for approvers to read.
    pub reason: Text,
    /// The attempt.
    pub key: Option<IdempotencyKey>,
    /// The approval to consume.
    pub consumes: Consumes,
    /// The terms of the policy, for a new request.
    pub terms: Terms,
}

/// Everything in the database that bears on a call. [`gate`] needs a copy that was read under
/// locks; [`join`] does not.
#[derive(Clone, Debug, Default)]
pub struct RequireInputs {
    /// The approval that this caller consumed with the same idempotency key.
    pub consumed_with_key: Option<Approval>,
    /// The latest denial of the same, whoever asked.
    pub denial: Option<Approval>,
    /// The open approval for the same operation.
    pub open: Option<Approval>,
    /// The approval that the call names.
    pub named: Option<Approval>,
    /// The stops that are about the workspace. Also those that are over, if `consumed_with_key` is
    /// older.
    pub stops: Vec<Stop>,
    /// The workspace's parent.
    pub parent: Option<WorkspaceId>,
    /// Pending approvals in the workspace that have not expired. If that is far from the limit,
    /// approved ones count, too.
    pub pending: u32,
    /// Denials of the same workspace and action in the last 24 hours.
    pub recent_denials: u32,
    /// When a newer request replaced an earlier one for this operation.
    pub replace_time: Option<Timestamp>,
    /// The usage of each budget in [`Terms::charges`]. A budget without one allows nothing.
    pub usages: Vec<Usage>,
    /// The use of a budget by this caller with the same idempotency key.
    pub allowed_with_key: Option<EarlierUse>,
}

/// The answer to a call. A caller may execute on `Approved` and `Allowed` only.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Permission {
    /// The approval was consumed for this attempt.
    Approved {
        /// The approval.
        approval: Approval,
        /// Whether this repeats a lost response.
        replayed: bool,
    },
    /// A budget allows the operation.
    Allowed(Allowance),
    /// The request waits for a decision.
    Pending(Approval),
    /// There is an approval, and the call consumes nothing.
    Unused(Approval),
    /// The operation was denied. The cooldown is not over, or the call names the denied approval.
    Denied {
        /// The approval that was denied.
        approval: Approval,
        /// How long the cooldown lasts.
        retry_after: SignedDuration,
    },
}

/// Consumes, joins or creates. `new_id` is the id of the approval that is created, if one is.
///
/// Verdicts are counted again before an approval is consumed: since it was given, the policy may
/// have said that two principals are one person, or that an approver is distrusted.
pub fn require(
    command: &Require,
    found: &RequireInputs,
    people: &People,
    new_id: Uuid,
    now: Timestamp,
) -> Outcome<Permission> {
    let alias = command.requester_alias.as_ref();
    let is_stopped = |stop: &&Stop| !stop.is_lifted && concerns(stop, command, alias, people);
    if let Some(stop) = found.stops.iter().find(is_stopped) {
        return Outcome::unchanged(Err(Error::stopped(stop)));
    }
    if let Some(consumed) = &found.consumed_with_key {
        return Outcome::unchanged(replay(command, consumed, found, people, now));
    }
    if let Some(earlier) = found.allowed_with_key {
        let replayed = allowance::replay(command, earlier, found, people, now);
        return Outcome::unchanged(replayed.map(Permission::Allowed));
    }
    if let Some(refusal) = refusal(found, now) {
        return Outcome::unchanged(Ok(refusal));
    }
    if let Some(id) = command.consumes.named()
        && found.open.as_ref().is_none_or(|open| open.id() != id)
    {
        return Outcome::unchanged(answer_for_closed(command, found));
    }
    let mut events = Vec::new();
    if let Some(open) = &found.open {
        if open.has_expired(now) {
            events.push(expire(open, now));
        } else if let Some(stop) = found.stops.iter().find(|stop| ends(stop, open, command, people))
        {
            events.extend(end(open, Some(&stop.stopped_by), Some(&stop.reason), now));
        } else if let Some(revoked) = revoke_unwarned(open, found.replace_time, now) {
            events.push(revoked);
        } else {
            match open.state() {
                State::Pending => return join_pending(command, open, now),
                State::Approved if open.is_approved_by_enough(people) => {
                    return match command.consumes {
                        Consumes::Nothing => {
                            Outcome::unchanged(Ok(Permission::Unused(open.clone())))
                        }
                        Consumes::Any | Consumes::Only(_) => consume(command, open, now),
                    };
                }
                State::Approved => events.push(revoke_uncounted(open, now)),
                // Closed approvals do not matter here.
                State::Denied
                | State::Consumed
                | State::Expired
                | State::Withdrawn
                | State::Revoked => {}
            }
        }
    }
    if command.consumes.named().is_some() {
        // The approval has just ended.
        let ended = events.last().map_or(State::Expired, |event| event.approval.state());
        return Outcome { events, answer: Err(Error::NotApproved(ended)) };
    }
    if let Some(allowance) = allowance::allow(command, found, now) {
        return Outcome { events, answer: Ok(Permission::Allowed(allowance)) };
    }
    if found.pending >= command.terms.max_pending {
        let limit = command.terms.max_pending;
        return Outcome { events, answer: Err(Error::TooManyPending { limit }) };
    }
    ask(command, found, new_id, now, events)
}

/// Whether a stop refuses a call, or ends its approval.
pub fn meets_stop(command: &Require, found: &RequireInputs, people: &People) -> bool {
    let alias = command.requester_alias.as_ref();
    found.stops.iter().any(|stop| {
        !stop.is_lifted && concerns(stop, command, alias, people)
            || found.open.as_ref().is_some_and(|open| ends(stop, open, command, people))
    })
}

/// The answer to a call that changes nothing and meets no stop: the pending request it joins, or
/// the denial it finds. None: the call needs [`require`], with locks held.
pub fn join(command: &Require, found: &RequireInputs, now: Timestamp) -> Option<Permission> {
    // Only a batch reads whether a key has used a budget.
    let may_be_allowed = command.key.is_some() && !command.terms.charges.is_empty();
    if found.consumed_with_key.is_some() || may_be_allowed {
        return None;
    }
    if let Some(refusal) = refusal(found, now) {
        return Some(refusal);
    }
    let open = found.open.as_ref()?;
    if command.consumes.named().is_some_and(|id| id != open.id()) {
        return None;
    }
    let is_pending = open.state() == State::Pending && !open.has_expired(now);
    (is_pending && !adds_reason(command, open)).then(|| Permission::Pending(open.clone()))
}

/// Whether approvers should see the reason of a call for the same.
fn adds_reason(command: &Require, pending: &Approval) -> bool {
    let (first, further) = (&pending.request.reason, &pending.standing.further_reasons);
    !command.reason.is_blank()
        && command.reason != *first
        && further.len() + 1 < REASONS
        && !further.contains(&command.reason)
}

fn join_pending(command: &Require, pending: &Approval, now: Timestamp) -> Outcome<Permission> {
    if !adds_reason(command, pending) {
        return Outcome::unchanged(Ok(Permission::Pending(pending.clone())));
    }
    let (requester, reason) = (&command.operation.requested_by, &command.reason);
    let event = change(pending, EventKind::ReasonAdded, Some(requester), now, |standing| {
        standing.further_reasons.push(reason.clone());
    });
    let approval = event.approval.clone();
    let event = Event { note: Some(reason.clone()), ..event };
    Outcome { events: vec![event], answer: Ok(Permission::Pending(approval)) }
}

fn concerns(stop: &Stop, command: &Require, alias: Option<&Alias>, people: &People) -> bool {
    let Operation { requested_by, on_behalf_of, .. } = &command.operation;
    let requester = Actor { principal: requested_by.clone(), alias: alias.cloned() };
    stop.concerns(&requester, on_behalf_of.as_ref(), people)
}

/// Whether a stop ends the approval of a call.
fn ends(stop: &Stop, open: &Approval, command: &Require, people: &People) -> bool {
    stop.ends(open) && bears_on(stop, open, command, people)
}

/// Whether a stop concerns a call or its approval. The call may come without the alias with which
/// the approval was requested.
fn bears_on(stop: &Stop, approval: &Approval, command: &Require, people: &People) -> bool {
    let aliases = [&approval.request.requester_alias, &command.requester_alias];
    aliases.into_iter().any(|alias| concerns(stop, command, alias.as_ref(), people))
}

/// Answers a call whose named approval is not open. A paused run can go on long after a denial, and
/// must still get the approver's reason.
fn answer_for_closed(command: &Require, found: &RequireInputs) -> Result<Permission, Error> {
    let own = |approval: &&Approval| {
        approval.request.operation.requested_by == command.operation.requested_by
    };
    match found.named.as_ref().filter(own) {
        None => Err(Error::ApprovalNotFound),
        Some(named) if !named.request.operation.is_same_as(&command.operation) => {
            Err(Error::OtherOperation)
        }
        Some(named) if named.state() == State::Denied => {
            Ok(Permission::Denied { approval: named.clone(), retry_after: SignedDuration::ZERO })
        }
        Some(named) => Err(Error::NotApproved(named.state())),
    }
}

/// Answers an attempt that has consumed an approval already. A stop has ended all attempts before
/// it, also once it is lifted.
fn replay(
    command: &Require,
    consumed: &Approval,
    found: &RequireInputs,
    people: &People,
    now: Timestamp,
) -> Result<Permission, Error> {
    let names_another = command.consumes.named().is_some_and(|id| id != consumed.id());
    if names_another || !consumed.request.operation.is_same_as(&command.operation) {
        return Err(Error::IdempotencyKeyReused);
    }
    let has_ended_it =
        |stop: &&Stop| stop.is_newer_than(consumed) && bears_on(stop, consumed, command, people);
    if let Some(stop) = found.stops.iter().find(has_ended_it) {
        return Err(Error::stopped(stop));
    }
    let Some(consumption) = &consumed.standing.consumption else {
        return Err(Error::IdempotencyKeySpent);
    };
    let over = consumption.time.checked_add(REPLAY_WINDOW).map_or(true, |end| end <= now);
    if over || consumed.standing.result.is_some() || consumed.state() != State::Consumed {
        return Err(Error::IdempotencyKeySpent);
    }
    Ok(Permission::Approved { approval: consumed.clone(), replayed: true })
}

/// The denial that stands.
///
/// Behind a proxy, a denial covers more than the request that was denied. So an approver can
/// approve another one after it.
fn refusal(found: &RequireInputs, now: Timestamp) -> Option<Permission> {
    let denial = found.denial.as_ref()?;
    let is_exception = |open: &Approval| {
        open.state() == State::Approved
            && open.request.operation.own_denial_hash().is_some()
            && open.standing.decide_time > denial.standing.decide_time
    };
    if found.open.as_ref().is_some_and(is_exception) {
        return None;
    }
    let retry_after = denial.standing.cooldown_end?.duration_since(now);
    retry_after.is_positive().then(|| Permission::Denied { approval: denial.clone(), retry_after })
}

fn consume(command: &Require, approved: &Approval, now: Timestamp) -> Outcome<Permission> {
    let by = command.operation.requested_by.clone();
    let event = change(approved, EventKind::Consumed, Some(&by), now, |standing| {
        standing.state = State::Consumed;
        standing.consumption =
            Some(Consumption { time: now, by: by.clone(), key: command.key.clone() });
    });
    let approval = event.approval.clone();
    Outcome { events: vec![event], answer: Ok(Permission::Approved { approval, replayed: false }) }
}

fn ask(
    command: &Require,
    found: &RequireInputs,
    new_id: Uuid,
    now: Timestamp,
    mut events: Vec<Event>,
) -> Outcome<Permission> {
    let terms = &command.terms;
    let request = Request {
        id: new_id,
        namespace: command.namespace.clone(),
        operation: command.operation.clone(),
        requester_alias: command.requester_alias.clone(),
        reason: command.reason.clone(),
        approvals_required: terms.approvals_required,
        approvers_from: terms.approvers_from.clone(),
        condition: terms.condition.clone(),
        approved_ttl: terms.approved_ttl,
        deny_cooldown: terms.deny_cooldown,
        escalate_after: terms.escalate_after.clone(),
        self_approval: terms.self_approval,
        policy_digest: terms.policy_digest.clone(),
        recent_denials: found.recent_denials,
        series: terms.series,
        excess: allowance::excess(command, found).map(Box::new),
        create_time: now,
    };
    let escalate_time = first_step(&request);
    let unborn = Approval {
        request: Arc::new(request),
        standing: Standing {
            replace_time: found.replace_time,
            ..Standing::new(after(now, terms.pending_ttl), escalate_time)
        },
    };
    let requester = &command.operation.requested_by;
    let requested = change(&unborn, EventKind::Requested, Some(requester), now, |_| {});
    let mut approval = requested.approval.clone();
    events.push(requested);
    if let Some(parent) = &found.parent {
        let escalated = escalate(&approval, parent, now);
        approval = escalated.approval.clone();
        events.push(escalated);
    }
    Outcome { events, answer: Ok(Permission::Pending(approval)) }
}

#[cfg(test)]
mod tests;
