//! Three people approve in every order, each with up to two principals in different groups.
//! Refusing the approvals that cannot help must never leave a request that they cannot complete.
//! In every state, the missing approvers must be those that brute force finds.

use std::collections::{BTreeMap, HashSet};

use super::*;
use crate::approval::{people::People, transition::apply};

const GROUPS: [&str; 3] = ["corp:finance", "corp:security", "corp:legal"];

/// The lists for `approvers_from`, as indexes into [`GROUPS`].
const PLACES: [&[usize]; 7] =
    [&[0], &[0, 1], &[0, 1, 2], &[0, 0], &[1, 1, 1], &[0, 1, 0], &[1, 1, 2]];

/// The groups of each principal of one person, as indexes into [`GROUPS`].
const PERSONS: [&[&[usize]]; 12] = [
    &[&[0]],
    &[&[1]],
    &[&[2]],
    &[&[0, 1]],
    &[&[1, 2]],
    &[&[], &[0]],
    &[&[], &[1]],
    &[&[], &[2]],
    &[&[0], &[1]],
    &[&[0], &[2]],
    &[&[1], &[2]],
    &[&[0], &[1, 2]],
];

fn principal(name: &str) -> Principal {
    Principal::parse(name).unwrap()
}

fn approvals_of(name: &str, person: &[&[usize]]) -> Vec<Command> {
    let approve = |(issuer, groups): (&str, &&[usize])| Command::Decide {
        approver: Actor::without_alias(&principal(&format!("{issuer}:{name}"))),
        decision: Decision::Approve,
        reason: Text::empty(),
        request_hash: None,
        last_run: None,
        allow_retry: false,
        groups: self::groups(groups),
        signature: None,
        passkeys: Vec::new(),
    };
    ["corp", "tokens"].into_iter().zip(person).map(approve).collect()
}

/// The largest number of places that people can fill, found by trying every assignment. `persons`
/// has the groups of each person.
fn most_filled(places: &[Principal], persons: &[Vec<Principal>]) -> usize {
    let Some((place, other_places)) = places.split_first() else { return 0 };
    let mut most = most_filled(other_places, persons);
    for (index, groups) in persons.iter().enumerate() {
        if groups.contains(place) {
            let other_persons = [&persons[..index], &persons[index + 1..]].concat();
            most = most.max(1 + most_filled(other_places, &other_persons));
        }
    }
    most
}

fn compare_with_brute_force(approval: &Approval) {
    let mut by_name: BTreeMap<&str, Vec<Principal>> = BTreeMap::new();
    for verdict in &approval.status.verdicts {
        assert_eq!(BTreeSet::from_iter(&verdict.groups).len(), verdict.groups.len());
        by_name.entry(verdict.approver.subject()).or_default().extend(verdict.groups.clone());
    }
    let persons: Vec<_> = by_name.into_values().collect();
    let places = &approval.request.approvers_from;
    let filled = most_filled(places, &persons);
    let is_complete = persons.len() == 3 && filled == places.len();
    assert_eq!(approval.state() == State::Approved, is_complete, "{approval:?}");

    let missing = approval.missing(&People::default());
    assert_eq!(missing.of_groups, places.len() - filled, "{approval:?}");
    for group in GROUPS.map(principal) {
        let with_members = [persons.clone(), vec![vec![group.clone()]; 3]].concat();
        let listed = missing.groups.iter().filter(|listed| **listed == group).count();
        assert_eq!(listed, most_filled(places, &with_members) - filled, "{group}: {approval:?}");
    }
}

fn groups(indexes: &[usize]) -> Vec<Principal> {
    indexes.iter().map(|index| principal(GROUPS[*index])).collect()
}

/// The states in which none of the commands changes the request any more.
fn final_states(pending: Approval, commands: &[Command]) -> HashSet<State> {
    let people = People::default();
    let mut states = HashSet::new();
    let mut seen = HashSet::new();
    let mut unexplored = vec![pending];
    while let Some(approval) = unexplored.pop() {
        let approvers = approval.status.verdicts.iter().map(|verdict| verdict.approver.clone());
        if !seen.insert(BTreeSet::from_iter(approvers)) {
            continue;
        }
        compare_with_brute_force(&approval);
        let now = approval.request.create_time;
        let effects = commands.iter().map(|one| apply(&approval, None, one, None, &people, now));
        let next = Vec::from_iter(effects.flat_map(|effect| effect.events));
        if next.is_empty() {
            states.insert(approval.state());
        }
        unexplored.extend(next.into_iter().map(|event| event.approval));
    }
    states
}

#[test]
#[ignore = "slow"]
fn no_order_of_approvals_makes_a_request_impossible_to_complete() {
    let mut teams = Vec::new();
    for (first, alice) in PERSONS.iter().enumerate() {
        for (second, bob) in PERSONS.iter().enumerate().skip(first) {
            teams.extend(PERSONS[second..].iter().map(|carol| [*alice, *bob, *carol]));
        }
    }

    for team in teams {
        let members = ["alice", "bob", "carol"].into_iter().zip(team);
        let commands = Vec::from_iter(members.flat_map(|(name, one)| approvals_of(name, one)));
        let persons = team.map(|person| groups(&person.concat()));

        for places in PLACES.map(groups) {
            let pending = Approval::example().with_request(|request| {
                request.approvals_required = 3;
                request.approvers_from = places.clone().into();
            });
            let can_complete = most_filled(&places, &persons) == places.len();
            let end = if can_complete { State::Approved } else { State::Pending };
            assert_eq!(final_states(pending, &commands), [end].into(), "{team:?} {places:?}");
        }
    }
}
