//! The gate for operations that a budget can allow.

use jiff::Timestamp;
use uuid::Uuid;

use super::{Consumes, GateOutcome, Require, RequireInputs, stops};
use crate::{
    approval::{
        Event,
        budget::{BudgetUseEvent, Charge, EarlierUse, Excess, ExcessCause, Use, block_start},
        people::People,
    },
    duration::after,
    error::Error,
};

/// How a budget allows a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Allowance {
    /// The call uses the budget. The event must be durable before the caller gets the response.
    Used(Box<BudgetUseEvent>),
    /// An earlier call with the same idempotency key used the budget. This retry is not charged.
    Replayed,
}

/// Why a person must decide the operation even if a budget has room. `events` has the event with
/// which this call closed an outdated approval, if it closed one.
fn obstacle(
    call: &Require,
    inputs: &RequireInputs,
    events: &[Event],
    now: Timestamp,
) -> Option<ExcessCause> {
    // After a denial of `/a`, no budget allows `/a.txt`. It may be another resource, so the gate
    // does not deny it, and a person decides.
    let is_variant_denied = inputs.variant_cooldown_end.is_some_and(|end| now < end);
    if is_variant_denied || has_active_block(call, inputs, events, now) {
        Some(ExcessCause::Blocked)
    } else if inputs.stale_time().is_some() {
        Some(ExcessCause::Stale)
    } else if inputs.has_other_request_over_budget {
        Some(ExcessCause::OpenRequest)
    } else {
        None
    }
}

/// Whether the operation or a path variant has a budget block: a stored one, or one that `events`
/// start. A block's duration depends on the budget, and the longest duration applies to all of the
/// call's budgets.
fn has_active_block(
    call: &Require,
    inputs: &RequireInputs,
    events: &[Event],
    now: Timestamp,
) -> bool {
    let stored_start = inputs.block_start.max(inputs.variant_block_start);
    let Some(latest_start) = events.iter().filter_map(block_start).chain(stored_start).max() else {
        return false;
    };
    call.terms.charges.iter().any(|charge| charge.is_blocked(latest_start, now))
}

/// Answers a call from the first budget that has room. `None` if no budget can allow the call.
pub(super) fn answer_from_budget(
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
        // A call that names an approval may not use a budget instead.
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

/// Explains to approvers why the call's first budget did not allow it. If there are several causes,
/// a block comes first, then an exceeded limit, and then any other [`obstacle`].
pub(super) fn explain_excess(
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
    obstacle.map(|cause| charge.excess_without_totals(cause))
}

/// Answers a call whose idempotency key has already used a budget. As with a consumed approval, the
/// operation must be the same, no stop may have intervened, and the replay window must be open.
pub(super) fn replay(
    call: &Require,
    earlier: &EarlierUse,
    inputs: &RequireInputs,
    people: &People,
    now: Timestamp,
) -> Result<Allowance, Error> {
    let is_same_operation = earlier.request_hash == call.operation.request_hash.to_string()
        && earlier.on_behalf_of == call.operation.on_behalf_of;
    // The earlier call used a budget, so it named no approval. A call that names one is no retry.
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
