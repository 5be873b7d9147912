//! Notices at the top of a request: dangerous commands, earlier runs, budget limits and erasure.

use approval_api::{
    escape::{Sentence, Visible, prose},
    money::Unit,
    proto::{
        Approval, ApprovalState, BudgetExcess, BudgetExcessCause, Run, SeriesStatus, {self},
    },
};
use jiff::tz::TimeZone;
use prost_types::Timestamp;

/// A sentence that contains a time, which each front end formats in its own way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The words before the time.
    pub before: String,
    pub time: Option<Timestamp>,
    /// The words after it.
    pub after: String,
    /// Whether it is a reason not to approve, or only a note.
    pub is_warning: bool,
}

impl Notice {
    /// The whole sentence, with a time such as `21:04 UTC on 3 Dec`.
    pub fn text(&self, zone: TimeZone) -> String {
        let time = self.time.and_then(|time| jiff::Timestamp::from_second(time.seconds).ok());
        let time = time.map(|time| time.to_zoned(zone).strftime("%H:%M %Z on %-d %b").to_string());
        format!("{}{}{}", self.before, time.unwrap_or_default(), self.after)
    }
}

/// The notices about an approval, the most important first.
pub fn notices(approval: &Approval) -> Vec<Notice> {
    if approval.state() != ApprovalState::Pending {
        return approval.erase_time.map(erased).into_iter().collect();
    }
    let no_series = SeriesStatus::default();
    let series = approval.series.as_ref().unwrap_or(&no_series);
    let last_run = series.last_run.as_ref();
    let replacing = last_run.filter(|run| series.stale_time.is_some() && !run.same_operation);
    let stale = series.stale_time.map(|since| {
        let first = if series.first_request_time.is_some() { "first " } else { "" };
        let result = replacing.map_or("", result);
        Notice {
            before: format!("{} ran at ", title(replacing)),
            time: replacing.map_or(Some(since), |run| run.time),
            after: format!(", after this was {first}requested.{result}"),
            is_warning: true,
        }
    });
    let earlier = last_run.filter(|_| replacing.is_none()).map(|run| {
        if run.same_operation {
            return already_ran(run.time, run.result());
        }
        let subject = match series.key_fields.as_slice() {
            [] => "workspace".to_owned(),
            fields => Visible(&fields.join(" and ")).to_string(),
        };
        Notice {
            before: format!("Last run for this {subject}: {}, at ", title(Some(run))),
            time: run.time,
            after: format!(".{}", result(run)),
            is_warning: false,
        }
    });
    let restored = series.restore_time.map(|time| Notice {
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
    let commands = approval.display.iter().flat_map(|hints| &hints.shell_warnings).map(command);
    commands.chain(stale).chain(restored).chain(excess.map(beyond_budget)).chain(earlier).collect()
}

fn command(warning: &proto::ShellWarning) -> Notice {
    let others = match warning.match_count {
        ..=1 => String::new(),
        count => format!(", and {} more", count - 1),
    };
    let before = format!("{}: {}{others}", Sentence(&warning.sentence), Sentence(&warning.command));
    Notice { before, time: None, after: String::new(), is_warning: true }
}

/// Warns that a pending request repeats `earlier`, the last approved request for its workspace and
/// action. Of several calls that wait for one approval, one runs, and the others ask again. In a
/// series, [`notices`] has this warning.
pub fn repetition(approval: &Approval, earlier: &Approval) -> Option<Notice> {
    let is_repeated = approval.state() == ApprovalState::Pending
        && approval.last_run().is_none()
        && earlier.state() == ApprovalState::Consumed
        && earlier.request_hash == approval.request_hash;
    is_repeated.then(|| already_ran(earlier.close_time, earlier.result()))
}

fn already_ran(time: Option<Timestamp>, result: proto::OperationResult) -> Notice {
    let before = "This operation already ran at ".to_owned();
    Notice {
        before,
        time,
        after: format!("; result: {}.", super::result(result)),
        is_warning: true,
    }
}

fn erased(time: Timestamp) -> Notice {
    let before = "Its names, reasons and parameters were erased at ".to_owned();
    Notice { before, time: Some(time), after: ".".to_owned(), is_warning: false }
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
    let not_applicable = |why: &str| Notice {
        before: format!("The budget \"{budget}\" does not apply, because {why}."),
        time: None,
        after: String::new(),
        is_warning: true,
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
            return not_applicable("this operation was denied, revoked or stopped before");
        }
        BudgetExcessCause::OpenRequest => {
            return not_applicable("another request for this operation is still open");
        }
        BudgetExcessCause::Stale => return not_applicable("this request is stale"),
    };
    Notice { before: format!("Over budget: {why}"), time, after: ".".to_owned(), is_warning: true }
}
