//! Calls whose terms are stricter than those of their approval.

use super::*;

fn stricter() -> Require {
    let mut call = Require::example();
    call.terms.approvals_required = 2;
    call
}

#[test]
fn weaker_request_is_not_joined_without_locks() {
    let inputs = no_inputs().open(Approval::example());
    let now = Approval::example().request.create_time;
    assert!(answer_without_locks(&Require::example(), &inputs, now).is_some());
    assert_eq!(answer_without_locks(&stricter(), &inputs, now), None);
}

#[test]
fn successor_takes_the_place_of_a_pending_request_at_the_limit() {
    let now = Approval::example().request.create_time;
    for (state, expected) in [
        (Pending, vec![EventKind::Cancelled, EventKind::Requested]),
        (Approved, vec![EventKind::Cancelled]),
    ] {
        let inputs = no_inputs().open(Approval::example_in(state)).pending(3);
        let outcome = evaluate(&stricter(), &inputs, &People::default(), NEW_ID, now);
        assert_eq!(outcome.kinds(), expected, "{state:?}");
    }
}

#[test]
fn replay_ignores_stricter_terms() {
    let inputs = no_inputs().consumed_with_key(consumed());
    let outcome = evaluate(&stricter(), &inputs, &People::default(), NEW_ID, consume_time());
    assert_eq!(outcome, Transition::unchanged(Ok(replayed_answer())));
}
