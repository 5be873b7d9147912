use super::*;

#[test]
fn revoked_pending_request_keeps_its_verdicts_and_has_no_cooldown() {
    let reviewed = after_all(requiring(3), &[approve("alice")]);
    let revoked = after_all(reviewed.clone(), &[revoke("alice")]).status;
    assert_eq!(revoked.state, State::Revoked);
    assert_eq!(revoked.verdicts, reviewed.status.verdicts);
    assert_eq!((revoked.decide_time, revoked.cooldown_end), (None, None));
}

#[test]
fn somebody_who_may_not_approve_can_revoke_only_an_approved_request() {
    let unidentified = Command::Revoke {
        approver: Actor::example("bob"),
        is_identified: false,
        reason: text("Wrong workspace"),
    };
    let pending = on_behalf_of("sam");

    for (command, error) in [
        (unidentified, Error::NotAnApprover),
        (revoke("backend"), Error::SelfApproval),
        (revoke("sam"), Error::RequestedForCaller),
    ] {
        assert_eq!(apply_in_time(&pending, &command), Transition::unchanged(Err(error)));
        assert_eq!(
            after_all(pending.clone(), &[approve("alice"), command]).state(),
            State::Revoked
        );
    }
}

#[test]
fn person_who_may_confirm_their_agents_request_may_revoke_it() {
    let pending = on_behalf_of("sam").with_request(|request| request.self_approval = true);
    assert_eq!(after_all(pending, &[revoke("sam")]).state(), State::Revoked);
}
