//! The budget of a case: `budget = { name = "small refunds", calls = 50, within = "24h" }`.

use std::{collections::BTreeMap, ops::Range};

use approval_api::names::Action;
use jiff::SignedDuration;
use serde::Deserialize;
use toml::Spanned;

use super::{FileErrors, HumanDuration, MAX_DURATION};
use crate::{
    approval::budget::{Amount, Budget},
    policy::{
        CaseBudget, Rule,
        condition::{MemberKind, Members},
    },
};

/// Maximum number of calls within a window. They are summed while all other calls in the namespace
/// wait.
const MAX_CALLS: u32 = 10_000;

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BudgetTable {
    name: String,
    sum: Option<String>,
    up_to: Option<f64>,
    calls: Option<u32>,
    within: HumanDuration,
}

impl BudgetTable {
    pub(super) fn budget(
        &self,
        members: &Members,
        span: &Range<usize>,
        errors: &mut FileErrors,
    ) -> CaseBudget {
        let Self { name, sum, up_to: written, calls, within: HumanDuration(within) } = self.clone();
        let up_to = written.and_then(Amount::of);
        let is_number = |name| members.get(name) == Some(&MemberKind::Number);
        for (is_valid, message) in [
            (
                (1..=64).contains(&name.chars().count()) && !name.contains(char::is_control),
                "a budget's name must have 1 to 64 characters",
            ),
            (
                sum.is_some() == written.is_some() && (sum.is_some() || calls.is_some()),
                "a budget needs sum and up_to, or calls, or all three",
            ),
            (
                sum.as_ref().is_none_or(is_number),
                "a budget's sum must be a number field in members",
            ),
            (
                up_to.is_some() == written.is_some(),
                "up_to must be between 0 and 2^53 - 1, with at most 18 decimals",
            ),
            (
                calls.is_none_or(|calls| (1..=MAX_CALLS).contains(&calls)),
                "a budget's calls must be between 1 and 10000",
            ),
            (
                (SignedDuration::from_secs(1)..=MAX_DURATION).contains(&within),
                "within must be between 1s and a year",
            ),
        ] {
            if !is_valid {
                errors.add(span, message);
            }
        }
        CaseBudget {
            budget: Budget { name, up_to, calls: calls.unwrap_or(MAX_CALLS), within },
            sum,
        }
    }
}

/// Cases that share a total must agree about its limits.
pub(super) fn check_shared(actions: &BTreeMap<Spanned<Action>, Rule>, errors: &mut FileErrors) {
    let mut first = BTreeMap::new();
    for (action, rule) in actions {
        for CaseBudget { budget, .. } in rule.cases.iter().filter_map(|case| case.budget.as_ref()) {
            if *first.entry(&budget.name).or_insert(budget) != budget {
                let message = format!(
                    "all budgets named {:?} must have the same up_to, calls and within",
                    budget.name
                );
                errors.add(&action.span(), message);
            }
        }
    }
}
