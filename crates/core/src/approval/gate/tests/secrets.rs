//! Calls whose context holds a secret.

use super::{
    budgets::{after_calls, on_a_budget},
    *,
};
use crate::error::Violation;

fn with_secret(mut call: Require, inputs: &RequireInputs) -> Transition<GateOutcome> {
    let field = "context.password".to_owned();
    call.terms.secret_fields = vec![Violation { field, description: "is secret".to_owned() }];
    evaluate(&call, inputs, &People::default(), NEW_ID, Approval::example().request.create_time)
}

#[test]
fn secret_is_stored_in_no_request_and_no_budget_use() {
    for (call, inputs) in [
        (Require::example(), no_inputs()),
        (Require { consumes: Consumes::Nothing, ..Require::example() }, no_inputs()),
        (on_a_budget(), after_calls(0)),
        (on_a_budget(), after_calls(2)),
    ] {
        let Transition { events, answer } = with_secret(call, &inputs);

        assert!(matches!(answer, Err(Error::Invalid(_))), "{answer:?}");
        assert_eq!(events, []);
    }
}

#[test]
fn secret_changes_no_answer_that_stores_no_context() {
    for inputs in [
        no_inputs().open(Approval::example()),
        no_inputs().open(Approval::example_in(Approved)),
        no_inputs().denial(denied()),
        no_inputs().consumed_with_key(consumed()),
    ] {
        assert_eq!(with_secret(Require::example(), &inputs), call(&inputs));
    }
}
