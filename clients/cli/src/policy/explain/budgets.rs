//! Explains an operation's budgets. Only the server knows their usage, so they count as unused.

use approval_api::{escape::Sentence, money::Unit};
use approval_core::approval::{
    Operation, Terms,
    budget::{Budget, Usage},
};
use approval_display::notices::balance;
use approval_policy::Policy;

use super::{Explanation, Outcome};

/// Whether an operation is allowed or held, and a line for each budget. `hold` says until when it
/// is held if no budget has room.
pub(super) fn explain(
    policy: &Policy,
    operation: &Operation,
    terms: Terms,
    what: &str,
    hold: &str,
) -> Explanation {
    let mut lines = String::new();
    let mut has_room = false;
    for charge in &terms.charges {
        let unit = policy.budget_unit(operation, &charge.budget.name);
        lines += &format!("\n{}", describe(&charge.budget, unit.as_ref()));
        // An unused budget has room for a call, so only its sum can be exceeded.
        match charge.excess(&Usage::default()) {
            Some(excess) => {
                let amount = excess.amount.to_string();
                let max_sum = excess.max_total.to_string();
                let balance = balance(unit.as_ref(), &amount, &max_sum, &max_sum);
                lines += &format!("\nOver budget: {}.", Sentence(&balance));
            }
            None => has_room = true,
        }
    }
    if !terms.charges.is_empty() {
        lines += "\nassuming the budget is unused";
    }

    let (outcome, text) = if has_room {
        (Outcome::Allow, format!("allow: {what}, within a budget{lines}"))
    } else {
        (Outcome::Hold, format!("hold: {what}, {hold}{lines}"))
    };
    let is_unlisted = !policy.actions().contains_key(&operation.action);
    Explanation { outcome, terms: Some(terms), is_unlisted, text }
}

fn describe(Budget { name, max_sum, max_calls, window }: &Budget, unit: Option<&Unit>) -> String {
    let sum = max_sum.as_ref().map(ToString::to_string).map(|max_sum| match unit {
        Some(unit) => format!(" and a total of {}", unit.format_with(&max_sum, [&max_sum]).0),
        None => format!(" and a total of {max_sum}"),
    });
    format!("the budget {name:?} allows {max_calls} calls{} in {window:#}", sum.unwrap_or_default())
}
