//! Whose verdicts count. Quorums count people, and nobody approves their own request.

use approval_api::names::{Principal, Text};

use super::{
    Approval, Decision, Request, Verdict,
    matching::count_represented,
    people::{Actor, People},
    places_by_group,
};
use crate::error::Error;

/// The largest `approvals_required`. It bounds the size of an approval, because a request accepts
/// only the verdicts that its quorum needs.
pub const MAX_QUORUM: u32 = 10;

/// Checks that an actor may approve a request.
///
/// The person behind the calling principal never may. The person in `on_behalf_of` may only if the
/// policy set `self_approval` when the request was created, and never in Slack, because agents are
/// given their users' Slack sessions.
pub(super) fn may_approve(
    request: &Request,
    approver: &Actor,
    people: &People,
) -> Result<(), Error> {
    let may_confirm_own = request.self_approval && !people.is_slack_user(&approver.principal);
    match check_trusted_and_not_requester(request, approver, people) {
        Err(Error::RequestedForCaller) if may_confirm_own => Ok(()),
        checked => checked,
    }
}

/// Checks that [`may_approve`] could have recognised the person in `on_behalf_of`. It applies to a
/// new verdict, and never to one that is counted.
pub(super) fn check_recognisable(
    request: &Request,
    approver: &Actor,
    people: &People,
) -> Result<(), Error> {
    match &request.operation.on_behalf_of {
        Some(person) if !request.self_approval => people.check_comparable(person, approver),
        Some(_) | None => Ok(()),
    }
}

/// Rejects an approver whom the policy distrusts, or whose principal and alias it lists as
/// different people. Then rejects the requester: the person behind the calling principal, and the
/// person in `on_behalf_of`.
pub(super) fn check_trusted_and_not_requester(
    request: &Request,
    approver: &Actor,
    people: &People,
) -> Result<(), Error> {
    if people.is_distrusted(&approver.principal) || people.is_contradictory(approver) {
        return Err(Error::NotAnApprover);
    }

    let requester = request.requester();
    let on_behalf_of = request.operation.on_behalf_of.as_ref();
    if requester.principal == approver.principal {
        Err(Error::SelfApproval)
    } else if people.are_same_person(&requester, approver) {
        Err(Error::SamePerson)
    } else if on_behalf_of.is_some_and(|text| people.mentions(text, approver)) {
        Err(Error::RequestedForCaller)
    } else {
        Ok(())
    }
}

/// The approving verdicts that a quorum still needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Missing {
    /// How many more people must approve.
    pub people: usize,
    /// How many of them must come from required groups.
    pub of_groups: usize,
    /// Each required group, once for each further member who would help. There can be more entries
    /// than `of_groups`: if the only approver so far is in both finance and security, the next may
    /// come from either.
    pub groups: Vec<Principal>,
}

/// Whether enough people have approved, including one for each entry of `approvers_from`.
pub(super) fn is_met(request: &Request, verdicts: &[Verdict], people: &People) -> bool {
    request.approvals_required > 0 && missing(request, verdicts, people).people == 0
}

/// Rejects an approving verdict that cannot help to reach the quorum. Every event stores a copy of
/// all verdicts, so their number must stay small. `after` is the list of verdicts once `new` is
/// recorded.
///
/// A new person helps only by bringing the quorum closer, so no more people than the quorum are
/// recorded. Somebody who counts already can also help with another credential that has a further
/// group.
pub(super) fn check_helps(
    approval: &Approval,
    new: &Verdict,
    after: &[Verdict],
    people: &People,
) -> Result<(), Error> {
    let request = &approval.request;
    let before = &approval.status.verdicts;
    let missing_before = missing(request, before, people);
    let missing_after = missing(request, after, people);
    if missing_after.people == 0 || missing_after.people < missing_before.people {
        return Ok(());
    }
    let known_groups: Vec<&Principal> =
        counted(request, before, people).flat_map(|one| one.current_groups(people)).collect();
    if new.groups.iter().any(|group| !known_groups.contains(&group)) {
        return Ok(());
    }
    let replaces_verdict = after.len() == before.len();
    // A group that another approver has presented can still help: it may fill a required group, or
    // widen the choice of groups for the next approver. Suppose that finance, security and legal
    // are required. Alice has approved for security and legal, and Bob for finance, so Carol from
    // finance cannot help. Now Bob approves with a second principal, which is in security. One
    // person is still missing, but that person can now be Carol.
    let frees_group = missing_after.of_groups < missing_before.of_groups
        || missing_after.groups.len() > missing_before.groups.len();
    // A verdict's alias can reveal that two recorded approvers are one person. Accepting such
    // verdicts would reopen places in the quorum, so the list could grow without limit.
    let is_setback = missing_after.people > missing_before.people;
    if (replaces_verdict || frees_group) && !is_setback {
        Ok(())
    } else {
        Err(Error::GroupRequired)
    }
}

/// The approving verdicts of those who may approve under the current policy.
fn counted<'a>(
    request: &Request,
    verdicts: &'a [Verdict],
    people: &People,
) -> impl Iterator<Item = &'a Verdict> {
    verdicts.iter().filter(|verdict| verdict.counts(request, people))
}

/// Merges the verdicts that count by person, and assigns a person to each place in the required
/// groups. The number of missing people is at least the number of places that stay empty.
fn missing(request: &Request, verdicts: &[Verdict], people: &People) -> Missing {
    let counted: Vec<&Verdict> = counted(request, verdicts, people).collect();
    let approvers: Vec<Actor> = counted.iter().map(|verdict| verdict.actor()).collect();
    // For each person, the indices of their verdicts.
    let persons = people.persons(&approvers);
    let groups_by_person: Vec<Vec<&Principal>> = persons
        .iter()
        .map(|indices| indices.iter().flat_map(|at| counted[*at].current_groups(people)).collect())
        .collect();
    let required = &request.approvers_from;
    let filled = count_represented(required, &groups_by_person);
    let mut groups = Vec::new();
    for (group, places) in places_by_group(&**required) {
        // Add people who are in only this group, and count how many more places they fill.
        let with_new_members = [groups_by_person.clone(), vec![vec![group]; places]].concat();
        let helpful_members = count_represented(required, &with_new_members) - filled;
        groups.extend(vec![group.clone(); helpful_members]);
    }
    let of_groups = required.len() - filled;
    Missing {
        people: (request.approvals_required as usize).saturating_sub(persons.len()).max(of_groups),
        of_groups,
        groups,
    }
}

impl Verdict {
    pub(super) fn actor(&self) -> Actor {
        Actor {
            principal: self.approver.clone(),
            alias: self.alias.clone(),
            claimed_names: self.claimed_names.clone(),
        }
    }

    /// Whether it approves, and its approver could still give it.
    pub(super) fn counts(&self, request: &Request, people: &People) -> bool {
        self.decision == Decision::Approve
            && (request.is_reviewable || !self.by_reviewer)
            && !people.has_lost_role(&self.approver)
            && may_approve(request, &self.actor(), people).is_ok()
    }

    /// Its required groups, except those that the approver has left.
    fn current_groups(&self, people: &People) -> impl Iterator<Item = &Principal> {
        self.groups.iter().filter(|group| !people.has_left(&self.approver, group))
    }
}

impl Approval {
    /// How many different people have approved the request, or are among `approvers` and may
    /// approve it. The count stops at the quorum.
    pub fn count_eligible(&self, approvers: impl Iterator<Item = Actor>, people: &People) -> usize {
        let verdicts = counted(&self.request, &self.status.verdicts, people).map(Verdict::actor);
        let mut eligible: Vec<Actor> = Vec::new();
        for approver in verdicts.chain(approvers) {
            if eligible.len() >= self.request.approvals_required as usize {
                break;
            }
            if may_approve(&self.request, &approver, people).is_ok()
                && !eligible.iter().any(|one| people.are_same_person(one, &approver))
            {
                eligible.push(approver);
            }
        }
        eligible.len()
    }

    /// One principal for each person whose approving verdict counts under the current policy.
    pub fn counted_approvers(&self, people: &People) -> Vec<Principal> {
        let approvers: Vec<Actor> =
            counted(&self.request, &self.status.verdicts, people).map(Verdict::actor).collect();
        let firsts = people.persons(&approvers).into_iter().filter_map(|all| all.into_iter().min());
        firsts.map(|index| approvers[index].principal.clone()).collect()
    }

    /// The approving verdicts that the request still needs under the current policy.
    pub fn missing(&self, people: &People) -> Missing {
        missing(&self.request, &self.status.verdicts, people)
    }

    /// Whether an approving verdict by a member of `groups` would reduce the number of people who
    /// must still approve.
    pub fn would_count(&self, approver: &Actor, groups: &[Principal], people: &People) -> bool {
        let verdict = Verdict {
            approver: approver.principal.clone(),
            alias: approver.alias.clone(),
            claimed_names: approver.claimed_names.clone(),
            decision: Decision::Approve,
            allow_retry: false,
            by_reviewer: false,
            reason: Text::empty(),
            time: self.request.create_time,
            role_workspace: None,
            groups: groups.to_vec(),
            signature: None,
            passkeys: Vec::new(),
        };
        let verdicts = [&self.status.verdicts[..], &[verdict]].concat();
        missing(&self.request, &verdicts, people).people < self.missing(people).people
    }

    /// Whether its verdicts still meet the quorum under the current policy.
    pub(super) fn has_quorum(&self, people: &People) -> bool {
        is_met(&self.request, &self.status.verdicts, people)
    }
}

#[cfg(test)]
mod tests {
    use approval_api::names::{Alias, OnBehalfOf};

    use super::*;
    use crate::approval::State;

    #[test]
    fn self_approval_does_not_apply_in_slack() {
        let approval = Approval::example().with_request(|request| {
            request.self_approval = true;
            request.operation.on_behalf_of = Some(OnBehalfOf::parse("sam@x").unwrap());
        });
        let with_slack = People::default().with_slack();

        for (principal, address, people, expected) in [
            ("slack:U1", "sam@x", &with_slack, Err(Error::RequestedForCaller)),
            ("slack:U2", "kim@x", &with_slack, Ok(())),
            ("corp:00u1", "sam@x", &with_slack, Ok(())),
            // A JWT issuer with the name `slack`.
            ("slack:U1", "sam@x", &People::default(), Ok(())),
        ] {
            let actor =
                Actor::new(Principal::parse(principal).unwrap(), Alias::parse(address).ok());
            assert_eq!(may_approve(&approval.request, &actor, people), expected, "{principal}");
        }
    }

    #[test]
    fn verdict_counts_only_if_it_brings_the_quorum_closer() {
        let security = [Principal::parse("corp:security").unwrap()];
        for (required, groups, expected) in
            [(1, &security[..], true), (1, &[], false), (2, &[], true)]
        {
            let approval = Approval::example().with_request(|request| {
                request.approvals_required = required;
                request.approvers_from = security.clone().into();
            });
            let counts = approval.would_count(&Actor::example("alice"), groups, &People::default());
            assert_eq!(counts, expected, "{required} {groups:?}");
        }
    }

    #[test]
    fn group_is_missing_once_for_each_member_who_would_help() {
        let groups = |letters: &str| -> Vec<Principal> {
            letters.chars().map(|name| Principal::parse(format!("corp:{name}")).unwrap()).collect()
        };
        for (required, of_approver, expected) in
            [("aab", "", "aab"), ("aab", "a", "ab"), ("aba", "b", "aa"), ("aab", "ab", "aab")]
        {
            let mut approval = Approval::example_in(State::Approved)
                .with_request(|request| request.approvers_from = groups(required).into());
            approval.status.verdicts[0].groups = groups(of_approver);
            let missing = approval.missing(&People::default());
            assert_eq!(missing.groups, groups(expected), "{required} {of_approver}");
        }
    }

    #[test]
    fn eligible_approvers_are_distinct_people_other_than_the_requester() {
        let approval = Approval::example().with_request(|request| request.approvals_required = 3);
        for (logins, expected) in [
            (vec!["tokens:backend"], 0),
            (vec!["tokens:alice", "corp:alice"], 1),
            (vec!["tokens:alice", "tokens:backend", "tokens:bob"], 2),
            // The count stops at the quorum.
            (vec!["tokens:alice", "tokens:bob", "tokens:carol", "tokens:dave"], 3),
        ] {
            let approvers =
                logins.iter().map(|login| Actor::new(Principal::parse(login).unwrap(), None));
            let count = approval.count_eligible(approvers, &People::default());
            assert_eq!(count, expected, "{logins:?}");
        }
    }
}
