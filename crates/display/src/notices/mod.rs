//! Builds the notices that an approver reads before deciding.
//!
//! The server builds one list with [`notices`], and every surface displays that list. Rows show
//! the labels, messages show the sentences, and pages add the quotations and the links.

use approval_api::{
    digest::Context,
    escape::Sentence,
    json::Lists,
    proto::{
        ActionPolicy, Approval, ApprovalState, Notice, NoticeKind, PolicyChange, ShellWarning,
    },
};
use approval_core::approval::history::Ending;

use self::time::Message;
pub use self::{
    budget::balance,
    history::question,
    scope::{heading, is_about_others, is_sent_back, rejected_id},
    shared::{SharedNotice, shared},
    time::{local_message, split_at_time},
};
use crate::context::{self, has_raw_values};

mod budget;
mod highlights;
mod history;
mod scope;
mod series;
mod shared;
mod time;

/// Why a record is shown without its action's `title`, `money` and `diff`.
pub const RAW_VALUES: &str =
    "Shown with raw values, because the policy has changed how this action is displayed";

/// The label of a request that nobody can approve.
pub const BLOCKED_LABEL: &str = "Cannot be approved";

/// The label of a notice that is no reason to single out a request in a list.
const NO_LABEL: &str = "";

/// The inputs to [`notices`] besides the approval itself.
#[derive(Default)]
pub struct Facts<'a> {
    /// The endings of earlier requests, as far as the reader may know them.
    pub history: &'a [Ending],
    /// Why the policy names too few approvers for it.
    pub too_few_approvers: Option<String>,
    /// Whether the namespace has a tree, and the workspace is not in it.
    pub is_workspace_unregistered: bool,
    /// How many of its verdicts don't count under the current policy.
    pub uncounted_verdicts: usize,
    /// The label and the sentence for a part of the operation that its context does not show.
    pub not_shown: Option<(&'static str, &'static str)>,
    /// See [`unconfirmed_claim`].
    pub unconfirmed_claim: Option<String>,
}

/// The notices about an approval, in the order in which to show them.
pub fn notices(approval: &Approval, facts: &Facts<'_>) -> Vec<Notice> {
    // What the request would do comes before everything else.
    let mut notices = Vec::new();
    if approval.state() == ApprovalState::Pending {
        notices.extend(shell_warnings(approval).iter().map(dangerous_command));
    }
    notices.extend(about_context(approval, facts));

    match approval.state() {
        ApprovalState::Pending => {
            notices.extend(blocked_by_policy(approval));
            match &facts.too_few_approvers {
                // The cause says if the workspace is not registered.
                Some(cause) => notices.push(too_few_approvers(cause)),
                None if facts.is_workspace_unregistered => notices.push(unregistered_workspace()),
                None => {}
            }
            notices.extend(series::notices(approval, facts.history));
            notices.extend(history::notices(approval, facts.history));
            notices.extend(approval.budget_excess.as_ref().and_then(budget::over_budget));
            if let Some(message) = facts.unconfirmed_claim.as_deref() {
                notices.push(warning(NoticeKind::UnconfirmedBase, "Unconfirmed diff", message));
            }
            notices.extend(uncounted_verdicts(facts.uncounted_verdicts));
        }
        ApprovalState::Approved => notices.extend(uncounted_verdicts(facts.uncounted_verdicts)),
        ApprovalState::Denied
        | ApprovalState::Consumed
        | ApprovalState::Expired
        | ApprovalState::Withdrawn
        | ApprovalState::Revoked
        | ApprovalState::Cancelled
        | ApprovalState::Unspecified => {}
    }
    notices.extend(no_longer_gated(approval));

    scope::sort(&mut notices);
    notices
}

/// Whether a notice says that nobody can approve the request.
pub fn is_blocked(approval: &Approval) -> bool {
    approval.notices().iter().any(|notice| {
        matches!(notice.kind(), NoticeKind::BlockedByPolicy | NoticeKind::TooFewApprovers)
    })
}

/// Whether a notice flags its request, so that "Select all" leaves it out. A warning that most held
/// requests have, such as an exceeded budget, has no label and is no flag.
pub fn is_flag(notice: &Notice) -> bool {
    !notice.label.is_empty()
}

/// Whether even a short list or a group's message shows a notice.
pub fn is_flag_or_warning(notice: &Notice) -> bool {
    is_flag(notice) || notice.warning
}

fn note(kind: NoticeKind, label: &str, message: impl Into<Message>) -> Notice {
    let Message { text, time, parts } = message.into();
    Notice {
        kind: kind.into(),
        scope: scope::of(kind).into(),
        label: label.into(),
        message: text,
        time,
        parts,
        ..Notice::default()
    }
}

fn warning(kind: NoticeKind, label: &str, message: impl Into<Message>) -> Notice {
    Notice { warning: true, ..note(kind, label, message) }
}

fn shell_warnings(approval: &Approval) -> &[ShellWarning] {
    approval.display_hints.as_ref().map_or(&[], |hints| &hints.shell_warnings)
}

/// The warning about a shell command. It has no label, because nearly every command that is held
/// matches a rule.
pub fn dangerous_command(found: &ShellWarning) -> Notice {
    let others = match found.match_count {
        ..=1 => String::new(),
        count => format!(", and {} more", count - 1),
    };
    let message = format!("{}: {}{others}", Sentence(&found.message), Sentence(&found.command));
    warning(NoticeKind::DangerousCommand, NO_LABEL, message)
}

/// Warns that a reload has made a pending request impossible to approve.
pub(crate) fn blocked_by_policy(approval: &Approval) -> Option<Notice> {
    let cause = match approval.policy_change() {
        PolicyChange::Stricter => "the policy became stricter. The requester must ask again",
        PolicyChange::Refused => "the policy now refuses this operation",
        PolicyChange::Unspecified | PolicyChange::Allowed | PolicyChange::MaybeAllowed => {
            return None;
        }
    };
    let message = format!("This cannot be approved, because {cause}.");
    Some(warning(NoticeKind::BlockedByPolicy, BLOCKED_LABEL, message))
}

fn too_few_approvers(cause: &str) -> Notice {
    warning(
        NoticeKind::TooFewApprovers,
        BLOCKED_LABEL,
        format!("This cannot be approved: {cause}."),
    )
}

/// Only a note, because a first request often arrives just before its workspace is registered.
fn unregistered_workspace() -> Notice {
    let message = "The workspace is not registered, so the approvers of a parent workspace cannot \
                   decide this request, and are not notified.";
    note(NoticeKind::WorkspaceUnregistered, NO_LABEL, message)
}

/// Warns that a decision does not bind the operation, because it needs no approval any more. The
/// answer to a decision repeats this warning.
pub fn no_longer_gated(approval: &Approval) -> Option<Notice> {
    let message = match approval.policy_change() {
        PolicyChange::Allowed => {
            "The policy now allows this operation without approval. It can run any number of \
             times, even after a denial."
        }
        PolicyChange::MaybeAllowed => {
            "The policy has changed, and may now allow this operation without approval. If so, a \
             denial does not prevent it."
        }
        PolicyChange::Unspecified | PolicyChange::Stricter | PolicyChange::Refused => return None,
    };
    Some(warning(NoticeKind::NoLongerGated, "Policy changed", message))
}

fn uncounted_verdicts(count: usize) -> Option<Notice> {
    let message = match count {
        0 => return None,
        1 => "1 verdict does not count under the current policy.".to_owned(),
        _ => format!("{count} verdicts do not count under the current policy."),
    };
    Some(warning(NoticeKind::UncountedVerdicts, "Verdict not counted", message))
}

/// The notices about the parameters. They stay after the decision, but only as notes.
fn about_context(approval: &Approval, facts: &Facts<'_>) -> Vec<Notice> {
    if let Some(time) = approval.erase_time {
        let message = Message::at("Its names, reasons and parameters were erased", time, ".");
        return vec![note(NoticeKind::Erased, NO_LABEL, message)];
    }

    let mut notices = Vec::new();
    if let Some((label, message)) = facts.not_shown {
        notices.push(note(NoticeKind::NotShown, label, message));
    }
    if !approval.highlights().is_empty() {
        notices.push(note(
            NoticeKind::Highlights,
            "Highlighted",
            highlights::message(approval) + ".",
        ));
    }
    for notice in &mut notices {
        notice.warning = approval.state() == ApprovalState::Pending;
    }

    if has_raw_values(approval) {
        notices.push(note(NoticeKind::RawValues, "Raw values", format!("{RAW_VALUES}.")));
    }
    notices
}

/// The warning for a request that claims to start from another state than the last approved one.
pub fn unconfirmed_claim([earlier, context]: [&Context; 2], rule: &ActionPolicy) -> Option<String> {
    let [before, after] = rule.diff.as_slice() else { return None };
    let claimed = json_at(context, before)?;
    if earlier == context || Some(claimed) == json_at(earlier, after) {
        return None;
    }
    Some(format!(
        "\"{before}\" differs from the last approved \"{after}\", so lines that look unchanged may \
         be new."
    ))
}

fn json_at(context: &Context, path: &str) -> Option<String> {
    context::with_fields(context, Lists::Skip, |mut fields| {
        context::take(&mut fields, path).map(|value| value.text.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use approval_api::proto::{BudgetExcess, BudgetExcessCause, Run, SeriesStatus};
    use jiff::tz::TimeZone;
    use prost_types::Timestamp;

    use super::*;

    fn labels(mut approval: Approval) -> String {
        approval.set_state(ApprovalState::Pending);
        notices(&approval, &Facts::default()).into_iter().map(|notice| notice.label).collect()
    }

    #[test]
    fn time_of_a_notice_has_its_year_and_the_readers_zone() {
        let erased = Approval { erase_time: Some(Timestamp::default()), ..Approval::default() };
        let notice = notices(&erased, &Facts::default()).remove(0);
        assert!(notice.message.ends_with("at 00:00 UTC on 1 Jan 1970."), "{notice:?}");
        let local = local_message(&notice, TimeZone::posix("CET-1").unwrap());
        assert!(local.ends_with("at 01:00 CET on 1 Jan 1970."), "{local}");
    }

    #[test]
    fn earlier_refusal_has_a_label_but_an_exceeded_budget_does_not() {
        for (cause, expected) in [
            (BudgetExcessCause::Blocked, "Refused before"),
            (BudgetExcessCause::Sum, ""),
            (BudgetExcessCause::Calls, ""),
        ] {
            let budget_excess = Some(BudgetExcess { cause: cause.into(), ..Default::default() });
            assert_eq!(labels(Approval { budget_excess, ..Approval::default() }), expected);
        }
    }

    #[test]
    fn series_warns_even_if_the_history_is_gone() {
        for (same_operation, restore_time, expected) in [
            (false, None, ""),
            (true, None, "Ran before"),
            (false, Some(Timestamp::default()), "Runs may be missing"),
        ] {
            let last_run = Some(Run { same_operation, ..Run::default() });
            let series = Some(SeriesStatus { last_run, restore_time, ..Default::default() });
            assert_eq!(labels(Approval { series, ..Approval::default() }), expected);
        }
    }
}
