//! Denials, and the end of their cooldown.

use super::*;

#[test]
fn a_denial_can_be_lifted_by_anybody_but_the_requester() {
    let denied = Approval::example_in(State::Denied).with_request(|request| {
        request.operation.on_behalf_of = Some(OnBehalfOf::parse("carol").unwrap());
        request.self_approval = true;
    });
    let now = denied.status.cooldown_end.unwrap() - 1.second();

    // Bob has denied it.
    for approver in ["alice", "bob"] {
        let outcome = apply(&denied, None, &lift(approver), None, &People::default(), now);
        let event = outcome.only_event();
        assert_eq!((event.kind, event.approval.state()), (EventKind::DenialLifted, State::Denied));
        assert_eq!(event.approval.status.cooldown_end, Some(now));
        assert_eq!(event.reason(), Some(&text("A mistake")));

        let again = apply(&event.approval, None, &lift(approver), None, &People::default(), now);
        assert_eq!((again.kinds(), again.answer.is_ok()), (vec![], true), "it is over");
    }

    for (approver, error) in
        [("backend", Error::SelfApproval), ("carol", Error::RequestedForCaller)]
    {
        let outcome = apply(&denied, None, &lift(approver), None, &People::default(), now);
        assert_eq!((outcome.kinds(), outcome.answer), (vec![], Err(error)), "{approver}");
    }
}

#[test]
fn a_denial_starts_the_cooldown() {
    let pending = Approval::example();
    let now = pending.last_moment();
    let denied =
        apply(&pending, None, &deny("alice"), None, &People::default(), now).answer.unwrap();
    assert_eq!(denied.status.decide_time, Some(now));
    assert_eq!(denied.status.cooldown_end, Some(now + 15.minutes()));
    assert_eq!(denied.deadline(), pending.deadline());
}

#[test]
fn one_denial_overrides_other_approvals() {
    let denied = after_all(requiring(3), &[approve("alice"), deny("bob")]);
    assert_eq!(denied.state(), State::Denied);
    assert_eq!(denied.status.verdicts.len(), 2);
}

#[test]
fn a_denial_replaces_the_approvers_own_approval() {
    let denied = after_all(requiring(2), &[approve("alice"), deny("alice")]);
    assert_eq!(denied.state(), State::Denied);
    let [verdict] = denied.status.verdicts.as_slice() else {
        panic!("{:?}", denied.status.verdicts);
    };
    assert_eq!(verdict.decision, Decision::Deny);
}

#[test]
fn denial_closes_open_approvals_for_the_same_operation() {
    let mut other = Approval::example();
    other.request = Arc::new(Request { id: Uuid::from_u128(9), ..(*other.request).clone() });
    let denial = apply_in_time(&other, &deny("alice")).events.remove(0);

    for &state in State::ALL {
        let approval = Approval::example_in(state);
        let closed = close_duplicate(&approval.clone().into(), &denial, approval.last_moment());
        let expected = match state {
            State::Pending => Some((EventKind::Cancelled, State::Cancelled)),
            State::Approved => Some((EventKind::Revoked, State::Revoked)),
            _ => None,
        };

        assert_eq!(
            closed.as_ref().map(|event| (event.kind, event.approval.status.state)),
            expected
        );
        if let Some(event) = closed.filter(|event| event.kind == EventKind::Revoked) {
            assert_eq!(
                (event.actor, event.note),
                (denial.actor.clone(), Some(text("Looks right")))
            );
        }
    }

    let approved = Approval::example_in(State::Approved);
    let late = close_duplicate(&approved.clone().into(), &denial, approved.deadline()).unwrap();
    assert_eq!(late.kind, EventKind::Expired);

    let elsewhere = approved.with_request(|request| {
        request.operation.denial_hash = RequestHash::from_bytes(&[7; 32]).unwrap();
    });
    assert_eq!(close_duplicate(&elsewhere.clone().into(), &denial, elsewhere.last_moment()), None);
}

pub(super) fn deny_and_allow_retry(approver: &str) -> Command {
    let mut command = deny(approver);
    if let Command::Decide { allow_retry, .. } = &mut command {
        *allow_retry = true;
    }
    command
}

#[test]
fn only_somebody_who_could_approve_can_deny_without_a_cooldown() {
    for (approver, self_approval, expected) in [
        ("alice", false, Ok(true)),
        ("carol", true, Ok(true)),
        ("carol", false, Err(Error::RequestedForCaller)),
        ("backend", true, Err(Error::SelfApproval)),
    ] {
        let pending = Approval::example().with_request(|request| {
            request.operation.on_behalf_of = Some(OnBehalfOf::parse("carol").unwrap());
            request.self_approval = self_approval;
        });
        let denied = apply_in_time(&pending, &deny_and_allow_retry(approver)).answer;
        assert_eq!(denied.map(|denied| denied.allows_retry()), expected, "{approver}");
    }
}

#[test]
fn denial_is_repeated_only_with_the_same_cooldown() {
    let kinds = [deny("alice"), deny_and_allow_retry("alice")];
    for (first, command) in kinds.iter().enumerate() {
        let denied = apply_in_time(&Approval::example(), command).answer.unwrap();
        for (second, command) in kinds.iter().enumerate() {
            let again = apply_in_time(&denied, command);
            let expected = (first != second).then_some(Error::NotPending(State::Denied));
            assert_eq!((again.kinds(), again.answer.err()), (vec![], expected));
        }
    }
}

#[test]
fn own_denial_can_be_lifted_unless_the_denier_is_the_requester_or_distrusted() {
    let namesake = Actor::new(Principal::parse("corp:carol").unwrap(), None);

    for (denier, lifter, distrusted, expected) in [
        ("carol", Actor::example("carol"), vec![], None),
        ("carol", namesake, vec![], Some(Error::RequestedForCaller)),
        (
            "carol",
            Actor::example("carol"),
            vec![example_principal("carol")],
            Some(Error::NotAnApprover),
        ),
        ("backend", Actor::example("backend"), vec![], Some(Error::SelfApproval)),
    ] {
        let denied = after_all(on_behalf_of("carol"), &[deny(denier)]);
        let command =
            Command::LiftDenial { approver: lifter, reason: text("A slip"), passkeys: Vec::new() };
        let people = People::new(Vec::new(), distrusted);
        let outcome = apply(&denied, None, &command, None, &people, denied.deadline());

        assert_eq!(outcome.events.len(), usize::from(expected.is_none()), "{command:?}");
        assert_eq!(outcome.answer.err(), expected, "{command:?}");
    }
}

#[test]
fn requester_can_repeat_their_own_denial() {
    let denied = after_all(Approval::example(), &[deny("backend")]);
    let again = apply_in_time(&denied, &deny("backend"));
    assert_eq!(again, Transition::unchanged(Ok(denied)));
}

#[test]
fn denying_a_cancelled_request_succeeds_only_as_a_repeat_of_the_denial_that_cancelled_it() {
    let id = Uuid::from_u128(9);
    for (cause, command, succeeds) in [
        (CancelCause::Denial(id), deny("alice"), true),
        (CancelCause::Denial(id), deny_and_allow_retry("alice"), false),
        (CancelCause::Denial(id), deny("bob"), false),
        (CancelCause::Stop(id), deny("alice"), false),
    ] {
        let by = Some(Actor::example("alice"));
        let cancelled = after_all(Approval::example(), &[Command::Cancel { cause, by }]);
        let outcome = apply_in_time(&cancelled, &command);
        let answer =
            if succeeds { Ok(cancelled) } else { Err(Error::NotPending(State::Cancelled)) };
        assert_eq!(outcome, Transition::unchanged(answer), "{command:?} after {cause:?}");
    }
}
