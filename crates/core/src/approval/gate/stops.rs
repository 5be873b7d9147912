//! The gate's questions about stops.

use std::sync::Arc;

use approval_api::names::Alias;

use super::{Require, RequireInputs};
use crate::approval::{
    Approval, Operation,
    people::{Actor, People},
    stop::Stop,
};

/// The first stop that applies to the call and has not been resumed.
pub(super) fn active_stop<'a>(
    call: &Require,
    inputs: &'a RequireInputs,
    people: &People,
) -> Option<&'a Arc<Stop>> {
    let alias = call.requester_alias.as_ref();
    inputs.stops.iter().find(|stop| !stop.is_resumed && applies_to(stop, call, alias, people))
}

/// Whether a stop refuses a call, or cancels its approval.
pub fn is_affected_by_stop(call: &Require, inputs: &RequireInputs, people: &People) -> bool {
    let alias = call.requester_alias.as_ref();
    inputs.stops.iter().any(|stop| {
        !stop.is_resumed && applies_to(stop, call, alias, people)
            || inputs.open.as_ref().is_some_and(|open| cancels(stop, open, call, people))
    })
}

pub(super) fn applies_to(
    stop: &Stop,
    call: &Require,
    alias: Option<&Alias>,
    people: &People,
) -> bool {
    let Operation { requested_by, on_behalf_of, .. } = &call.operation;
    let requester = Actor { principal: requested_by.clone(), alias: alias.cloned() };
    stop.applies_to(&requester, on_behalf_of.as_ref(), people)
}

/// Whether a stop cancels a call's approval.
pub(super) fn cancels(stop: &Stop, open: &Approval, call: &Require, people: &People) -> bool {
    stop.cancels(open) && applies_to_call_or_approval(stop, open, call, people)
}

/// Whether a stop applies to a call or its approval. The call may lack the alias that the approval
/// was requested with.
pub(super) fn applies_to_call_or_approval(
    stop: &Stop,
    approval: &Approval,
    call: &Require,
    people: &People,
) -> bool {
    let aliases = [&approval.request.requester_alias, &call.requester_alias];
    aliases.into_iter().any(|alias| applies_to(stop, call, alias.as_ref(), people))
}
