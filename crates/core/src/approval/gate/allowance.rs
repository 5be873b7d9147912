//! The gate for operations that a budget can allow.

use jiff::Timestamp;
use uuid::Uuid;

use super::{Consumes, GateOutcome, Require, RequireInputs, stops};
use crate::{
    approval::{
        Event,
        budget::{BudgetUseEvent, Charge, EarlierUse, Excess, ExcessCause, Use, block_start},
        people::People,
        transition::after,
    },
    error::Error,
};

/// How a budget allows a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Allowance {
    /// The call uses the budget. The event must be durable before the caller gets the response.
    Used(Box<BudgetUseEvent>),
    /// The same attempt has used it before.
    Replayed,
}

/// Why no budget may allow an operation, even one that has room. `events` are those that the call
/// has caused so far.
fn obstacle(
    call: &Require,
    inputs: &RequireInputs,
    events: &[Event],
    now: Timestamp,
) -> Option<ExcessCause> {
    let stored = inputs.block_start.max(inputs.variant_block_start);
    let block = events.iter().filter_map(block_start).chain(stored).max();
    let mut charges = call.terms.charges.iter();
    // `a.txt` may really be another thing than `a`, so a person decides instead of the denial.
    let is_other_denied = inputs.variant_cooldown_end.is_some_and(|end| now < end);
    if is_other_denied
        || block.is_some_and(|start| charges.any(|charge| charge.is_blocked(start, now)))
    {
        Some(ExcessCause::Blocked)
    } else if inputs.stale_time().is_some() {
        Some(ExcessCause::Stale)
    } else {
        inputs.has_other_request_over_budget.then_some(ExcessCause::OpenRequest)
    }
}

/// Uses the first budget that has room.
pub(super) fn allow(
    call: &Require,
    inputs: &RequireInputs,
    events: &[Event],
    new_id: Uuid,
    now: Timestamp,
) -> Option<GateOutcome> {
    if obstacle(call, inputs, events, now).is_some() {
        return None;
    }
    let mut budgets = call.terms.charges.iter().zip(&inputs.usages);
    let (Charge { budget, amount }, _) =
        budgets.find(|(charge, usage)| charge.excess(usage).is_none())?;
    let operation = &call.operation;
    match call.consumes {
        Consumes::Only(_) | Consumes::PollOnly(_) => None,
        Consumes::Nothing => Some(GateOutcome::BudgetHasRoom),
        Consumes::Any => Some(GateOutcome::Allowed(Allowance::Used(Box::new(BudgetUseEvent {
            workspace_id: operation.workspace_id.clone(),
            actor: operation.requested_by.clone(),
            on_behalf_of: operation.on_behalf_of.clone(),
            reason: call.reason.clone(),
            time: now,
            used: Use {
                id: new_id,
                budget: budget.name.clone(),
                amount: amount.clone(),
                action: operation.action.clone(),
                context: operation.context.clone(),
                request_hash: operation.request_hash.to_string(),
                key: call.key.clone(),
                end_time: after(now, budget.window),
                policy_digest: call.terms.policy_digest.to_string(),
                display_digest: call.terms.display_digest.as_deref().map(str::to_owned),
                erase_time: None,
            },
        })))),
    }
}

/// Why the first budget of a call does not allow it. An earlier refusal matters most to approvers,
/// and the totals come second.
pub(super) fn excess(
    call: &Require,
    inputs: &RequireInputs,
    events: &[Event],
    now: Timestamp,
) -> Option<Excess> {
    let charge = call.terms.charges.first()?;
    let obstacle = obstacle(call, inputs, events, now);
    if obstacle != Some(ExcessCause::Blocked)
        && let Some(excess) = inputs.usages.first().and_then(|usage| charge.excess(usage))
    {
        return Some(excess);
    }
    obstacle.map(|cause| charge.refusal(cause))
}

/// Answers an attempt that has used a budget already, by the rules for a consumed approval.
pub(super) fn replay(
    call: &Require,
    earlier: &EarlierUse,
    inputs: &RequireInputs,
    people: &People,
    now: Timestamp,
) -> Result<Allowance, Error> {
    let is_same_operation = earlier.request_hash == call.operation.request_hash.to_string()
        && earlier.on_behalf_of == call.operation.on_behalf_of;
    if !is_same_operation || call.consumes.named().is_some() {
        return Err(Error::IdempotencyKeyReused);
    }
    if let Some(stop) = stops::forbidding_budget_replay(earlier, call, inputs, people) {
        return Err(Error::stopped_after_use(stop));
    }
    if !inputs.can_replay(earlier.time, now) {
        return Err(Error::IdempotencyKeySpent);
    }
    Ok(Allowance::Replayed)
}
