//! Approvals that must come from groups.

use super::*;
use crate::approval::quorum::Missing;

/// An approval by a login that is in these groups.
fn approve_in(login: &str, groups: &[&str]) -> Command {
    let principal = |name: &str| Principal::parse(name).unwrap();
    Command::Decide {
        approver: Actor::new(principal(login), None),
        decision: Decision::Approve,
        reason: Text::empty(),
        request_hash: None,
        last_run: None,
        allow_retry: false,
        groups: groups.iter().map(|group| principal(group)).collect(),
        signature: None,
        passkeys: Vec::new(),
    }
}

/// Alice's token is in no group, or she joins the group after her first verdict.
#[test]
fn a_person_approves_again_to_count_for_a_group() {
    let pending =
        requiring(2).with_request(|request| request.approvers_from = principals(&[FINANCE]).into());
    for again in ["corp:alice", "tokens:alice"] {
        let reviewed = after_all(pending.clone(), &[approve_in("tokens:alice", &[])]);
        assert_eq!(apply_in_time(&reviewed, &approve_in(again, &["corp:legal"])).events, []);
        assert_eq!(answer(&reviewed, approve("bob")), Err(Error::GroupRequired));
        let approved = after_all(reviewed, &[approve_in(again, &[FINANCE]), approve("bob")]);
        assert_eq!(approved.state(), State::Approved);
        assert_eq!(after_all(approved.clone(), &[approve_in(again, &[FINANCE])]), approved);
    }
}

/// Alice approves with a credential in finance, and then with one in security. The next approver
/// may be in either.
#[test]
fn a_person_counts_for_every_group_that_they_have_shown() {
    let groups = ["corp:finance", "corp:security"];
    let pending = Approval::example().with_request(|request| {
        request.approvals_required = 2;
        request.approvers_from = groups.map(|group| Principal::parse(group).unwrap()).into();
    });
    let shown = groups.map(|group| approve_in("tokens:alice", &[group]));
    let reviewed = after_all(pending, &shown);
    assert_eq!((reviewed.state(), reviewed.status.verdicts.len()), (State::Pending, 1));
    for group in groups {
        let approved = after_all(reviewed.clone(), &[approve_in("tokens:bob", &[group])]);
        assert_eq!(approved.state(), State::Approved, "{group}");
    }
}

const FINANCE: &str = "corp:finance";
const SECURITY: &str = "corp:security";
const LEGAL: &str = "corp:legal";

fn answer(approval: &Approval, command: Command) -> Result<Approval, Error> {
    apply_in_time(approval, &command).answer
}

fn principals(names: &[&str]) -> Vec<Principal> {
    names.iter().map(|name| Principal::parse(name).unwrap()).collect()
}

fn requiring_both_groups(approvals_required: u32) -> Approval {
    requiring(approvals_required)
        .with_request(|request| request.approvers_from = principals(&[FINANCE, SECURITY]).into())
}

#[test]
fn approver_does_not_inherit_the_groups_of_an_earlier_approver() {
    let verdicts = [approve_in("tokens:alice", &[FINANCE, SECURITY]), approve("bob")];
    let reviewed = after_all(requiring_both_groups(3), &verdicts);
    assert_eq!(reviewed.status.verdicts[1].groups, []);
    assert_eq!(answer(&reviewed, approve("carol")), Err(Error::GroupRequired));
}

#[test]
fn request_takes_only_approvers_who_help() {
    let pending = requiring_both_groups(2);
    let refused = apply_in_time(&pending, &approve("kim"));
    assert_eq!(refused, Transition::unchanged(Err(Error::GroupRequired)));
    assert_eq!(answer(&pending, deny("kim")).unwrap().state(), State::Denied);

    let helped = after_all(pending, &[approve_in("tokens:kim", &[FINANCE])]);
    assert_eq!(answer(&helped, approve_in("tokens:sam", &[FINANCE])), Err(Error::GroupRequired));
    assert_eq!(answer(&helped, approve("kim")), Ok(helped.clone()), "a repeat");
    let last = approve_in("tokens:sam", &[SECURITY]);
    assert_eq!(answer(&helped, last).unwrap().state(), State::Approved);

    // A reload has completed the quorum, so nobody can bring it closer.
    let complete = helped.with_request(|request| {
        request.approvals_required = 1;
        request.approvers_from = [].into();
    });
    assert_eq!(answer(&complete, approve("sam")).unwrap().state(), State::Approved);
}

#[test]
fn second_principal_that_shows_a_new_group_makes_room_for_a_colleague() {
    let bob = || approve_in("corp:bob", &[FINANCE]);
    let reviewed = after_all(requiring_both_groups(2), &[approve_in("corp:alice", &[FINANCE])]);
    assert_eq!(answer(&reviewed, bob()), Err(Error::GroupRequired));
    let approved = after_all(reviewed, &[approve_in("tokens:alice", &[SECURITY]), bob()]);
    assert_eq!(approved.state(), State::Approved);
}

fn requiring_three_groups() -> Approval {
    let groups = principals(&[FINANCE, SECURITY, LEGAL]);
    requiring(3).with_request(|request| request.approvers_from = groups.into())
}

/// Only Alice is in legal, and only Bob can then represent security.
#[test]
fn second_principal_can_free_a_group_that_is_shown_already() {
    let shown = [approve_in("corp:alice", &[SECURITY, LEGAL]), approve_in("corp:bob", &[FINANCE])];
    let reviewed = after_all(requiring_three_groups(), &shown);
    let carol = || approve_in("corp:carol", &[FINANCE]);
    assert_eq!(answer(&reviewed, carol()), Err(Error::GroupRequired));
    let useless = approve_in("tokens:alice", &[FINANCE]);
    let freed = after_all(reviewed, &[approve_in("tokens:bob", &[SECURITY])]);
    assert_eq!(answer(&freed, useless), Err(Error::GroupRequired));
    assert_eq!(after_all(freed, &[carol()]).state(), State::Approved);
}

#[test]
fn second_principal_can_fill_a_group_while_people_are_missing_too() {
    let shown = [approve_in("corp:alice", &[FINANCE, SECURITY]), approve("bob")];
    let reviewed = after_all(requiring_both_groups(3), &shown);
    let approved = after_all(reviewed, &[approve_in("corp:bob", &[FINANCE]), approve("carol")]);
    assert_eq!(approved.state(), State::Approved);
}

#[test]
fn known_principal_adds_a_group_without_adding_a_verdict() {
    let shown = [approve_in("corp:alice", &[FINANCE]), approve_in("corp:bob", &[SECURITY])];
    let reviewed = after_all(requiring_three_groups(), &shown);
    assert_eq!(answer(&reviewed, approve_in("tokens:bob", &[FINANCE])), Err(Error::GroupRequired));
    let replaced = after_all(reviewed, &[approve_in("corp:bob", &[FINANCE])]);
    assert_eq!(replaced.status.verdicts.len(), 2);
    assert_eq!(replaced.status.verdicts[1].groups, principals(&[FINANCE, SECURITY]));
}

#[test]
fn approval_that_merges_two_approvers_is_refused() {
    let shown = [
        approve_in("corp:alice", &[FINANCE]),
        approve_in("corp:bob", &[SECURITY]),
        approve_in("corp:carol", &[LEGAL]),
    ];
    let pending = requiring_three_groups().with_request(|request| request.approvals_required = 4);
    let reviewed = after_all(pending, &shown);
    let mut both = approve_in("tokens:alice", &[LEGAL]);
    if let Command::Decide { approver, .. } = &mut both {
        approver.alias = Some(Alias::parse("bob").unwrap());
    }
    assert_eq!(answer(&reviewed, both), Err(Error::GroupRequired));
}

#[test]
fn somebody_else_takes_the_place_of_a_distrusted_approver() {
    let reviewed = after_all(requiring_both_groups(2), &[approve_in("tokens:kim", &[FINANCE])]);
    let people = People::new(Vec::new(), principals(&["tokens:kim"]));
    let approve = |approval: &Approval, login, group| {
        let command = approve_in(login, &[group]);
        apply(approval, None, &command, None, &people, approval.last_moment()).answer
    };
    let replaced = approve(&reviewed, "tokens:sam", FINANCE).unwrap();
    assert_eq!(approve(&replaced, "tokens:eve", FINANCE), Err(Error::GroupRequired));
    assert_eq!(approve(&replaced, "tokens:eve", SECURITY).unwrap().state(), State::Approved);
}

#[test]
fn group_is_missing_if_another_of_its_members_would_help() {
    for (groups_of_alice, of_groups, groups) in [
        (vec![], 2, vec![FINANCE, SECURITY]),
        (vec![FINANCE], 1, vec![SECURITY]),
        // She can represent either group, but not both.
        (vec![FINANCE, SECURITY], 1, vec![FINANCE, SECURITY]),
    ] {
        let reviewed =
            after_all(requiring_both_groups(3), &[approve_in("tokens:alice", &groups_of_alice)]);
        let expected = Missing { people: 2, of_groups, groups: principals(&groups) };
        assert_eq!(reviewed.missing(&People::default()), expected, "{groups_of_alice:?}");
    }
}
