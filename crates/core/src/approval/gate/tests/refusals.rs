//! Calls that the policy refuses.

use super::*;

const REASON: &str = "never";

fn refused(inputs: &RequireInputs, consumes: Consumes, now: Timestamp) -> Error {
    let mut call = Require { consumes, ..Require::example() };
    call.terms.refusal = Some(REASON.to_owned());
    assert_eq!(answer_without_locks(&call, inputs, now), None);
    let outcome = evaluate(&call, inputs, &People::default(), NEW_ID, now);
    assert!(outcome.events.is_empty(), "{outcome:?}");
    outcome.answer.unwrap_err()
}

#[test]
fn refusal_comes_before_requests_denials_and_approvals() {
    let approved = Approval::example_in(Approved);
    let now = Approval::example().request.create_time;
    for (inputs, consumes) in [
        (no_inputs(), Consumes::Any),
        (no_inputs().denial(denied()), Consumes::Any),
        (no_inputs().open(Approval::example()), Consumes::Any),
        (no_inputs().open(approved.clone()), Consumes::Any),
        (no_inputs().open(approved.clone()), Consumes::Nothing),
        (no_inputs().open(approved.clone()), Consumes::Only(approved.id())),
    ] {
        assert_eq!(refused(&inputs, consumes, now), Error::Refused { reason: REASON.to_owned() });
    }
}

#[test]
fn refused_retry_learns_that_it_may_have_run() {
    let used = Some(use_at(consume_time()));
    let on_a_budget = RequireInputs { allowed_with_key: used, ..no_inputs() };
    for inputs in [no_inputs().consumed_with_key(consumed()), on_a_budget] {
        for now in [consume_time(), consume_time() + REPLAY_WINDOW] {
            let expected = Error::RefusedAfterUse { reason: REASON.to_owned() };
            assert_eq!(refused(&inputs, Consumes::Any, now), expected);
        }
    }
    let named = RequireInputs { named: Some(consumed()), ..no_inputs() };
    let error = refused(&named, Consumes::Only(consumed().id()), consume_time());
    assert_eq!(error, Error::NotApproved(Consumed));
}
