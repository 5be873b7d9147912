//! The gate's questions about stops: is a stop active for this call, and has one begun since a
//! given time? A resumed stop still counts for the second question, so resuming never revives an
//! earlier permission.
//!
//! [`RequireInputs::stops`] has only the stops that cover the call's workspaces. These functions
//! compare the requester and the time.

use std::sync::Arc;

use super::{Require, RequireInputs};
use crate::approval::{Approval, budget::EarlierUse, people::People, stop::Stop};

/// Whether a stop refuses a call, or cancels its approval.
pub fn is_affected_by_stop(call: &Require, inputs: &RequireInputs, people: &People) -> bool {
    active(call, inputs, people).is_some()
        || inputs.open.as_ref().is_some_and(|open| cancelling(open, call, inputs, people).is_some())
}

/// The first stop that applies to the call and has not been resumed.
pub(super) fn active<'a>(
    call: &Require,
    inputs: &'a RequireInputs,
    people: &People,
) -> Option<&'a Arc<Stop>> {
    inputs.stops.iter().find(|stop| !stop.is_resumed && applies_to_call(stop, call, people))
}

/// The first stop that cancels the call's open approval, because it has begun since the request.
pub(super) fn cancelling<'a>(
    open: &Approval,
    call: &Require,
    inputs: &'a RequireInputs,
    people: &People,
) -> Option<&'a Arc<Stop>> {
    inputs
        .stops
        .iter()
        .find(|stop| stop.cancels(open) && applies_to_call_or_approval(stop, open, call, people))
}

/// The first stop that is active, or has begun since the consumed approval was requested.
pub(super) fn forbidding_approval_replay<'a>(
    consumed: &Approval,
    call: &Require,
    inputs: &'a RequireInputs,
    people: &People,
) -> Option<&'a Arc<Stop>> {
    inputs.stops.iter().find(|stop| {
        (!stop.is_resumed || stop.is_newer_than(consumed))
            && applies_to_call_or_approval(stop, consumed, call, people)
    })
}

/// The first stop that is active, or has begun since the budget was used. A budget use records none
/// of the requester's other names, so only the call's are compared.
pub(super) fn forbidding_budget_replay<'a>(
    earlier: &EarlierUse,
    call: &Require,
    inputs: &'a RequireInputs,
    people: &People,
) -> Option<&'a Arc<Stop>> {
    inputs.stops.iter().find(|stop| {
        (!stop.is_resumed || earlier.time <= stop.stop_time) && applies_to_call(stop, call, people)
    })
}

fn applies_to_call(stop: &Stop, call: &Require, people: &People) -> bool {
    stop.applies_to(&call.requester(), call.operation.on_behalf_of.as_ref(), people)
}

/// Whether a stop applies to a call or its approval. The call may lack the names that the approval
/// was requested with.
fn applies_to_call_or_approval(
    stop: &Stop,
    approval: &Approval,
    call: &Require,
    people: &People,
) -> bool {
    applies_to_call(stop, call, people) || stop.applies_to_request(approval, people)
}
