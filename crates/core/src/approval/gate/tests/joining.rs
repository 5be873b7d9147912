//! Calls that join a pending request.

use super::*;

#[test]
fn join_returns_only_an_unexpired_pending_request() {
    for &state in State::ALL {
        let open = Approval::example_in(state);
        let inputs = no_inputs().open(open.clone());

        let expected = match in_time(state) {
            GateEffect::Joins => {
                Some(LookupAnswer::Pending { approval: open.clone(), previous_denial: None })
            }
            GateEffect::Consumes | GateEffect::Asks | GateEffect::ExpiresItAndAsks => None,
        };

        let call = Require::example();
        assert_eq!(answer_without_locks(&call, &inputs, open.last_moment()), expected, "{state:?}");
        assert_eq!(
            answer_without_locks(&call, &inputs, open.deadline()),
            None,
            "{state:?}, expired"
        );
    }
}

#[test]
fn join_returns_a_denial_in_cooldown() {
    let now = cooldown_end() - 1.second();
    let alone = no_inputs().denial(denied());
    for inputs in [alone.clone(), alone.open(Approval::example())] {
        let refusal = answer_without_locks(&Require::example(), &inputs, now);
        assert!(matches!(refusal, Some(LookupAnswer::Denied { .. })), "{refusal:?}");
        assert_eq!(refusal.map(GateOutcome::from), call_at(&inputs, now).answer.ok());
    }
}

#[test]
fn joining_leaves_a_known_key_to_the_gate() {
    let known = no_inputs().consumed_with_key(consumed());
    for inputs in [known.clone(), known.clone().denial(denied()), known.open(Approval::example())] {
        assert_eq!(answer_without_locks(&Require::example(), &inputs, consume_time()), None);
    }
}

#[test]
fn a_pending_request_gets_up_to_five_reasons() {
    let mut open = Approval::example();
    let now = open.request.create_time;

    let asked = |open: &Approval, reason: &str| {
        let call = Require { reason: Text::parse(reason).unwrap(), ..Require::example() };
        let inputs = no_inputs().open(open.clone());
        let outcome = evaluate(&call, &inputs, &People::default(), NEW_ID, now);
        assert_eq!(
            answer_without_locks(&call, &inputs, now).is_some(),
            outcome.events.is_empty(),
            "{reason}"
        );
        outcome
    };

    for further in 1..5 {
        for known in ["", "Unused since May"] {
            assert_eq!(asked(&open, known).kinds(), [], "{known}");
        }

        let reason = format!("reason {further}");
        let outcome = asked(&open, &reason);
        let event = outcome.only_event();
        assert_eq!(event.kind, EventKind::ReasonAdded);
        assert_eq!(event.reason().map(Text::as_str), Some(&*reason));
        open = event.approval.clone();

        assert_eq!(
            outcome.answer,
            Ok(GateOutcome::Pending { approval: open.clone(), previous_denial: None })
        );
        assert_eq!(open.additional_reasons.len(), further);
        assert_eq!(asked(&open, &reason).kinds(), [], "it is known");
    }

    assert_eq!(asked(&open, "one more").kinds(), []);
}
