//! Three people approve in every order, each with up to two principals in different groups.
//! Refusing the approvals that cannot help must never leave a request that they cannot complete.

use std::collections::HashSet;

use super::*;
use crate::approval::{people::People, transition::apply};

const GROUPS: [&str; 3] = ["corp:finance", "corp:security", "corp:legal"];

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
        groups: groups.iter().map(|index| principal(GROUPS[*index])).collect(),
        signature: None,
        passkeys: Vec::new(),
    };
    ["corp", "tokens"].into_iter().zip(person).map(approve).collect()
}

/// Whether each of the first `required` groups can have a person of its own.
fn can_complete(team: [&[&[usize]]; 3], required: usize) -> bool {
    let orders = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
    let is_member = |person: usize, group: usize| team[person].concat().contains(&group);
    orders.iter().any(|order| (0..required).all(|group| is_member(order[group], group)))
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
        for required in 1..=GROUPS.len() {
            let pending = Approval::example().with_request(|request| {
                request.approvals_required = 3;
                request.approvers_from =
                    GROUPS[..required].iter().copied().map(principal).collect();
            });
            let end = if can_complete(team, required) { State::Approved } else { State::Pending };
            assert_eq!(final_states(pending, &commands), [end].into(), "{team:?} {required}");
        }
    }
}
