//! Why an operation needs an approval even though it has a budget.

use approval_api::{
    escape::{Sentence, Visible},
    money::Unit,
    proto::{BudgetExcess, BudgetExcessCause, Notice, NoticeKind},
};

use super::{Message, NO_LABEL, warning};

/// Merely exceeding a budget is routine, so only an earlier refusal has a label.
pub(super) fn over_budget(excess: &BudgetExcess) -> Option<Notice> {
    let (cause, time) = match excess.cause() {
        BudgetExcessCause::Sum | BudgetExcessCause::Unspecified => {
            (Sentence(&excess.balance).to_string(), None)
        }
        BudgetExcessCause::Calls => {
            let calls = format!("{} of {}", Visible(&excess.used), Visible(&excess.max_total));
            let since = if excess.start_time.is_some() { " since " } else { "" };
            (format!("{calls} calls used{since}"), excess.start_time)
        }
        BudgetExcessCause::Restore => {
            let cause = "it counts as used up, because a backup was restored at ";
            (cause.to_owned(), excess.start_time)
        }
        BudgetExcessCause::Blocked => {
            let cause = "this operation was denied, revoked or cancelled before";
            return Some(not_applicable(excess, "Refused before", cause));
        }
        BudgetExcessCause::OpenRequest => {
            let cause = "another request for this operation is still open";
            return Some(not_applicable(excess, NO_LABEL, cause));
        }
        // The notice about the series says so already.
        BudgetExcessCause::Stale => return None,
    };

    let start = format!("Over budget: {cause}");
    let message = match time {
        Some(time) => Message::with_time(&start, time, "."),
        None => Message::from(start + "."),
    };
    Some(warning(NoticeKind::OverBudget, NO_LABEL, message))
}

fn not_applicable(excess: &BudgetExcess, label: &str, cause: &str) -> Notice {
    let budget = Visible(&excess.budget);
    let message = format!("The budget \"{budget}\" does not apply, because {cause}.");
    warning(NoticeKind::OverBudget, label, message)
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
