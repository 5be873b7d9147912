//! The lines that describe an approval's state and its verdicts.

use approval_api::proto::{Approval, ApprovalState, Decision, Eligibility, FollowUp, PolicyChange};
use jiff::Timestamp;
use prost_types::Timestamp as ProtoTimestamp;

use crate::{
    ActorName,
    outcome::{allows_retry, close_time, result, was_stopped, why_cancelled, why_expired},
    quorum,
    time::time_left,
};

/// An event has its own time if it came more than this long after the one before.
pub const LATE_SECONDS: i64 = 5 * 60;

const SIGNED: &str = "signed with a passkey";

/// One line about an approval: `denied by tokens:bob, today 14:05: still needed`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusLine {
    /// What happened: `denied`.
    pub word: &'static str,
    /// Who acted. Empty if the authority acted, nobody has yet, or the name was erased.
    pub by: ActorName,
    /// When it happened. `None` for the state of an open approval.
    pub time: Option<ProtoTimestamp>,
    /// More details: `result: succeeded`.
    pub note: String,
    /// The principal's reason, as it was written. Escape it before you show it.
    pub reason: String,
}

/// The state: how it ended, or who must still approve and how much time is left.
pub fn state(approval: &Approval, now: Timestamp) -> StatusLine {
    if was_stopped(approval) {
        // The approval has only the principal, which tells nobody whom to call.
        let stop = approval.reader_view.as_ref().and_then(|view| view.stop.as_ref());
        return StatusLine {
            word: "stopped",
            by: stop.map(ActorName::of_stop).unwrap_or_default(),
            time: approval.close_time,
            note: String::new(),
            reason: stop.map(|stop| stop.reason.clone()).unwrap_or_default(),
        };
    }
    state_with_expiry(approval, time_left(approval, now))
}

/// The state and the time left, without names, reasons and counts: `pending, 12 min left`.
pub fn state_alone(approval: &Approval, now: Timestamp) -> String {
    let StatusLine { word, .. } = state(approval, now);
    match approval.state() {
        ApprovalState::Pending | ApprovalState::Approved => {
            format!("{word}, {}", time_left(approval, now))
        }
        ApprovalState::Denied
        | ApprovalState::Consumed
        | ApprovalState::Expired
        | ApprovalState::Withdrawn
        | ApprovalState::Revoked
        | ApprovalState::Cancelled
        | ApprovalState::Unspecified => word.to_owned(),
    }
}

/// The [`state`], with `left` in place of the time left.
pub fn state_with_expiry(approval: &Approval, left: String) -> StatusLine {
    let note = match approval.state() {
        ApprovalState::Pending => match quorum::clauses(approval).as_str() {
            "" => left,
            missing => format!("{missing}, {left}"),
        },
        ApprovalState::Approved
            if approval.reader_view.iter().any(|it| it.database_lost_commits) =>
        {
            "it may already have run, because the database has lost commits".to_owned()
        }
        ApprovalState::Approved => match approval.policy_change() {
            PolicyChange::Unspecified => format!("it can run once, {left}"),
            PolicyChange::Stricter => {
                "it cannot run, because the policy became stricter".to_owned()
            }
            PolicyChange::Refused => "it cannot run, because the policy now refuses it".to_owned(),
            PolicyChange::Allowed | PolicyChange::MaybeAllowed => left,
        },
        ApprovalState::Denied => {
            let is_signed = approval.verdicts.last().is_some_and(|last| last.signed_with_passkey);
            let retry = allows_retry(approval).then_some("it can be requested again");
            Vec::from_iter(is_signed.then_some(SIGNED).into_iter().chain(retry)).join("; ")
        }
        ApprovalState::Consumed => format!("result: {}", result(approval, approval.result())),
        ApprovalState::Expired => why_expired(approval).to_owned(),
        ApprovalState::Cancelled => why_cancelled(approval).to_owned(),
        ApprovalState::Withdrawn | ApprovalState::Revoked | ApprovalState::Unspecified => {
            String::new()
        }
    };

    StatusLine {
        word: outcome_word(approval),
        by: ActorName::of(approval, &approval.closed_by, &approval.closed_by_alias),
        time: close_time(approval),
        note,
        reason: approval.close_reason.clone(),
    }
}

/// The approval's [`state_word`], unless its denial only asked for a change.
pub fn outcome_word(approval: &Approval) -> &'static str {
    if approval.change_requested { "change requested" } else { state_word(approval.state()) }
}

/// A state as people read it.
pub fn state_word(state: ApprovalState) -> &'static str {
    match state {
        ApprovalState::Pending => "pending",
        ApprovalState::Approved => "approved",
        ApprovalState::Denied => "denied",
        ApprovalState::Consumed => "used",
        ApprovalState::Expired => "expired",
        ApprovalState::Withdrawn => "withdrawn",
        ApprovalState::Revoked => "revoked",
        ApprovalState::Cancelled => "cancelled",
        ApprovalState::Unspecified => "unspecified",
    }
}

/// The change after the final state: a lifted denial, or a result that was reported late or
/// with a detail.
pub fn follow_up(approval: &Approval) -> Option<StatusLine> {
    let FollowUp { actor, actor_alias, time, note } = approval.follow_up.as_ref()?;
    let word = match approval.state() {
        ApprovalState::Denied => "lifted",
        _ if note.is_empty() && late_report_time(approval).is_none() => return None,
        _ => "reported",
    };
    Some(StatusLine {
        word,
        by: ActorName::of(approval, actor, actor_alias),
        time: *time,
        note: String::new(),
        reason: note.clone(),
    })
}

/// When the result of a used approval was reported, if that was long after the use.
pub fn late_report_time(approval: &Approval) -> Option<ProtoTimestamp> {
    let used = approval.consume_time?;
    let reported = approval.follow_up.as_ref()?.time?;
    if reported.seconds.saturating_sub(used.seconds) > LATE_SECONDS { Some(reported) } else { None }
}

/// The [`follow_up`] of a denial that was lifted.
pub fn lifting(approval: &Approval) -> Option<StatusLine> {
    if approval.state() == ApprovalState::Denied { follow_up(approval) } else { None }
}

/// The approving verdicts, oldest first. A denial closes the approval, so [`state`] reports it.
pub fn approvals(approval: &Approval) -> impl Iterator<Item = StatusLine> {
    let given = approval.verdicts.iter().filter(|one| one.decision() == Decision::Approve);
    given.map(|verdict| StatusLine {
        word: "approved",
        by: ActorName::of(approval, &verdict.approver, &verdict.approver_alias),
        time: verdict.time,
        note: if verdict.signed_with_passkey { SIGNED.to_owned() } else { String::new() },
        reason: verdict.reason.clone(),
    })
}

/// The words that follow the [`approvers`] of a request which was closed without its quorum. Empty
/// for any other request.
pub fn shortfall(approval: &Approval) -> &'static str {
    // A denial sets the time of the decision too.
    let was_approved = approval.decide_time.is_some() && approval.state() != ApprovalState::Denied;
    if was_approved || approval.state() == ApprovalState::Pending {
        ""
    } else {
        ", which was not enough"
    }
}

/// Whether the reader has approved a request, as `principal` or with another of their principals.
pub fn is_approved_by(approval: &Approval, principal: &str) -> bool {
    let mut own = approval.verdicts.iter().filter(|verdict| verdict.approver == principal);
    own.any(|verdict| verdict.decision() == Decision::Approve)
        || approval.reader_view.iter().any(|view| view.approve() == Eligibility::AlreadyCounted)
}

/// The names of everybody who has approved: `sam@corp.example, tokens:bob`. Empty if nobody has, or
/// if the names were erased.
pub fn approvers(approval: &Approval) -> String {
    let named = approvals(approval).filter(|line| !line.by.is_empty());
    named.map(|line| line.by.name().to_owned()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use approval_api::proto::OperationResult;

    use super::*;

    fn at(seconds: i64) -> Option<ProtoTimestamp> {
        Some(ProtoTimestamp { seconds, nanos: 0 })
    }

    #[test]
    fn a_state_says_what_is_missing_or_how_it_ended() {
        let summary = |approval: &Approval| {
            let StatusLine { word, by, note, .. } = state(approval, Timestamp::UNIX_EPOCH);
            [word, by.name(), &note].join("|")
        };

        let mut approval = Approval { expire_time: at(720), ..Default::default() };
        approval.set_state(ApprovalState::Pending);
        assert_eq!(summary(&approval), "pending||12 min left");

        approval.approvals_required = 2;
        assert_eq!(summary(&approval), "pending||0 of 2 approvals, 12 min left");
        assert_eq!(state_alone(&approval, Timestamp::UNIX_EPOCH), "pending, 12 min left");

        approval.set_state(ApprovalState::Approved);
        assert_eq!(summary(&approval), "approved||it can run once, 12 min left");

        approval.set_state(ApprovalState::Consumed);
        approval.closed_by = "tokens:backend".to_owned();
        assert_eq!(summary(&approval), "used|tokens:backend|result: not reported");

        approval.set_result(OperationResult::Failed);
        assert_eq!(summary(&approval), "used|tokens:backend|result: failed");
        assert_eq!(state_alone(&approval, Timestamp::UNIX_EPOCH), "used");
    }
}
