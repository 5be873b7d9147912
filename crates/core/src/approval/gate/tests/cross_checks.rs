//! Inputs and answers that belong to another call.

use approval_api::{digest::Context, names::Action};

use super::*;

/// Each changes one field, and keeps the hash.
const ALTERATIONS: [fn(&mut Request); 5] = [
    |request| request.namespace = Namespace::parse("other").unwrap(),
    |request| request.operation.workspace_id = WorkspaceId::parse("other").unwrap(),
    |request| request.operation.action = Action::parse("other").unwrap(),
    |request| request.operation.context = Context::from_canonical("{}"),
    |request| request.operation.requested_by = example_principal("other"),
];

fn for_another_person(request: &mut Request) {
    request.operation.on_behalf_of = Some(OnBehalfOf::parse("sam").unwrap());
}

fn mismatch() -> Error {
    Error::internal(format!("approval {} is for another call", Approval::example().id()))
}

#[test]
fn open_approval_of_another_call_is_never_touched() {
    for alter in ALTERATIONS.into_iter().chain([for_another_person as fn(&mut Request)]) {
        for state in [Pending, Approved] {
            let open = Approval::example_in(state).with_request(alter);
            let inputs = no_inputs().open(open.clone());
            for now in [open.last_moment(), open.deadline()] {
                assert_eq!(call_at(&inputs, now), Transition::unchanged(Err(mismatch())));
                assert_eq!(answer_without_locks(&Require::example(), &inputs, now), None);
            }
        }
    }
}

#[test]
fn approval_of_another_call_or_key_is_never_replayed() {
    let with_key = |key: Option<&str>| {
        let mut consumed = consumed();
        let key = key.map(|key| IdempotencyKey::parse(key).unwrap());
        consumed.status.consumption.as_mut().unwrap().key = key;
        consumed
    };
    let altered = ALTERATIONS.map(|alter| consumed().with_request(alter));
    for found in altered.into_iter().chain([with_key(None), with_key(Some("attempt-2"))]) {
        assert_eq!(repeat_at(&found, consume_time()), Transition::unchanged(Err(mismatch())));
    }
    let without_key = Require { key: None, ..Require::example() };
    let inputs = no_inputs().consumed_with_key(with_key(None));
    assert_eq!(without_key.check_inputs(&inputs), Err(mismatch()));
}

#[test]
fn key_of_another_operation_or_person_is_the_callers_mistake() {
    let other_hash = |request: &mut Request| {
        request.operation.request_hash = RequestHash::from_bytes(&[7; 32]).unwrap();
        request.operation.context = Context::from_canonical("{}");
    };
    for found in [consumed().with_request(other_hash), consumed().with_request(for_another_person)]
    {
        assert_eq!(repeat_at(&found, consume_time()).answer, Err(Error::IdempotencyKeyReused));
    }
}

#[test]
fn answer_that_allows_another_call_is_refused() {
    let call = Require::example();
    assert_eq!(call.check_answer(&replayed_answer()), Ok(()));
    assert_eq!(call.clone().by("other").check_answer(&replayed_answer()), Err(mismatch()));

    let on_a_budget = budgets::on_a_budget();
    let inputs = budgets::after_calls(0);
    let used = evaluate(&on_a_budget, &inputs, &People::default(), NEW_ID, consume_time());
    let used = used.answer.unwrap();
    assert_eq!(call.check_answer(&used), Ok(()));
    assert!(matches!(call.by("other").check_answer(&used), Err(Error::Internal(_))));
}
