//! The display strings for an approval, shared by the inbox page, the terminal and notifications.
//!
//! Each of these adds its own layout and time format, so every sentence is defined only once.
//! Nothing here lays out a context: that is the job of `approval-layout`.

use approval_api::{
    escape::{Visible, quoted},
    names::Namespace,
    proto::{
        Approval, ApprovalState, CancellationCause, Decision, Eligibility, FollowUp, Highlight,
        OperationResult, PolicyChange,
    },
};
use jiff::Timestamp;
use prost_types::Timestamp as ProtoTimestamp;

pub use self::actor::{
    Actor, ERASED_REQUESTER, RowRequester, join_names, requester, requester_with_alias,
    user_or_you, verdict_groups,
};
pub use self::stop_scope::StopScope;

pub use self::eligibility::ineligible;

mod actor;
pub mod context;
pub mod difference;
mod eligibility;
pub mod export;
pub mod groups;
pub mod notices;
pub mod quorum;
pub mod record;
pub mod scan;
pub mod shorten;
pub mod stats;
mod stop_scope;
pub mod summary;
pub mod workspace_names;

/// Maximum number of open approvals that are counted for a stop.
pub const MAX_COUNTED_APPROVALS: u32 = 1_000;

/// The length of a short id in hexadecimal digits. Among a thousand approvals, two share one with a
/// probability of 1 in 10,000.
pub const SHORT_ID_DIGITS: usize = 8;

/// Stands for a context that was erased.
pub const ERASED: &str = "erased";

/// An approval's short id: its random suffix. Ids begin with a timestamp, so those from the same
/// minute look alike.
pub fn short_id(id: &str) -> &str {
    id.len().checked_sub(SHORT_ID_DIGITS).and_then(|at| id.get(at..)).unwrap_or(id)
}

const SIGNED: &str = "signed with a passkey";

/// One line about an approval: `denied by tokens:bob, today 14:05: still needed`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusLine {
    /// What happened: `denied`.
    pub word: &'static str,
    /// Who acted. Empty if the authority acted, nobody has yet, or the name was erased.
    pub by: Actor,
    /// When it happened. `None` for the state of an open approval.
    pub time: Option<ProtoTimestamp>,
    /// More details: `result: succeeded`.
    pub note: String,
    /// The principal's reason, as it was written. Escape it before you show it.
    pub reason: String,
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

/// How long an approval is still open: `12 min left`.
pub fn time_left(approval: &Approval, now: Timestamp) -> String {
    let end = approval.expire_time.and_then(|end| Timestamp::new(end.seconds, end.nanos).ok());
    let seconds = end.map_or(0, |end| end.duration_since(now).as_secs());
    // Rounds up if little is missing, or a new request would have "2 days left" of three.
    let allowance = match seconds / 3_600 {
        47.. => 3_599,
        2.. => 299,
        _ => 0,
    };
    format!("{} left", format_duration(seconds + allowance))
}

/// When an approval expires, for a text that is read later: `expires 3 Dec 2026, 21:04 UTC`.
pub fn deadline(approval: &Approval) -> String {
    let end = approval.expire_time.and_then(|end| Timestamp::from_second(end.seconds).ok());
    format!("expires {}", end.unwrap_or_default().strftime("%-d %b %Y, %H:%M UTC"))
}

/// The state: how it ended, or who must still approve and how much time is left.
pub fn state(approval: &Approval, now: Timestamp) -> StatusLine {
    if was_stopped(approval) {
        // The approval has only the principal, which tells nobody whom to call.
        let stop = approval.reader_view.as_ref().and_then(|view| view.stop.as_ref());
        return StatusLine {
            word: "stopped",
            by: stop.map(Actor::of_stop).unwrap_or_default(),
            time: approval.close_time,
            note: String::new(),
            reason: stop.map(|stop| stop.reason.clone()).unwrap_or_default(),
        };
    }
    state_with_expiry(approval, time_left(approval, now))
}

/// The [`state`], with `left` in place of the time left.
pub fn state_with_expiry(approval: &Approval, left: String) -> StatusLine {
    let note = match approval.state() {
        ApprovalState::Pending => match quorum::clauses(approval).as_str() {
            "" => left,
            missing => format!("{missing}, {left}"),
        },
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
        by: Actor::of(approval, &approval.closed_by, &approval.closed_by_alias),
        time: close_time(approval),
        note,
        reason: approval.close_reason.clone(),
    }
}

/// Whether a stop has cancelled the approval.
pub fn was_stopped(approval: &Approval) -> bool {
    approval.cancellation.as_ref().is_some_and(|it| it.cause() == CancellationCause::Stop)
}

/// When an approval closed. `None` while it is open. For an expiry, the API has the time at which a
/// server noticed it, which is much later if none was running.
pub(crate) fn close_time(approval: &Approval) -> Option<ProtoTimestamp> {
    match approval.state() {
        ApprovalState::Expired => approval.expire_time,
        _ => approval.close_time,
    }
}

/// `1 of 2 approvals`, for the requester. Empty unless the request is pending, needs several
/// approvers, and has at least one that counts.
pub fn progress(approval: &Approval) -> String {
    match (approval.state(), quorum::given_and_needed(approval)) {
        (ApprovalState::Pending, (given @ 1.., needed)) => format!("{given} of {needed} approvals"),
        _ => String::new(),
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

/// The change after the final state: a lifted denial, or a result that was reported with a detail.
pub fn follow_up(approval: &Approval) -> Option<StatusLine> {
    let FollowUp { actor, actor_alias, time, note } = approval.follow_up.as_ref()?;
    let word = match approval.state() {
        ApprovalState::Denied => "lifted",
        _ if note.is_empty() => return None,
        _ => "reported",
    };
    Some(StatusLine {
        word,
        by: Actor::of(approval, actor, actor_alias),
        time: *time,
        note: String::new(),
        reason: note.clone(),
    })
}

/// The [`follow_up`] of a denial that was lifted.
pub fn lifting(approval: &Approval) -> Option<StatusLine> {
    if approval.state() == ApprovalState::Denied { follow_up(approval) } else { None }
}

/// Whether an approval was denied without a cooldown.
pub fn allows_retry(approval: &Approval) -> bool {
    approval.cooldown_end_time.is_some_and(|end| Some(end) == approval.decide_time)
}

/// A sentence for a requester who repeats an operation after a denial without a cooldown. It starts
/// with a space. Empty if there was no such denial.
pub fn previous_denial(approval: &Approval) -> String {
    match approval.previous_denial_reason.as_str() {
        "" => String::new(),
        reason => format!(" An approver denied the previous request: \"{}\".", Visible(reason)),
    }
}

/// The result of an approval's operation, or of an earlier run of it, as people read it.
pub fn result(approval: &Approval, result: OperationResult) -> &'static str {
    // A proxy sees only the status, and some APIs return errors in a successful response.
    let is_from_proxy = approval.display_hints.as_ref().is_some_and(|hints| hints.proxied)
        && approval.follow_up.as_ref().is_none_or(|report| report.actor == approval.consumed_by);
    match result {
        OperationResult::Succeeded if is_from_proxy => "the backend answered OK",
        OperationResult::Unspecified => "not reported",
        OperationResult::Succeeded => "succeeded",
        OperationResult::Failed => "failed",
        OperationResult::Unknown => "unknown",
    }
}

/// A used approval's [`result`] as a heading: `Failed`.
pub fn result_heading(approval: &Approval) -> String {
    let words = result(approval, approval.result());
    match approval.result() {
        OperationResult::Succeeded | OperationResult::Failed => capitalised(words),
        OperationResult::Unknown => format!("Result {words}"),
        OperationResult::Unspecified => format!("Used, result {words}"),
    }
}

/// Starts a text with a capital letter, and leaves the rest as it is.
pub fn capitalised(text: &str) -> String {
    let mut text = text.to_owned();
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

fn why_expired(approval: &Approval) -> &'static str {
    match approval.decide_time {
        Some(_) => "it was approved, but not used in time",
        None if approval.verdicts.is_empty() => "nobody decided in time",
        None => "it did not get enough approvals in time",
    }
}

/// The cause of a cancellation, as a clause.
pub fn why_cancelled(approval: &Approval) -> &'static str {
    match approval.cancellation.as_ref().map(|cancellation| cancellation.cause()) {
        Some(CancellationCause::Stop) => "it was stopped",
        Some(CancellationCause::Restore) => "the database was restored from a backup",
        Some(CancellationCause::Denial) => "the same operation was denied",
        Some(CancellationCause::WorkspaceMoved) => "its workspace was moved",
        Some(CancellationCause::WorkspaceTagsChanged) => "the tags of its workspace were changed",
        Some(CancellationCause::WorkspaceDeleted) => "its workspace was deleted",
        Some(CancellationCause::StricterPolicy) => "the policy became stricter",
        Some(CancellationCause::RequesterRemoved) => "its requester was removed",
        Some(CancellationCause::Unspecified) | None => "",
    }
}

/// Describes the effect of a stop. `ended` is the number of requests and approvals that it cancels,
/// or `None` if unknown.
pub fn stop_impact(ended: Option<u32>, warning: &str) -> String {
    let ended = match ended {
        None => "Open requests and approvals will be cancelled".to_owned(),
        Some(0) => "No requests or approvals are open".to_owned(),
        Some(1) => "1 open request or approval will be cancelled".to_owned(),
        Some(MAX_COUNTED_APPROVALS) => {
            format!("{MAX_COUNTED_APPROVALS} or more open requests and approvals will be cancelled")
        }
        Some(count) => format!("{count} open requests and approvals will be cancelled"),
    };
    if warning.is_empty() { format!("{ended}.") } else { format!("{ended}: {warning}.") }
}

/// The approving verdicts, oldest first. A denial closes the approval, so [`state`] reports it.
pub fn approvals(approval: &Approval) -> impl Iterator<Item = StatusLine> {
    let given = approval.verdicts.iter().filter(|one| one.decision() == Decision::Approve);
    given.map(|verdict| StatusLine {
        word: "approved",
        by: Actor::of(approval, &verdict.approver, &verdict.approver_alias),
        time: verdict.time,
        note: if verdict.signed_with_passkey { SIGNED.to_owned() } else { String::new() },
        reason: verdict.reason.clone(),
    })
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

/// The requester's reasons, oldest first. Escape them before you show them.
pub fn reasons(approval: &Approval) -> impl Iterator<Item = &str> {
    let all = std::iter::once(&approval.reason).chain(&approval.additional_reasons);
    all.map(String::as_str).filter(|reason| !reason.is_empty())
}

/// A principal without its authenticator: `alice` for `corp:alice`.
pub fn subject(principal: &str) -> &str {
    principal.split_once(':').map_or(principal, |(_, subject)| subject)
}

/// Whether the title ends with `for bob`, because the request is for Bob in his own workspace. A
/// row of a list then need not repeat that after the principal.
pub fn title_names_user(approval: &Approval) -> bool {
    let user = &approval.on_behalf_of;
    approval.erase_time.is_none()
        && approval.workspace_id == *user
        && approval.title.ends_with(&format!(" for {}", quoted(user)))
}

/// A warning about the `highlight` strings in the context: `Contains "delete": 3 before, 4 after`.
/// It quotes only the policy, so it is safe to show without the context.
fn highlights(approval: &Approval) -> String {
    let found: Vec<String> = approval.highlights().iter().map(highlight_counts).collect();
    format!("Contains {}", found.join("; "))
}

fn highlight_counts(highlight: &Highlight) -> String {
    let counts = match (highlight.before_count, highlight.after_count, highlight.count) {
        (0, 0, 1) => "1 match".to_owned(),
        (0, 0, count) => format!("{count} matches"),
        (before, after, 0) => format!("{before} before, {after} after"),
        (before, after, count) => format!("{before} before, {after} after, {count} elsewhere"),
    };
    format!("\"{}\": {counts}", Visible(highlight.pattern.trim()))
}

/// The namespace. Empty if it is the default one, which needs no mention.
pub fn namespace(approval: &Approval) -> &str {
    match approval.namespace.as_str() {
        name if name == Namespace::default_namespace().as_str() => "",
        name => name,
    }
}

/// A command for the reader to paste: `approvalctl resume 2233aabb --namespace acme`. An empty
/// namespace means the default one, which needs no option.
///
/// `arguments` must not contain a reason or a confirmation, because those are the reader's to give.
pub fn suggested_command(namespace: &str, arguments: &str) -> String {
    let arguments = Visible(arguments);
    if namespace.is_empty() || namespace == Namespace::default_namespace().as_str() {
        format!("approvalctl {arguments}")
    } else {
        format!("approvalctl {arguments} --namespace {}", Visible(namespace))
    }
}

/// The approval's exact identifiers with their labels, for looking it up in other systems.
pub fn identifiers(approval: &Approval) -> Vec<(&'static str, String)> {
    let all = [
        ("namespace", namespace(approval)),
        ("workspace", approval.workspace_id.as_str()),
        ("action", &approval.action),
        ("id", &approval.id),
        ("hash", if approval.erase_time.is_some() { "" } else { &approval.request_hash }),
        ("policy", &approval.policy_digest),
        ("condition", &approval.condition),
        ("budget", approval.budget_excess.as_ref().map_or("", |excess| &excess.budget)),
    ];
    let named = all.into_iter().filter(|(_, name)| !name.is_empty());
    named.map(|(label, name)| (label, Visible(name).to_string())).collect()
}

/// The first characters of a terminal's challenge. The page and the terminal both show them so that
/// the user can compare.
pub fn confirmation_code(challenge: &str) -> String {
    challenge.chars().filter(char::is_ascii_alphanumeric).take(6).collect::<String>().to_uppercase()
}

/// A duration in one unit, rounded down: `12 min`.
pub fn format_duration(seconds: i64) -> String {
    match seconds / 60 {
        ..1 => "less than a minute".to_owned(),
        minutes @ 1..120 => format!("{minutes} min"),
        minutes @ 120..2_880 => format!("{} h", minutes / 60),
        minutes => format!("{} days", minutes / 1_440),
    }
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn progress_of_a_pending_request_is_never_complete() {
        for (state, verdicts, approvals_required, expected) in [
            (ApprovalState::Pending, 0, 2, ""),
            (ApprovalState::Pending, 1, 2, "1 of 2 approvals"),
            (ApprovalState::Pending, 2, 2, "1 of 2 approvals"),
            (ApprovalState::Pending, 1, 1, ""),
            (ApprovalState::Expired, 1, 2, ""),
        ] {
            let state = state.into();
            let verdicts = vec![Default::default(); verdicts];
            let approval = Approval { state, verdicts, approvals_required, ..Default::default() };
            assert_eq!(progress(&approval), expected);
        }
    }

    #[test]
    fn progress_counts_people_and_not_verdicts() {
        for (missing_approvers, expected) in
            [(1, "2 of 3 approvals"), (2, "1 of 3 approvals"), (3, "")]
        {
            let hints =
                approval_api::proto::DisplayHints { missing_approvers, ..Default::default() };
            let approval = Approval {
                state: ApprovalState::Pending.into(),
                verdicts: vec![Default::default(); 2],
                approvals_required: 3,
                display_hints: Some(hints),
                ..Default::default()
            };
            assert_eq!(progress(&approval), expected);
        }
    }

    #[test]
    fn expired_approval_shows_the_cause() {
        let mut approval =
            Approval { expire_time: at(60), close_time: at(60), ..Default::default() };
        assert_eq!(why_expired(&approval), "nobody decided in time");
        approval.verdicts.push(Default::default());
        assert_eq!(why_expired(&approval), "it did not get enough approvals in time");
        approval.decide_time = at(30);
        assert_eq!(why_expired(&approval), "it was approved, but not used in time");
    }

    #[test]
    fn cancelled_approval_shows_the_cause() {
        for (cause, expected) in [
            (CancellationCause::Stop, "it was stopped"),
            (CancellationCause::Restore, "the database was restored from a backup"),
        ] {
            let cancellation =
                approval_api::proto::Cancellation { cause: cause.into(), ..Default::default() };
            let approval = Approval { cancellation: Some(cancellation), ..Default::default() };
            assert_eq!(why_cancelled(&approval), expected);
        }
    }

    #[test]
    fn days_left_are_rounded_up_by_less_than_an_hour() {
        for (minutes, text) in [
            (72 * 60 - 1, "3 days left"),
            (71 * 60 + 1, "3 days left"),
            (71 * 60, "2 days left"),
            (48 * 60 - 1, "2 days left"),
            (24 * 60 - 1, "24 h left"),
            (24 * 60 - 5, "23 h left"),
            (2 * 60 + 1, "2 h left"),
        ] {
            let approval = Approval { expire_time: at(minutes * 60), ..Default::default() };
            assert_eq!(time_left(&approval, Timestamp::UNIX_EPOCH), text);
        }
    }

    #[test]
    fn a_length_of_time_has_one_unit() {
        for (minutes, text) in [
            (-5, "less than a minute"),
            (0, "less than a minute"),
            (1, "1 min"),
            (119, "119 min"),
            (120, "2 h"),
            (48 * 60 - 1, "47 h"),
            (48 * 60, "2 days"),
        ] {
            assert_eq!(format_duration(minutes * 60 + 59), text);
        }
    }
}
