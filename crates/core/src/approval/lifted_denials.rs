//! After lifting somebody else's denial, a person cannot self-approve that operation until the
//! cooldown would have ended. Otherwise one person could overrule the denial of an identical
//! request.

use jiff::Timestamp;

use super::{
    Approval, LiftedDenial, State,
    people::{Actor, People},
};
use crate::error::Error;

/// The record to store when `lifter` lifts a denial. `None` if the denial is their own.
pub(super) fn record(denied: &Approval, lifter: &Actor) -> Option<LiftedDenial> {
    let end_time = denied.status.cooldown_end?;
    (!is_denied_by(denied, lifter)).then(|| LiftedDenial {
        lifted_by: lifter.principal.clone(),
        alias: lifter.alias.clone(),
        claimed_names: lifter.claimed_names.clone(),
        end_time,
    })
}

/// Compares principals instead of people, because a namesake must not pass for the denier.
pub(super) fn is_denied_by(approval: &Approval, actor: &Actor) -> bool {
    approval.state() == State::Denied
        && approval.status.verdicts.last().is_some_and(|last| last.approver == actor.principal)
}

/// Checks an approver of a pending request against the `lifted` denials of its operation.
///
/// # Errors
///
/// [`Error::LiftedByCaller`] if the request was made for the approver, who may have lifted one.
pub fn check_self_approval(
    approval: &Approval,
    approver: &Actor,
    lifted: &[LiftedDenial],
    people: &People,
    now: Timestamp,
) -> Result<(), Error> {
    let request = &approval.request;
    let Some(person) = &request.operation.on_behalf_of else { return Ok(()) };
    if !request.self_approval || approval.state() != State::Pending || approval.has_expired(now) {
        return Ok(());
    }
    let has_lifted = lifted.iter().filter(|denial| now < denial.end_time).any(|denial| {
        let lifter = Actor {
            principal: denial.lifted_by.clone(),
            alias: denial.alias.clone(),
            claimed_names: denial.claimed_names.clone(),
        };
        people.are_same_person(&lifter, approver) || people.mentions(person, &lifter)
    });
    if has_lifted && people.mentions(person, approver) {
        return Err(Error::LiftedByCaller);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use approval_api::names::{Alias, OnBehalfOf, Principal};

    use super::*;

    #[test]
    fn lifter_is_recognised_by_the_alias_of_another_login() {
        let login = Actor::new(
            Principal::parse("corp:00u1abcd").unwrap(),
            Some(Alias::parse("kim@corp.example").unwrap()),
        );
        let lifted = [record(&Approval::example_in(State::Denied), &login).unwrap()];
        let pending = Approval::example().with_request(|request| {
            request.operation.on_behalf_of = Some(OnBehalfOf::parse("kim").unwrap());
            request.self_approval = true;
        });

        let check = |name: &str, now: Timestamp| {
            check_self_approval(&pending, &Actor::example(name), &lifted, &People::default(), now)
        };

        assert_eq!(check("kim", pending.request.create_time), Err(Error::LiftedByCaller));
        assert_eq!(check("sam", pending.request.create_time), Ok(()));
        assert_eq!(check("kim", lifted[0].end_time), Ok(()));
    }
}
