//! The notices about earlier requests.

use approval_api::{
    proto::{self, Approval, Notice, NoticeKind, NoticeScope},
    question::author,
};
use approval_core::approval::{
    OperationResult,
    history::{Ending, EndingKind, MAX_COUNT},
};
use prost_types::Timestamp;

use super::{Message, NO_LABEL, note, shell_warnings, warning};
use crate::{ActorName, questions::asker};

const LIFTED: &str = ", but that denial was lifted.";

pub(super) fn notices(approval: &Approval, history: &[Ending]) -> Vec<Notice> {
    let mut endings: Vec<&Ending> = history.iter().collect();
    // One notice counts all of the action's denials, and quotes one that stands if there is any.
    if history.iter().any(|ending| ending.kind == EndingKind::ActionDenied) {
        endings.retain(|ending| ending.kind != EndingKind::ActionLifted);
    }

    // A request that was sent back is reported once, by the notice that says most about it.
    let sent_back = history.iter().find(|ending| ending.kind == EndingKind::SentBack);
    if let Some(sent_back) = sent_back {
        let is_repeated = history.iter().any(|ending| {
            let is_exact = ending.kind == EndingKind::ChangeRequested && !ending.is_other_operation;
            is_exact && ending.time == sent_back.time && !sent_back.is_other_operation
        });
        endings.retain(|ending| match ending.kind {
            EndingKind::ActionChangeRequested => ending.time != sent_back.time,
            EndingKind::SentBack => !is_repeated || ending.count > 1,
            _ => true,
        });
    }

    let mut notices = Vec::new();
    for ending in endings {
        let time =
            Timestamp { seconds: ending.time.as_second(), nanos: ending.time.subsec_nanosecond() };
        let mut notice = describe(approval, ending, time);
        // Of several questions, the last one may be about something else.
        let is_one_of_several = ending.kind == EndingKind::SentBack && ending.count > 1;
        if !is_one_of_several && let Some(request) = &ending.request {
            notice.approval_id = request.id.to_string();
            notice.quote.clone_from(&request.quote);
        }
        notices.push(notice);
    }
    notices
}

/// A quotation follows the sentence, so the sentence must say if that is about another operation.
fn describe(approval: &Approval, ending: &Ending, time: Timestamp) -> Notice {
    let (operation, sibling) = if ending.is_other_operation {
        ("a variant of this operation", "a different request for this action")
    } else {
        ("this operation", "an earlier request for this action")
    };

    let who = author(ending.by_reviewer);
    match ending.kind {
        EndingKind::Denied => objection(
            NoticeKind::DeniedBefore,
            "Denied before",
            Message::at(&format!("{who} denied {operation}"), time, "."),
        ),
        EndingKind::Lifted => note(
            NoticeKind::DenialLifted,
            "Denial lifted",
            Message::at(&format!("{who} denied {operation}"), time, LIFTED),
        ),
        EndingKind::ChangeRequested => change_requested(who, operation, time),
        EndingKind::Revoked => objection(
            NoticeKind::RevokedBefore,
            "Revoked before",
            Message::at(&format!("An approver revoked {operation}"), time, "."),
        ),
        EndingKind::Stopped => objection(
            NoticeKind::StoppedBefore,
            "Stopped before",
            Message::at(&format!("A stop cancelled {operation}"), time, "."),
        ),
        EndingKind::Restored => warning(
            NoticeKind::Restored,
            "May have run",
            Message::at(
                "This may already have run: the database was restored or failed over",
                time,
                ", and may have lost the record of a run.",
            ),
        ),
        EndingKind::Ran => already_ran(approval, time, result(ending), ending.count),
        EndingKind::Failed => Notice {
            scope: NoticeScope::Operation.into(),
            ..sibling_failed(approval, "an earlier request for this operation", time, ending.result)
        },
        EndingKind::VariantRan => variant_ran(approval, time),
        EndingKind::ActionDenied => warning(
            NoticeKind::RecentDenials,
            "Action denied recently",
            sibling_denied(who, sibling, time, ".", ending.count),
        ),
        EndingKind::ActionLifted => note(
            NoticeKind::RecentDenials,
            "Action denied recently",
            sibling_denied(who, sibling, time, LIFTED, ending.count),
        ),
        EndingKind::ActionChangeRequested => note(
            NoticeKind::ActionChangeRequested,
            "Earlier change request",
            Message::at(&format!("{who} asked for a change to {sibling}"), time, "."),
        ),
        EndingKind::SentBack => sent_back(ending.by_reviewer, time, ending.count),
        EndingKind::ActionRevoked => warning(
            NoticeKind::RecentRevocation,
            "Action revoked recently",
            Message::at(&format!("An approver revoked {sibling}"), time, "."),
        ),
        EndingKind::ActionFailed => sibling_failed(approval, sibling, time, ending.result),
    }
}

/// The notice that introduces the question with which an approver sent `earlier` back. It names
/// that approver, so the reader must be allowed to read `earlier`.
pub fn question(approval: &Approval, earlier: &Approval, is_readers_question: bool) -> Notice {
    let time = earlier.decide_time.unwrap_or_default();
    let name = ActorName::new(&earlier.closed_by, &earlier.closed_by_alias);
    let name = if earlier.erase_time.is_some() { ActorName::default() } else { name };
    let who = asker(&name, earlier.is_decided_by_reviewer(), is_readers_question);

    let notice = if earlier.request_hash == approval.request_hash {
        change_requested(&who, "this operation", time)
    } else {
        follows_change_request(one_sent_back(&who, time))
    };
    Notice { approval_id: earlier.id.clone(), quote: earlier.close_reason.clone(), ..notice }
}

fn change_requested(who: &str, operation: &str, time: Timestamp) -> Notice {
    let message = Message::at(&format!("{who} asked for a change to {operation}"), time, ".");
    objection(NoticeKind::ChangeRequested, "Change was requested", message)
}

/// It does not say that a question was answered, because only a person can judge that.
fn sent_back(by_reviewer: bool, time: Timestamp, count: u32) -> Notice {
    let message = if count > 1 {
        let count = capped(count);
        let event = if by_reviewer {
            format!(
                "{count} requests from this requester were sent back here, the last by a program"
            )
        } else {
            format!("Approvers sent back {count} requests from this requester here, the last")
        };
        Message::at(&event, time, ". Check everything that differs from them.")
    } else {
        one_sent_back(author(by_reviewer), time)
    };
    follows_change_request(message)
}

fn one_sent_back(who: &str, time: Timestamp) -> Message {
    let event = format!("{who} sent back an earlier request from this requester");
    Message::at(&event, time, ". Check everything that differs from it.")
}

fn follows_change_request(message: Message) -> Notice {
    let notice = warning(NoticeKind::ActionChangeRequested, "Follows a change request", message);
    Notice { scope: NoticeScope::Request.into(), ..notice }
}

/// A warning that a person said no to this operation.
fn objection(kind: NoticeKind, label: &str, message: Message) -> Notice {
    Notice { emphasized: true, ..warning(kind, label, message) }
}

/// `recent_count` is the number of the operation's approved runs in the last 24 hours.
pub(super) fn already_ran(
    approval: &Approval,
    time: Timestamp,
    result: proto::OperationResult,
    recent_count: u32,
) -> Notice {
    use proto::OperationResult::{Failed, Succeeded, Unknown, Unspecified};

    let (label, rest) = match result {
        Failed => ("Ran before and failed", " and failed.".to_owned()),
        Unknown => ("Ran before, result unknown", ", and its result is unknown.".to_owned()),
        Succeeded => ("Ran before", format!(" and {}.", crate::result(approval, result))),
        Unspecified if is_command(approval) => (NO_LABEL, ".".to_owned()),
        Unspecified => ("Ran before", ". No result was reported.".to_owned()),
    };

    let notice = if is_command(approval) {
        let event = match recent_count {
            ..=1 => "This command was last allowed".to_owned(),
            count => {
                format!("Approved {} times in 24 hours. It was last allowed", capped(count))
            }
        };
        note(NoticeKind::AlreadyRan, NO_LABEL, Message::at(&event, time, &rest))
    } else {
        let message = Message::at("This operation already ran", time, &rest);
        warning(NoticeKind::AlreadyRan, label, message)
    };
    Notice { emphasized: matches!(result, Failed | Unknown), ..notice }
}

fn variant_ran(approval: &Approval, time: Timestamp) -> Notice {
    let message = Message::at("A variant of the same call ran", time, ", so this may be a repeat.");
    if is_command(approval) {
        note(NoticeKind::VariantRan, NO_LABEL, message)
    } else {
        warning(NoticeKind::VariantRan, "A variant ran", message)
    }
}

fn sibling_denied(who: &str, sibling: &str, time: Timestamp, end: &str, count: u32) -> Message {
    let rest = match count {
        ..=1 => end.to_owned(),
        _ => format!("{end} It is one of {} recent denials here.", capped(count)),
    };
    Message::at(&format!("{who} denied {sibling}"), time, &rest)
}

fn sibling_failed(
    approval: &Approval,
    sibling: &str,
    time: Timestamp,
    result: Option<OperationResult>,
) -> Notice {
    let event = format!("{} ran", crate::capitalised(sibling));
    let (label, outcome) = if result == Some(OperationResult::Failed) {
        ("Another run failed", " and failed.")
    } else {
        ("Another run may have failed", ", and its result is unknown.")
    };

    if is_command(approval) {
        return note(NoticeKind::EarlierRunFailed, NO_LABEL, Message::at(&event, time, outcome));
    }
    let message = Message::at(&event, time, &format!("{outcome} Check what it changed."));
    warning(NoticeKind::EarlierRunFailed, label, message)
}

/// Repeats and failures are routine for a shell command.
fn is_command(approval: &Approval) -> bool {
    !shell_warnings(approval).is_empty()
}

fn capped(count: u32) -> String {
    if count == MAX_COUNT { format!("{count} or more") } else { count.to_string() }
}

fn result(ending: &Ending) -> proto::OperationResult {
    match ending.result {
        Some(OperationResult::Succeeded) => proto::OperationResult::Succeeded,
        Some(OperationResult::Failed) => proto::OperationResult::Failed,
        Some(OperationResult::Unknown) => proto::OperationResult::Unknown,
        None => proto::OperationResult::Unspecified,
    }
}
