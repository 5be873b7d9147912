//! Calls that a budget can allow.

use super::*;
use crate::approval::budget::{Amount, Budget, Charge, ExcessCause, Usage};

/// A call under a budget of two calls an hour.
pub(super) fn on_a_budget() -> Require {
    let window = SignedDuration::from_hours(1);
    let budget = Budget { name: "small".into(), max_sum: None, max_calls: 2, window };
    let mut call = Require::example();
    call.terms.charges = vec![Charge { budget, amount: Amount::from(0) }];
    call
}

pub(super) fn after_calls(calls: u32) -> RequireInputs {
    RequireInputs { usages: vec![Usage { calls, ..Usage::default() }], ..no_inputs() }
}

/// `Ok` if the call uses the budget, or else the cause that its request records.
fn use_budget(inputs: &RequireInputs, now: Timestamp) -> Result<(), ExcessCause> {
    match evaluate(&on_a_budget(), inputs, &People::default(), NEW_ID, now).answer {
        Ok(GateOutcome::Allowed(Allowance::Used(_))) => Ok(()),
        Ok(GateOutcome::Pending { approval, .. }) => {
            Err(approval.request.excess.as_ref().expect("the request has a cause").cause)
        }
        answer => panic!("{answer:?}"),
    }
}

#[test]
fn a_budget_allows_calls_up_to_its_limit() {
    assert_eq!(use_budget(&after_calls(1), consume_time()), Ok(()));
    assert_eq!(use_budget(&after_calls(2), consume_time()), Err(ExcessCause::Calls));
}

#[test]
fn a_block_lasts_a_day_even_if_the_window_is_shorter() {
    let start = cooldown_end();
    let end = start + 24.hours();
    for inputs in [
        RequireInputs { block_start: Some(start), ..after_calls(0) },
        RequireInputs { variant_block_start: Some(start), ..after_calls(0) },
    ] {
        assert_eq!(use_budget(&inputs, end - 1.nanosecond()), Err(ExcessCause::Blocked));
        assert_eq!(use_budget(&inputs, end), Ok(()));
    }
}

#[test]
fn no_budget_is_used_during_the_cooldown_of_a_path_variant() {
    let end = cooldown_end();
    let inputs = RequireInputs { variant_cooldown_end: Some(end), ..after_calls(0) };
    assert_eq!(use_budget(&inputs, end - 1.nanosecond()), Err(ExcessCause::Blocked));
    assert_eq!(use_budget(&inputs, end), Ok(()));
}

#[test]
fn approvers_learn_of_a_block_rather_than_of_the_totals() {
    let inputs = RequireInputs { block_start: Some(cooldown_end()), ..after_calls(2) };
    assert_eq!(use_budget(&inputs, cooldown_end()), Err(ExcessCause::Blocked));
}

#[test]
fn a_budget_makes_a_call_depend_on_other_approvals() {
    assert!(on_a_budget().reads_other_approvals());
    assert!(!Require::example().reads_other_approvals());
}

#[test]
fn a_call_that_consumes_nothing_only_learns_that_the_budget_has_room() {
    let call = Require { consumes: Consumes::Nothing, ..on_a_budget() };
    let outcome = evaluate(&call, &after_calls(1), &People::default(), NEW_ID, consume_time());
    assert_eq!(outcome, Transition::unchanged(Ok(GateOutcome::BudgetHasRoom)));
}

#[test]
fn no_budget_is_used_while_another_request_is_over_budget() {
    let inputs = RequireInputs { has_other_request_over_budget: true, ..after_calls(0) };
    assert_eq!(use_budget(&inputs, consume_time()), Err(ExcessCause::OpenRequest));
}
