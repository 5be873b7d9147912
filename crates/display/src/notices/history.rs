//! The notices about earlier requests.

use approval_api::proto::{self, Approval, Notice, NoticeKind};
use approval_core::approval::{
    OperationResult,
    history::{Ending, EndingKind, MAX_COUNT},
};
use prost_types::Timestamp;

use super::{NO_LABEL, note, shell_warnings, utc, warning};

pub(super) fn notices(approval: &Approval, history: &[Ending]) -> Vec<Notice> {
    let mut endings: Vec<&Ending> = history.iter().collect();
    endings.sort_by_key(|ending| ending.kind);
    // One notice counts all of the action's denials, and quotes one that stands if there is any.
    if history.iter().any(|ending| ending.kind == EndingKind::ActionDenied) {
        endings.retain(|ending| ending.kind != EndingKind::ActionLifted);
    }

    let mut notices = Vec::new();
    for ending in endings {
        let time =
            Timestamp { seconds: ending.time.as_second(), nanos: ending.time.subsec_nanosecond() };
        let mut notice = Notice { time: Some(time), ..describe(approval, ending, &utc(time)) };
        if let Some(request) = &ending.request {
            notice.approval_id = request.id.to_string();
            notice.quote.clone_from(&request.quote);
        }
        notices.push(notice);
    }
    notices
}

/// A quotation follows the sentence, so the sentence must say if that is about another operation.
fn describe(approval: &Approval, ending: &Ending, time: &str) -> Notice {
    let (operation, sibling) = if ending.is_other_operation {
        ("a variant of this operation", "another operation")
    } else {
        ("this operation", "an earlier request")
    };

    match ending.kind {
        EndingKind::Denied => warning(
            NoticeKind::DeniedBefore,
            "Denied before",
            format!("An approver denied {operation} at {time}."),
        ),
        EndingKind::Lifted => note(
            NoticeKind::DenialLifted,
            "Denial lifted",
            format!("An approver denied {operation} at {time}, but that denial was lifted."),
        ),
        EndingKind::ChangeRequested => warning(
            NoticeKind::ChangeRequested,
            "Change was requested",
            format!("An approver asked for a change to {operation} at {time}."),
        ),
        EndingKind::Revoked => warning(
            NoticeKind::RevokedBefore,
            "Revoked before",
            format!("An approver revoked an earlier request for {operation} at {time}."),
        ),
        EndingKind::Stopped => warning(
            NoticeKind::StoppedBefore,
            "Stopped before",
            format!("A stop cancelled an earlier request for {operation} at {time}."),
        ),
        EndingKind::Restored => warning(
            NoticeKind::Restored,
            "May have run",
            format!(
                "This may already have run: a restore at {time} cancelled an earlier request for \
                 it. Runs after that backup are not recorded."
            ),
        ),
        EndingKind::Ran => already_ran(approval, time, result(ending), ending.count),
        EndingKind::ActionDenied => warning(
            NoticeKind::RecentDenials,
            "Action denied recently",
            format!("{} An approver denied {sibling} at {time}.", denial_count(ending)),
        ),
        EndingKind::ActionLifted => note(
            NoticeKind::RecentDenials,
            "Action denied recently",
            format!("{} The denial of {sibling} at {time} was lifted.", denial_count(ending)),
        ),
        EndingKind::ActionChangeRequested => note(
            NoticeKind::ActionChangeRequested,
            "Earlier change request",
            format!("An approver asked for a change to {sibling} of this action here at {time}."),
        ),
        EndingKind::ActionFailed => {
            let (label, outcome) = if ending.result == Some(OperationResult::Failed) {
                ("Earlier run failed", "failed")
            } else {
                ("Earlier result unknown", "has an unknown result")
            };
            let message = format!("An earlier run of this action here, at {time}, {outcome}.");
            if is_command(approval) {
                note(NoticeKind::EarlierRunFailed, NO_LABEL, message)
            } else {
                warning(NoticeKind::EarlierRunFailed, label, message + " Check what it changed.")
            }
        }
    }
}

/// `recent_count` is the number of the operation's approved runs in the last 24 hours.
pub(super) fn already_ran(
    approval: &Approval,
    time: &str,
    result: proto::OperationResult,
    recent_count: u32,
) -> Notice {
    let end = match result {
        proto::OperationResult::Unspecified if is_command(approval) => format!("{time}."),
        result => format!("{time}; result: {}.", crate::result(approval, result)),
    };

    if !is_command(approval) {
        let message = format!("This operation already ran at {end}");
        return warning(NoticeKind::AlreadyRan, "Ran before", message);
    }
    let message = match recent_count {
        ..=1 => format!("This command was last allowed at {end}"),
        count => format!("Approved {} in the last 24 hours, most recently at {end}", times(count)),
    };
    note(NoticeKind::AlreadyRan, NO_LABEL, message)
}

/// Repeats and failures are routine for a shell command.
fn is_command(approval: &Approval) -> bool {
    !shell_warnings(approval).is_empty()
}

fn denial_count(ending: &Ending) -> String {
    format!("The same action was denied here {} recently.", times(ending.count))
}

fn times(count: u32) -> String {
    match count {
        1 => "once".to_owned(),
        MAX_COUNT => format!("{count} or more times"),
        _ => format!("{count} times"),
    }
}

fn result(ending: &Ending) -> proto::OperationResult {
    match ending.result {
        Some(OperationResult::Succeeded) => proto::OperationResult::Succeeded,
        Some(OperationResult::Failed) => proto::OperationResult::Failed,
        Some(OperationResult::Unknown) => proto::OperationResult::Unknown,
        None => proto::OperationResult::Unspecified,
    }
}
