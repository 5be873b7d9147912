//! Calls that repeat an allowed attempt or a denied request.

use super::*;

fn after_budget_use(earlier: EarlierUse) -> RequireInputs {
    RequireInputs { allowed_with_key: Some(earlier), ..no_inputs() }
}

fn retry_naming(id: Uuid, inputs: &RequireInputs) -> Result<GateOutcome, Error> {
    let call = Require { consumes: Consumes::Only(id), ..Require::example() };
    evaluate(&call, inputs, &People::default(), NEW_ID, consume_time()).answer
}

#[test]
fn a_key_cannot_be_reused_for_another_approval() {
    let inputs = no_inputs().consumed_with_key(consumed());
    assert_eq!(retry_naming(consumed().id(), &inputs), Ok(replayed_answer()));
    assert_eq!(retry_naming(Uuid::from_u128(7), &inputs), Err(Error::IdempotencyKeyReused));
}

#[test]
fn a_budget_use_is_replayed_for_ten_minutes() {
    let inputs = after_budget_use(use_at(consume_time()));
    let end = consume_time() + 10.minutes();
    let replayed = Transition::unchanged(Ok(GateOutcome::Allowed(Allowance::Replayed)));
    assert_eq!(call_at(&inputs, end - 1.nanosecond()), replayed);
    assert_eq!(call_at(&inputs, end), spent());
}

#[test]
fn the_key_of_a_budget_use_cannot_be_reused_for_another_operation_or_an_approval() {
    let reused = Err(Error::IdempotencyKeyReused);
    let same = use_at(consume_time());
    for other in [
        EarlierUse { request_hash: "07".repeat(32), ..same.clone() },
        EarlierUse { on_behalf_of: Some(OnBehalfOf::parse("sam").unwrap()), ..same.clone() },
    ] {
        assert_eq!(call_at(&after_budget_use(other), consume_time()).answer, reused);
    }
    assert_eq!(retry_naming(Uuid::from_u128(7), &after_budget_use(same)), reused);
}

#[test]
fn an_attempt_is_not_replayed_across_a_revival_of_its_workspace() {
    let revived_at = |time| {
        let inputs = RequireInputs { replay_cutoff: Some(time), ..no_inputs() };
        call_at(&inputs.consumed_with_key(consumed()), consume_time() + 1.minute())
    };
    assert_eq!(revived_at(consume_time() - 1.nanosecond()).answer, Ok(replayed_answer()));
    assert_eq!(revived_at(consume_time()), spent());
    assert_eq!(revived_at(consume_time() + 1.nanosecond()), spent());
}

#[test]
fn a_retry_within_an_hour_gets_the_reason_of_a_denial_without_a_cooldown() {
    for is_change_requested in [false, true] {
        let mut denial = denied();
        denial.status.cooldown_end = denial.status.decide_time;
        denial.status.verdicts[0].allow_retry = is_change_requested;
        let end = denial.status.decide_time.unwrap() + 1.hour();
        let reason = denial.status.verdicts[0].reason.clone();
        let previous = PreviousDenial { reason, is_change_requested, by_reviewer: false };
        let inputs = no_inputs().denial(denial);

        for (now, expected) in [(end - 1.nanosecond(), Some(previous)), (end, None)] {
            match call_at(&inputs, now).answer {
                Ok(GateOutcome::Pending { previous_denial, .. }) => {
                    assert_eq!(previous_denial, expected, "{now}");
                }
                answer => panic!("{answer:?}"),
            }
        }
    }
}
