use jiff::ToSpan;

use super::*;

fn path(ids: &[&str]) -> Vec<WorkspaceId> {
    ids.iter().map(|id| WorkspaceId::parse(*id).unwrap()).collect()
}

/// `Approval::example`, of the workspace "ws-1", brought before its parent when it was requested.
fn told_the_parent() -> Approval {
    let example = Approval::example();
    let mut told = escalate(&example, &path(&["parent"])[0], example.request.create_time).approval;
    told.status.escalate_time = example.status.escalate_time;
    told
}

/// Whom the events address.
fn told(events: &[Event]) -> Vec<&str> {
    assert!(events.iter().all(|event| event.kind == EventKind::Escalated));
    events.iter().map(|event| event.workspace_id.as_str()).collect()
}

/// The approval after some events.
fn left(events: &[Event]) -> &Approval {
    &events.last().expect("an event").approval
}

fn hours(approval: &Approval, hours: i64) -> Timestamp {
    approval.request.create_time + hours.hours()
}

const TREE: &[&str] = &["ws-1", "parent", "grandparent", "root"];

#[test]
fn each_step_brings_it_before_the_next_ancestor() {
    let approval = told_the_parent();
    let before = hours(&approval, 1) - 1.nanosecond();
    assert_eq!(apply(&approval, &path(TREE), before), []);

    let first = apply(&approval, &path(TREE), hours(&approval, 1));
    assert_eq!(told(&first), ["grandparent"]);
    assert_eq!(left(&first).status.escalate_time, Some(hours(&approval, 4)));
    assert_eq!(apply(left(&first), &path(TREE), hours(&approval, 3)), []);

    let second = apply(left(&first), &path(TREE), hours(&approval, 5));
    assert_eq!(told(&second), ["root"]);
    assert_eq!(left(&second).status.escalate_time, None);
    assert_eq!((second[0].actor.as_ref(), second[0].time), (None, hours(&approval, 5)));
}

#[test]
fn a_climb_moves_no_deadline_and_nothing_that_people_decide() {
    let approval = told_the_parent();
    let climbed = apply(&approval, &path(TREE), hours(&approval, 4));
    let mut expected = approval.clone();
    expected.status.version = 4;
    expected.status.escalated_to = Some(path(&["root"])[0].clone());
    expected.status.escalate_time = None;
    assert_eq!(*left(&climbed), expected);
}

#[test]
fn steps_that_passed_unseen_are_made_up_for_one_ancestor_each() {
    let approval = told_the_parent();
    let late = apply(&approval, &path(TREE), hours(&approval, 10));
    assert_eq!(told(&late), ["grandparent", "root"]);
    let versions: Vec<u32> = late.iter().map(|e| e.approval.status.version).collect();
    assert_eq!(versions, [3, 4]);
}

#[test]
fn where_nobody_is_left_above_the_same_people_are_told_again() {
    let approval = told_the_parent();
    for (tree, again) in [(&["ws-1", "parent"][..], "parent"), (&["ws-1"], "ws-1"), (&[], "ws-1")] {
        let first = apply(&approval, &path(tree), hours(&approval, 1));
        assert_eq!(told(&first), [again], "{tree:?}");
        assert_eq!(left(&first).status.escalate_time, Some(hours(&approval, 4)));
        let second = apply(left(&first), &path(tree), hours(&approval, 4));
        assert_eq!(told(&second), [again], "{tree:?}");
        assert_eq!(left(&second).status.escalate_time, None);
        let late = apply(&approval, &path(tree), hours(&approval, 10));
        assert_eq!(told(&late), [again], "not twice at once");
    }
}

#[test]
fn who_is_no_longer_above_it_is_not_told() {
    let approval = told_the_parent();
    let moved = apply(&approval, &path(&["ws-1", "new", "newer"]), hours(&approval, 4));
    assert_eq!(told(&moved), ["new", "newer"]);
    let put_between =
        apply(&approval, &path(&["ws-1", "new", "parent", "top"]), hours(&approval, 1));
    assert_eq!(told(&put_between), ["top"], "those below have had their time");
    let orphaned = Approval::example();
    let found = apply(&orphaned, &path(TREE), hours(&approval, 1));
    assert_eq!(told(&found), ["parent"], "it had none when it was requested");
}

#[test]
fn what_lapses_does_so_whatever_was_to_be_escalated() {
    for state in [State::Pending, State::Approved] {
        let approval = Approval::example_in(state);
        let applied = apply(&approval, &path(TREE), approval.deadline());
        let [expired] = applied.as_slice() else { panic!("one event") };
        assert_eq!((expired.kind, expired.approval.state()), (EventKind::Expired, State::Expired));
        assert_eq!(expired.approval.status.escalate_time, None);
        let early = apply(&approval, &[], approval.last_moment());
        assert!(early.iter().all(|event| event.kind == EventKind::Escalated));
    }
}

#[test]
fn what_is_not_pending_climbs_no_further() {
    for &state in State::ALL.iter().filter(|state| **state != State::Pending) {
        let settled = Approval::example_in(state);
        assert_eq!(apply(&settled, &path(TREE), settled.last_moment()), [], "{state:?}");
    }
}
