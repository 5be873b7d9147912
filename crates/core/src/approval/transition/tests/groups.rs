//! Approvals that must come from groups.

use super::*;
use crate::approval::quorum::Missing;

/// An approval by a login that is in these groups.
fn approve_in(login: &str, groups: &[&str]) -> Command {
    let principal = |name: &str| Principal::parse(name).unwrap();
    Command::Decide {
        approver: Actor { principal: principal(login), alias: None },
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
    let finance = "corp:finance";
    let pending = Approval::example().with_request(|request| {
        request.approvers_from = [Principal::parse(finance).unwrap()].into();
    });
    for again in ["corp:alice", "tokens:alice"] {
        let reviewed = after_all(pending.clone(), &[approve_in("tokens:alice", &[])]);
        assert_eq!(apply_in_time(&reviewed, &approve_in(again, &["corp:legal"])).events, []);
        assert_eq!((reviewed.state(), reviewed.status.verdicts.len()), (State::Pending, 1));
        let approved = after_all(reviewed, &[approve_in(again, &[finance])]);
        assert_eq!(approved.state(), State::Approved);
        assert_eq!(after_all(approved.clone(), &[approve_in(again, &[finance])]), approved);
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
    assert_eq!(after_all(requiring_both_groups(2), &verdicts).state(), State::Pending);
}

#[test]
fn request_with_a_hundred_verdicts_takes_only_approvers_who_help() {
    let members = |range: std::ops::Range<u32>| {
        Vec::from_iter(range.map(|number| approve(&format!("member{number}"))))
    };
    let full = after_all(requiring_both_groups(2), &members(0..100));
    assert_eq!(full.status.verdicts.len(), 100);
    let answer = |approval: &Approval, command| apply_in_time(approval, &command).answer;
    assert_eq!(answer(&full, approve("kim")), Err(Error::GroupRequired));
    assert_eq!(answer(&full, approve("member7")), Ok(full.clone()), "a repeat");
    assert_eq!(answer(&full, deny("kim")).unwrap().state(), State::Denied);

    let helped = after_all(full, &[approve_in("tokens:kim", &[FINANCE])]);
    assert_eq!(answer(&helped, approve_in("tokens:sam", &[FINANCE])), Err(Error::GroupRequired));
    let known = answer(&helped, approve_in("tokens:member7", &[FINANCE])).unwrap();
    assert_eq!(known.status.verdicts.len(), 101, "it replaces the earlier verdict");
    let last = approve_in("tokens:sam", &[SECURITY]);
    assert_eq!(answer(&helped, last).unwrap().state(), State::Approved);

    // A reload has completed the quorum, so nobody can bring it closer.
    let complete = helped.with_request(|request| request.approvers_from = [].into());
    assert_eq!(answer(&complete, approve("sam")).unwrap().state(), State::Approved);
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
