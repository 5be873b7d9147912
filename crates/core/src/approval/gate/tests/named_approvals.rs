//! Calls that name the approval to consume.

use super::*;

#[test]
fn a_call_that_names_its_approval_makes_no_request() {
    let open = Approval::example_in(State::Approved);
    let only = |id| Require { consumes: Consumes::Only(id), ..Require::example() };
    let call = only(open.id());

    let answer = |call: &Require, inputs: &RequireInputs, now| {
        let outcome = evaluate(call, inputs, &People::default(), NEW_ID, now);
        assert!(!outcome.events.iter().any(Event::is_request), "{outcome:?}");
        outcome.answer
    };

    let inputs = no_inputs().open(open.clone());
    let consumed = answer(&call, &inputs, open.last_moment());
    assert!(matches!(consumed, Ok(GateOutcome::Approved { replayed: false, .. })), "{consumed:?}");
    let expired = Err(Error::NotApproved(State::Expired));
    assert_eq!(answer(&call, &inputs, open.deadline()), expired);

    let now = open.request.create_time;
    let another = only(Uuid::from_u128(7));
    assert_eq!(answer(&another, &inputs, now), Err(Error::ApprovalNotFound));
    assert_eq!(answer_without_locks(&another, &no_inputs().open(Approval::example()), now), None);

    for state in
        [State::Consumed, State::Expired, State::Withdrawn, State::Revoked, State::Cancelled]
    {
        let named = Some(Approval::example_in(state));
        let ended = RequireInputs { named, ..no_inputs() };
        assert_eq!(answer(&call, &ended, now), Err(Error::NotApproved(state)));
        let stranger = call.clone().by("stranger");
        assert_eq!(answer(&stranger, &ended, now), Err(Error::ApprovalNotFound));
        let mut other = call.clone();
        other.operation.on_behalf_of = Some(OnBehalfOf::parse("alice").unwrap());
        assert_eq!(answer(&other, &ended, now), Err(Error::OtherOperation));
    }
}

#[test]
fn a_call_that_names_a_denied_approval_reads_the_denial_after_the_cooldown_too() {
    let approval = Approval::example_in(State::Denied);
    let call = Require { consumes: Consumes::Only(approval.id()), ..Require::example() };
    let inputs = RequireInputs { named: Some(approval.clone()), ..no_inputs() };
    let outcome = |call| evaluate(call, &inputs, &People::default(), NEW_ID, Timestamp::MAX);
    let denied = GateOutcome::Denied { approval, retry_after: SignedDuration::ZERO };
    assert_eq!(outcome(&call), Transition::unchanged(Ok(denied)));
    let stranger = call.clone().by("stranger");
    assert_eq!(outcome(&stranger).answer, Err(Error::ApprovalNotFound));
}

#[test]
fn a_call_that_follows_an_approval_neither_consumes_nor_requests() {
    let approved = Approval::example_in(State::Approved);
    let call = Require { consumes: Consumes::PollOnly(approved.id()), ..Require::example() };
    let now = approved.last_moment();
    let outcome = |inputs| evaluate(&call, &inputs, &People::default(), NEW_ID, now);
    let unused = Transition::unchanged(Ok(GateOutcome::Unused(approved.clone())));
    assert_eq!(outcome(no_inputs().open(approved.clone())), unused);
    for state in
        [State::Consumed, State::Expired, State::Withdrawn, State::Revoked, State::Cancelled]
    {
        let ended = RequireInputs { named: Some(Approval::example_in(state)), ..no_inputs() };
        assert_eq!(outcome(ended), Transition::unchanged(Err(Error::NotApproved(state))));
    }
}

#[test]
fn any_requester_of_the_same_operation_may_name_a_denial_during_its_cooldown() {
    let inputs = RequireInputs { named: Some(denied()), ..no_inputs() };
    let retry_after = SignedDuration::from_secs(1);
    let now = cooldown_end() - retry_after;
    let answer = |call: &Require| evaluate(call, &inputs, &People::default(), NEW_ID, now).answer;
    let mut stranger = Require::example().by("stranger");
    stranger.consumes = Consumes::Only(denied().id());
    assert_eq!(answer(&stranger), Ok(GateOutcome::Denied { approval: denied(), retry_after }));
    stranger.operation.denial_hash = RequestHash::from_bytes(&[7; 32]).unwrap();
    assert_eq!(answer(&stranger), Err(Error::ApprovalNotFound));
}
