//! The budget of a case: `budget = { name = "small refunds", max_calls = 50, window = "24h" }`.

use std::{collections::BTreeMap, ops::Range};

use approval_api::names::Action;
use approval_core::approval::budget::{Amount, Budget};
use jiff::SignedDuration;
use serde::Deserialize;
use toml::Spanned;

use super::{FileErrors, HumanDuration, MAX_DURATION};
use crate::{
    CaseBudget, Rule,
    condition::{FieldType, FieldTypes},
};

/// Maximum number of calls within a window. They are summed while all other calls in the namespace
/// wait.
const MAX_CALLS: u32 = 10_000;

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BudgetTable {
    name: String,
    sum: Option<String>,
    max_sum: Option<f64>,
    max_calls: Option<u32>,
    window: HumanDuration,
}

impl BudgetTable {
    pub(super) fn budget(
        &self,
        fields: &FieldTypes,
        span: &Range<usize>,
        errors: &mut FileErrors,
    ) -> CaseBudget {
        let Self { name, sum, max_sum: written, max_calls, window: HumanDuration(window) } =
            self.clone();
        let max_sum = written.and_then(Amount::of);

        for (is_valid, message) in [
            (
                (1..=64).contains(&name.chars().count()) && !name.contains(char::is_control),
                "a budget's name must have 1 to 64 characters",
            ),
            (
                sum.is_some() == written.is_some() && (sum.is_some() || max_calls.is_some()),
                "a budget needs sum and max_sum, or max_calls, or all three",
            ),
            (
                sum.as_ref().is_none_or(|field| fields.get(field) == Some(&FieldType::Number)),
                "a budget's sum must be a number field in `fields`",
            ),
            (
                max_sum.is_some() == written.is_some(),
                "max_sum must be between 0 and 2^53 - 1, with at most 18 decimals",
            ),
            (
                max_calls.is_none_or(|max_calls| (1..=MAX_CALLS).contains(&max_calls)),
                "a budget's max_calls must be between 1 and 10000",
            ),
            (
                (SignedDuration::from_secs(1)..=MAX_DURATION).contains(&window),
                "window must be between 1s and a year",
            ),
        ] {
            if !is_valid {
                errors.add(span, message);
            }
        }

        CaseBudget {
            budget: Budget { name, max_sum, max_calls: max_calls.unwrap_or(MAX_CALLS), window },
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
                    "all budgets named {:?} must have the same max_sum, max_calls and window",
                    budget.name
                );
                errors.add(&action.span(), message);
            }
        }
    }
}
