//! Every command on every state.

use super::*;

fn commands() -> [Command; 8] {
    [
        approve("alice"),
        deny("alice"),
        withdraw("backend"),
        revoke("alice"),
        lift("alice"),
        report("backend", OperationResult::Succeeded),
        Command::Cancel { cause: CancelCause::WorkspaceMoved, by: None },
        Command::Recount,
    ]
}

/// The state after a command, the events it emits, and whether it succeeds.
type Row = (State, Vec<EventKind>, Result<(), Error>);

/// The transition table for an unexpired approval that needs one approver.
fn in_time(state: State, command: &Command) -> Row {
    use Decision::{Approve, Deny};
    use State::{Approved, Cancelled, Consumed, Denied, Expired, Pending, Revoked, Withdrawn};
    let moves = |state, kind| (state, vec![kind], Ok(()));
    let refused = |error| (state, vec![], Err(error));
    match (command, state) {
        (Command::Decide { decision, .. }, Pending) => match decision {
            Approve => moves(Approved, EventKind::Approved),
            Deny => moves(Denied, EventKind::Denied),
        },
        (
            Command::Decide { .. },
            Approved | Denied | Consumed | Expired | Withdrawn | Revoked | Cancelled,
        ) => refused(Error::NotPending(state)),
        (Command::Withdraw { .. }, Pending | Approved) => moves(Withdrawn, EventKind::Withdrawn),
        (Command::Withdraw { .. }, Withdrawn) | (Command::Revoke { .. }, Revoked) => {
            (state, vec![], Ok(()))
        }
        (Command::Withdraw { .. }, Denied | Consumed | Expired | Revoked | Cancelled) => {
            refused(Error::NotPending(state))
        }
        (Command::Revoke { .. }, Pending | Approved) => moves(Revoked, EventKind::Revoked),
        (Command::Revoke { .. }, Denied | Consumed | Expired | Withdrawn | Cancelled) => {
            refused(Error::NotApproved(state))
        }
        // Its cooldown is over.
        (Command::LiftDenial { .. }, Denied) => (state, vec![], Ok(())),
        (
            Command::LiftDenial { .. },
            Pending | Approved | Consumed | Expired | Withdrawn | Revoked | Cancelled,
        ) => refused(Error::NotDenied(state)),
        (Command::Report { .. }, Consumed) => moves(Consumed, EventKind::ResultReported),
        (
            Command::Report { .. },
            Pending | Approved | Denied | Expired | Withdrawn | Revoked | Cancelled,
        ) => refused(Error::NotConsumed(state)),
        (Command::Cancel { .. }, Pending | Approved) => moves(Cancelled, EventKind::Cancelled),
        (Command::Cancel { .. }, Denied | Consumed | Expired | Withdrawn | Revoked | Cancelled)
        | (Command::Recount, _) => (state, vec![], Ok(())),
    }
}

/// The transition table at the deadline. An open approval expires before the command is applied.
fn at_the_deadline(state: State, command: &Command) -> Row {
    match state {
        State::Pending | State::Approved => {
            let (after, events, answer) = in_time(State::Expired, command);
            (after, [vec![EventKind::Expired], events].concat(), answer)
        }
        State::Denied
        | State::Consumed
        | State::Expired
        | State::Withdrawn
        | State::Revoked
        | State::Cancelled => in_time(state, command),
    }
}

fn row(approval: &Approval, outcome: &Transition<Approval>) -> Row {
    let after = outcome.events.last().map_or(approval, |e| &e.approval);
    if let Ok(answer) = &outcome.answer {
        assert_eq!(answer, after);
    }
    let answer = outcome.answer.clone().map(|_| ());
    (after.state(), outcome.kinds(), answer)
}

#[test]
fn commands_follow_the_state_table() {
    for &state in State::ALL {
        let approval = Approval::example_in(state);
        for command in commands() {
            let early =
                apply(&approval, None, &command, None, &People::default(), approval.last_moment());
            let late =
                apply(&approval, None, &command, None, &People::default(), approval.deadline());
            let case = format!("{command:?} on {state:?}");
            assert_eq!(row(&approval, &early), in_time(state, &command), "{case}");
            assert_eq!(row(&approval, &late), at_the_deadline(state, &command), "{case}, expired");
        }
    }
}

#[test]
fn cancellation_records_its_cause_and_blocks_budgets_unless_a_restore_found_it_pending() {
    let id = Uuid::from_u128(7);
    for (state, cause, blocks) in [
        (State::Pending, CancelCause::Stop(id), true),
        (State::Approved, CancelCause::Stop(id), true),
        (State::Pending, CancelCause::Restore, false),
        (State::Approved, CancelCause::Restore, true),
        (State::Pending, CancelCause::WorkspaceMoved, false),
    ] {
        let outcome =
            apply_in_time(&Approval::example_in(state), &Command::Cancel { cause, by: None });
        let event = outcome.only_event();
        assert_eq!((event.approval.cancellation(), event.reason()), (Some(cause), None));
        assert_eq!(crate::approval::budget::block_start(event).is_some(), blocks, "{event:?}");
    }
}

#[test]
fn restore_cancels_an_approval_that_is_overdue_in_the_backup() {
    let restore = Command::Cancel { cause: CancelCause::Restore, by: None };
    for approval in [State::Pending, State::Approved].map(Approval::example_in) {
        let outcome =
            apply(&approval, None, &restore, None, &People::default(), approval.deadline());
        assert_eq!(outcome.only_event().approval.cancellation(), Some(CancelCause::Restore));
    }
}

/// Clients and the terminal retry a call after a lost response.
#[test]
fn a_repeated_command_changes_nothing() {
    for &state in State::ALL {
        let approval = Approval::example_in(state);
        for command in commands() {
            let Ok(changed) = apply_in_time(&approval, &command).answer else { continue };
            let again =
                apply(&changed, None, &command, None, &People::default(), approval.last_moment());
            assert_eq!(again.kinds(), [], "{command:?} on {state:?}");
        }
    }
}

#[test]
fn every_event_increments_the_version_and_keeps_the_request() {
    for &state in State::ALL {
        let approval = Approval::example_in(state);
        for command in commands() {
            for now in [approval.last_moment(), approval.deadline()] {
                let outcome = apply(&approval, None, &command, None, &People::default(), now);
                for (event, version) in outcome.events.iter().zip(approval.status.version + 1..) {
                    assert_eq!(event.approval.status.version, version);
                    assert_eq!(event.approval.request, approval.request);
                    assert_eq!(event.workspace_id, approval.request.operation.workspace_id);
                    assert_eq!(event.time, now);
                }
            }
        }
    }
}

#[test]
fn escalation_stays_scheduled_only_while_the_request_is_pending() {
    let reviewed = after_all(requiring(2), &[approve("alice")]);
    assert_eq!(reviewed.status.escalate_time, Some(reviewed.request.create_time + 1.hour()));
    for command in [approve("bob"), deny("bob"), withdraw("backend")] {
        let settled = apply_in_time(&reviewed, &command).answer.unwrap();
        assert_eq!(settled.status.escalate_time, None, "{command:?}");
    }
}
