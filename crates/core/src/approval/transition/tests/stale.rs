//! Verdicts on a request after another operation of its series has run.

use super::*;

fn minute(minutes: i64) -> Timestamp {
    Approval::example().request.create_time + minutes.minutes()
}

fn stale_since(time: Timestamp) -> Approval {
    let mut approval = Approval::example();
    approval.status.stale_time = Some(time);
    approval
}

/// The request became stale in minute 10, and a budget allowed the last run in minute 30.
#[test]
fn approving_a_stale_request_requires_having_seen_a_recent_run() {
    let stale = stale_since(minute(10));

    for (case, consumed, seen, expected) in [
        ("no run", None, None, Err(Error::Stale)),
        ("a run before it became stale", None, Some(9), Err(Error::Stale)),
        ("the run that made it stale", None, Some(10), Ok(State::Approved)),
        ("a run before the last consumption", Some(20), Some(19), Err(Error::Stale)),
        ("the last consumption", Some(20), Some(20), Ok(State::Approved)),
        ("the last run", Some(20), Some(30), Ok(State::Approved)),
        ("a run that has not happened", Some(20), Some(31), Err(Error::Stale)),
    ] {
        let run = Run {
            time: minute(30),
            operation: RequestHash::from_bytes(&[7; 32]).unwrap(),
            title: None,
            approval_id: None,
            result: None,
            last_consume_time: consumed.map(minute),
        };
        let mut command = approve("alice");
        if let Command::Decide { last_run, .. } = &mut command {
            *last_run = seen.map(minute);
        }

        let outcome = apply(&stale, Some(&run), &command, None, &People::default(), minute(40));
        assert_eq!(outcome.answer.map(|after| after.state()), expected, "Alice saw {case}");
    }
}

#[test]
fn stale_request_can_be_denied_without_having_seen_a_run() {
    assert_eq!(after_all(stale_since(minute(10)), &[deny("alice")]).state(), State::Denied);
}
