//! Notices at the top of a request: dangerous commands, denials, earlier runs, budgets and erasure.

use approval_api::{
    digest::Context,
    escape::{Sentence, Visible, prose},
    json::Lists,
    money::Unit,
    proto::{
        self, ActionPolicy, Approval, ApprovalState, BudgetExcess, BudgetExcessCause, Eligibility,
        NoticeKind, PolicyChange, Run, SeriesStatus,
    },
};
use jiff::tz::TimeZone;
use prost_types::Timestamp;

use crate::context::{self, has_raw_values};

/// Why a record is shown without its action's `title`, `money` and `diff`.
pub const RAW_VALUES: &str =
    "Shown with raw values, because the policy has changed how this action is displayed";

/// A message that contains a time, which each front end formats in its own way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    pub kind: NoticeKind,
    /// The words before the time.
    pub before: String,
    pub time: Option<Timestamp>,
    /// The words after it.
    pub after: String,
    /// Whether it is a reason not to approve, or only a note.
    pub is_warning: bool,
}

impl Notice {
    /// A warning without a time.
    pub fn warning(kind: NoticeKind, message: String) -> Self {
        Self { kind, before: message, time: None, after: String::new(), is_warning: true }
    }

    /// The request that this notice about `approval` refers to. Approvals from a list have none.
    pub fn earlier_request<'a>(&self, approval: &'a Approval) -> Option<&'a proto::EarlierRequest> {
        let requests = &approval.reader_view.as_ref()?.earlier_requests;
        requests.iter().find(|request| request.notice_kind() == self.kind)
    }

    /// The notice as the API returns it.
    pub fn to_message(&self) -> proto::Notice {
        proto::Notice {
            kind: self.kind.into(),
            message: self.text(TimeZone::UTC),
            warning: self.is_warning,
            time: self.time,
        }
    }

    /// The whole message, with a time such as `21:04 UTC on 3 Dec 2026`.
    pub fn text(&self, zone: TimeZone) -> String {
        let time = self.time.and_then(|time| jiff::Timestamp::from_second(time.seconds).ok());
        let time = time
            .map(|time| time.to_zoned_datetime(zone).strftime("%H:%M %Z on %-d %b %Y").to_string());
        format!("{}{}{}", self.before, time.unwrap_or_default(), self.after)
    }
}

/// The notices about an approval, the most important first.
pub fn notices(approval: &Approval) -> Vec<Notice> {
    let raw_values = has_raw_values(approval).then(|| Notice {
        is_warning: false,
        ..Notice::warning(NoticeKind::RawValues, format!("{RAW_VALUES}."))
    });
    if approval.state() != ApprovalState::Pending {
        let display = approval.erase_time.map(erased).or(raw_values);
        return no_longer_gated(approval).into_iter().chain(display).collect();
    }
    let no_series = SeriesStatus::default();
    let series = approval.series.as_ref().unwrap_or(&no_series);
    let last_run = series.last_run.as_ref();
    let replacing = last_run.filter(|run| series.stale_time.is_some() && !run.same_operation);
    let stale = series.stale_time.map(|since| {
        let first = if series.first_request_time.is_some() { "first " } else { "" };
        let result = replacing.map_or("", result);
        Notice {
            kind: NoticeKind::Stale,
            before: format!("{} ran at ", title(replacing)),
            time: replacing.map_or(Some(since), |run| run.time),
            after: format!(", after this was {first}requested.{result}"),
            is_warning: true,
        }
    });
    let earlier = last_run.filter(|run| replacing.is_none() && !run.same_operation).map(|run| {
        let subject = match series.key_fields.as_slice() {
            [] => "workspace".to_owned(),
            fields => Visible(&fields.join(" and ")).to_string(),
        };
        Notice {
            kind: NoticeKind::LastRun,
            before: format!("Last run for this {subject}: {}, at ", title(Some(run))),
            time: run.time,
            after: format!(".{}", result(run)),
            is_warning: false,
        }
    });
    let restored = series.restore_time.map(|time| Notice {
        kind: NoticeKind::Restored,
        before: match last_run {
            Some(_) => "A backup was restored since the last known run, at ".to_owned(),
            None => "A backup was restored at ".to_owned(),
        },
        time: Some(time),
        after: ". Runs after that backup are not recorded, so check what really ran last."
            .to_owned(),
        is_warning: true,
    });
    // The first notice says so already.
    let excess =
        approval.budget_excess.iter().filter(|excess| excess.cause() != BudgetExcessCause::Stale);
    let commands =
        approval.display_hints.iter().flat_map(|hints| &hints.shell_warnings).map(command);
    commands
        .chain(revoked_before(approval))
        .chain(stopped_before(approval))
        .chain(blocked_by_policy(approval))
        .chain(no_longer_gated(approval))
        .chain(stale)
        .chain(may_have_run(approval).or(restored))
        .chain(excess.map(beyond_budget))
        .chain(recent_denials(approval))
        .chain(already_ran(approval))
        .chain(earlier)
        .chain(raw_values)
        .collect()
}

/// Warns that a reload has made a pending request impossible to approve.
pub fn blocked_by_policy(approval: &Approval) -> Option<Notice> {
    if approval.state() != ApprovalState::Pending {
        return None;
    }
    let cause = match approval.policy_change() {
        PolicyChange::Stricter => "the policy became stricter. The requester must ask again",
        PolicyChange::Refused => "the policy now refuses this operation",
        PolicyChange::Unspecified | PolicyChange::Allowed | PolicyChange::MaybeAllowed => {
            return None;
        }
    };
    let message = format!("This cannot be approved, because {cause}.");
    Some(Notice::warning(NoticeKind::BlockedByPolicy, message))
}

/// Warns that a decision does not bind the operation, because it needs no approval any more.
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
    Some(Notice::warning(NoticeKind::NoLongerGated, message.to_owned()))
}

fn command(warning: &proto::ShellWarning) -> Notice {
    let others = match warning.match_count {
        ..=1 => String::new(),
        count => format!(", and {} more", count - 1),
    };
    let before = format!("{}: {}{others}", Sentence(&warning.message), Sentence(&warning.command));
    Notice::warning(NoticeKind::DangerousCommand, before)
}

/// Warns that the same action was denied in the same workspace, with any context.
fn recent_denials(approval: &Approval) -> Option<Notice> {
    let times = match approval.recent_denials {
        ..1 => return None,
        1 => "once".to_owned(),
        count => format!("{count} times"),
    };
    let message =
        format!("The same action was denied here {times} in the 24 hours before this request.");
    Some(Notice::warning(NoticeKind::RecentDenials, message))
}

/// Warns that a person has revoked the same operation.
pub fn revoked_before(approval: &Approval) -> Option<Notice> {
    Some(Notice {
        kind: NoticeKind::RevokedBefore,
        before: "An approver revoked an earlier request for this operation at ".to_owned(),
        time: Some(approval.repetition()?.revoke_time?),
        after: ".".to_owned(),
        is_warning: true,
    })
}

/// Warns that a stop has cancelled the same operation.
pub fn stopped_before(approval: &Approval) -> Option<Notice> {
    Some(Notice {
        kind: NoticeKind::StoppedBefore,
        before: "A stop cancelled an earlier request for this operation at ".to_owned(),
        time: Some(approval.repetition()?.stop_time?),
        after: ".".to_owned(),
        is_warning: true,
    })
}

/// Says that a pending request repeats an operation. That is routine only for a shell command.
pub fn already_ran(approval: &Approval) -> Option<Notice> {
    let recorded = approval.repetition().filter(|runs| runs.last_run_time.is_some());
    let in_series = approval.last_run().filter(|run| run.same_operation);
    let (time, result, count) = match (recorded, in_series) {
        (Some(runs), _) => (runs.last_run_time, runs.result(), runs.recent_count),
        (None, Some(run)) => (run.time, run.result(), 0),
        (None, None) => return None,
    };
    let is_command = approval.display_hints.iter().any(|hints| !hints.shell_warnings.is_empty());
    let before = match count {
        _ if !is_command => "This operation already ran at ".to_owned(),
        ..=1 => "This command was last allowed at ".to_owned(),
        count => format!("Approved {count} times in the last 24 hours, most recently at "),
    };
    let after = match result {
        proto::OperationResult::Unspecified if is_command => ".".to_owned(),
        result => format!("; result: {}.", super::result(approval, result)),
    };
    Some(Notice { kind: NoticeKind::AlreadyRan, before, time, after, is_warning: !is_command })
}

/// Warns if a request claims to start from another state than the one that was last approved.
pub fn unconfirmed_claim([earlier, context]: [&Context; 2], rule: &ActionPolicy) -> Option<Notice> {
    let [before, after] = rule.diff.as_slice() else { return None };
    let claimed = json_at(context, before)?;
    if Some(claimed) == json_at(earlier, after) {
        return None;
    }
    let message = format!(
        "\"{before}\" differs from the last approved \"{after}\", so lines that look unchanged may \
         be new."
    );
    Some(Notice::warning(NoticeKind::UnconfirmedBase, message))
}

fn json_at(context: &Context, path: &str) -> Option<String> {
    context::with_fields(context, Lists::Skip, |mut fields| {
        context::take(&mut fields, path).map(|value| value.text.to_owned())
    })
}

/// Warns that an earlier request for the operation was still open in a restored backup.
pub fn may_have_run(approval: &Approval) -> Option<Notice> {
    Some(Notice {
        kind: NoticeKind::Restored,
        before: "This may already have run: a restore at ".to_owned(),
        time: Some(approval.repetition()?.restore_time?),
        after: " cancelled an earlier request for it. Runs after that backup are not recorded."
            .to_owned(),
        is_warning: true,
    })
}

/// The message of one kind among the notices that the server has sent. Empty if there is none.
pub fn sent(approval: &Approval, kind: NoticeKind) -> String {
    let mut notices = approval.reader_view.iter().flat_map(|view| &view.notices);
    let found = notices.find(|notice| notice.kind() == kind);
    found.map(|notice| Sentence(&notice.message).to_string()).unwrap_or_default()
}

/// Why the reader cannot give a verdict, without a final period. Empty if they can.
pub fn ineligible(eligibility: Eligibility) -> &'static str {
    match eligibility {
        Eligibility::Allowed => "",
        Eligibility::Unspecified => "You cannot decide this request now",
        Eligibility::NotPending => "This request is no longer pending",
        Eligibility::NotAnApprover => "Your role does not allow you to decide this request",
        Eligibility::LoginRequired => "This action requires a sign-in from the last five minutes",
        Eligibility::Unidentified => {
            "You cannot approve, because your sign-in does not identify you as a person"
        }
        Eligibility::SelfApproval => "You cannot approve your own request",
        Eligibility::SamePerson => {
            "You cannot approve, because you or someone with your name requested this"
        }
        Eligibility::RequestedForCaller => {
            "You cannot approve, because this was requested for you or someone with your name"
        }
        Eligibility::AlreadyApproved => "You approved this request",
        Eligibility::AlreadyCounted => "Someone with your name already approved this request",
        Eligibility::GroupRequired => {
            "Your approval would not count, because you are not in a group that must still approve"
        }
        Eligibility::TermsOutdated => {
            "You cannot approve, because the policy became stricter. The requester must ask again"
        }
        Eligibility::LiftedByCaller => {
            "You cannot approve this for yourself yet, because you lifted someone else's denial"
        }
        Eligibility::Refused => "You cannot approve, because the policy now refuses this operation",
    }
}

fn erased(time: Timestamp) -> Notice {
    let before = "Its names, reasons and parameters were erased at ".to_owned();
    Notice {
        kind: NoticeKind::Erased,
        before,
        time: Some(time),
        after: ".".to_owned(),
        is_warning: false,
    }
}

fn title(run: Option<&Run>) -> String {
    match run.map_or("", |run| &run.title) {
        "" => "Another operation".to_owned(),
        title => prose(title).replace('\n', " "),
    }
}

fn result(run: &Run) -> &'static str {
    match run.result() {
        proto::OperationResult::Failed => " It failed.",
        proto::OperationResult::Unknown => " Its result is unknown.",
        proto::OperationResult::Succeeded | proto::OperationResult::Unspecified => "",
    }
}

/// The `balance` of a [`BudgetExcess`]: `14.99 EUR requested, 2.00 of 50.00 left`. Without a unit,
/// the numbers stay as they are.
pub fn balance(unit: Option<&Unit>, amount: &str, left: &str, max_total: &str) -> String {
    let (amount, [left, max_total]) = match unit {
        Some(unit) => unit.format_with(amount, [left, max_total]),
        None => (amount.to_owned(), [left, max_total].map(str::to_owned)),
    };
    format!("{amount} requested, {left} of {max_total} left")
}

/// Explains why an operation needs approval even though it has a budget.
pub fn beyond_budget(excess: &BudgetExcess) -> Notice {
    let [budget, used, max_total] =
        [&excess.budget, &excess.used, &excess.max_total].map(|text| Visible(text));
    let since = if excess.start_time.is_some() { " since " } else { "" };
    let not_applicable = |why: &str| {
        let message = format!("The budget \"{budget}\" does not apply, because {why}.");
        Notice::warning(NoticeKind::OverBudget, message)
    };
    let (why, time) = match excess.cause() {
        BudgetExcessCause::Sum | BudgetExcessCause::Unspecified => {
            (Sentence(&excess.balance).to_string(), None)
        }
        BudgetExcessCause::Calls => {
            (format!("{used} of {max_total} calls used{since}"), excess.start_time)
        }
        BudgetExcessCause::Restore => {
            let why = "it counts as used up, because a backup was restored at ";
            (why.to_owned(), excess.start_time)
        }
        BudgetExcessCause::Blocked => {
            return not_applicable("this operation was denied, revoked or cancelled before");
        }
        BudgetExcessCause::OpenRequest => {
            return not_applicable("another request for this operation is still open");
        }
        BudgetExcessCause::Stale => return not_applicable("this request is stale"),
    };
    Notice {
        kind: NoticeKind::OverBudget,
        before: format!("Over budget: {why}"),
        time,
        after: ".".to_owned(),
        is_warning: true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_of_a_notice_has_its_year() {
        let text = erased(Timestamp::default()).text(TimeZone::UTC);
        assert!(text.ends_with("at 00:00 UTC on 1 Jan 1970."), "{text}");
    }
}
