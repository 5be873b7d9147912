//! The gate for operations that a budget can allow.

use jiff::Timestamp;

use super::{Consumes, REPLAY_WINDOW, Require, RequireInputs, concerns};
use crate::{
    approval::{
        budget::{AllowedEvent, Charge, EarlierUse, Excess, Use},
        people::People,
        transition::after,
    },
    error::Error,
};

/// How a budget allows a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Allowance {
    /// The call uses the budget. The event must be durable before the caller hears of it.
    Used(Box<AllowedEvent>),
    /// The same attempt has used it before.
    Replayed,
    /// There is room, and the call only asks.
    Unused,
}

/// Uses the first budget that has room.
pub(super) fn allow(command: &Require, found: &RequireInputs, now: Timestamp) -> Option<Allowance> {
    // Only a person may bring back what a newer request has replaced.
    if found.replace_time.is_some() {
        return None;
    }
    let mut budgets = command.terms.charges.iter().zip(&found.usages);
    let (Charge { budget, amount }, _) =
        budgets.find(|(charge, usage)| charge.excess(usage).is_none())?;
    let operation = &command.operation;
    match command.consumes {
        Consumes::Only(_) => None,
        Consumes::Nothing => Some(Allowance::Unused),
        Consumes::Any => Some(Allowance::Used(Box::new(AllowedEvent {
            workspace_id: operation.workspace_id.clone(),
            actor: operation.requested_by.clone(),
            on_behalf_of: operation.on_behalf_of.clone(),
            time: now,
            used: Use {
                budget: budget.name.clone(),
                amount: amount.clone(),
                action: operation.action.clone(),
                request_hash: operation.request_hash.to_string(),
                key: command.key.clone(),
                end_time: after(now, budget.within),
            },
        }))),
    }
}

/// Why the first budget of a call has no room.
pub(super) fn excess(command: &Require, found: &RequireInputs) -> Option<Excess> {
    command.terms.charges.first()?.excess(found.usages.first()?)
}

/// Answers an attempt that has used a budget already, by the rules for a consumed approval.
pub(super) fn replay(
    command: &Require,
    earlier: EarlierUse,
    found: &RequireInputs,
    people: &People,
    now: Timestamp,
) -> Result<Allowance, Error> {
    if !earlier.is_same_operation || command.consumes.named().is_some() {
        return Err(Error::IdempotencyKeyReused);
    }
    let alias = command.requester_alias.as_ref();
    let mut since = found.stops.iter().filter(|stop| earlier.time <= stop.stop_time);
    if let Some(stop) = since.find(|stop| concerns(stop, command, alias, people)) {
        return Err(Error::stopped(stop));
    }
    if after(earlier.time, REPLAY_WINDOW) <= now {
        return Err(Error::IdempotencyKeySpent);
    }
    Ok(Allowance::Replayed)
}
