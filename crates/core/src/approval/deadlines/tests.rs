use jiff::ToSpan;

use super::*;

fn path(ids: &[&str]) -> Vec<WorkspaceId> {
    ids.iter().map(|id| WorkspaceId::parse(*id).unwrap()).collect()
}

/// `Approval::example`, of the workspace "ws-1", escalated to its parent when it was requested.
fn escalated_to_parent() -> Approval {
    let example = Approval::example();
    let mut notified =
        escalate(&example, &path(&["parent"])[0], example.request.create_time).approval;
    notified.status.escalate_time = example.status.escalate_time;
    notified
}

/// The workspaces that the events are addressed to.
fn notified(events: &[Event]) -> Vec<&str> {
    assert!(events.iter().all(|event| event.kind == EventKind::Escalated));
    events.iter().map(|event| event.workspace_id.as_str()).collect()
}

/// The approval after some events.
fn last_approval(events: &[Event]) -> &Approval {
    &events.last().unwrap().approval
}

fn hours(approval: &Approval, hours: i64) -> Timestamp {
    approval.request.create_time + hours.hours()
}

const TREE: &[&str] = &["ws-1", "parent", "grandparent", "root"];

#[test]
fn each_step_escalates_to_the_next_ancestor() {
    let approval = escalated_to_parent();
    let before = hours(&approval, 1) - 1.nanosecond();
    assert_eq!(apply(&approval, &path(TREE), before), []);

    let first = apply(&approval, &path(TREE), hours(&approval, 1));
    assert_eq!(notified(&first), ["grandparent"]);
    assert_eq!(last_approval(&first).status.escalate_time, Some(hours(&approval, 4)));
    assert_eq!(apply(last_approval(&first), &path(TREE), hours(&approval, 3)), []);

    let second = apply(last_approval(&first), &path(TREE), hours(&approval, 5));
    assert_eq!(notified(&second), ["root"]);
    assert_eq!(last_approval(&second).status.escalate_time, None);
    assert_eq!((second[0].actor.as_ref(), second[0].time), (None, hours(&approval, 5)));
}

#[test]
fn escalation_changes_neither_deadline_nor_verdicts() {
    let approval = escalated_to_parent();
    let escalated = apply(&approval, &path(TREE), hours(&approval, 4));
    let mut expected = approval.clone();
    expected.status.version = 4;
    expected.status.escalated_to = Some(path(&["root"])[0].clone());
    expected.status.escalate_time = None;
    assert_eq!(*last_approval(&escalated), expected);
}

#[test]
fn each_missed_step_escalates_one_level() {
    let approval = escalated_to_parent();
    let late = apply(&approval, &path(TREE), hours(&approval, 10));
    assert_eq!(notified(&late), ["grandparent", "root"]);
    let versions: Vec<u32> = late.iter().map(|e| e.approval.status.version).collect();
    assert_eq!(versions, [3, 4]);
}

#[test]
fn escalation_at_the_root_reminds_the_same_approvers() {
    let approval = escalated_to_parent();
    for (tree, again) in [(&["ws-1", "parent"][..], "parent"), (&["ws-1"], "ws-1"), (&[], "ws-1")] {
        let first = apply(&approval, &path(tree), hours(&approval, 1));
        assert_eq!(notified(&first), [again], "{tree:?}");
        assert_eq!(last_approval(&first).status.escalate_time, Some(hours(&approval, 4)));
        let second = apply(last_approval(&first), &path(tree), hours(&approval, 4));
        assert_eq!(notified(&second), [again], "{tree:?}");
        assert_eq!(last_approval(&second).status.escalate_time, None);
        let late = apply(&approval, &path(tree), hours(&approval, 10));
        assert_eq!(notified(&late), [again], "not twice at once");
    }
}

#[test]
fn escalation_follows_the_current_tree() {
    let approval = escalated_to_parent();
    let moved = apply(&approval, &path(&["ws-1", "new", "newer"]), hours(&approval, 4));
    assert_eq!(notified(&moved), ["new", "newer"]);
    let put_between =
        apply(&approval, &path(&["ws-1", "new", "parent", "top"]), hours(&approval, 1));
    assert_eq!(notified(&put_between), ["top"], "those below have had their time");
    let orphaned = Approval::example();
    let found = apply(&orphaned, &path(TREE), hours(&approval, 1));
    assert_eq!(notified(&found), ["parent"], "it had none when it was requested");
}

#[test]
fn expiry_takes_precedence_over_escalation() {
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
fn only_pending_requests_escalate() {
    for &state in State::ALL.iter().filter(|state| **state != State::Pending) {
        let settled = Approval::example_in(state);
        assert_eq!(apply(&settled, &path(TREE), settled.last_moment()), [], "{state:?}");
    }
}
