//! The amounts of an operation that its action declares as money.

use approval_api::money::Unit;
use approval_core::approval::Operation;
use serde_json::Value;

use super::{Policy, context_fields};

impl Policy {
    /// Each declared field with its formatted amount: `("amount", "14.99 EUR")`.
    pub fn amounts(&self, operation: &Operation) -> Vec<(&str, String)> {
        if self.display_has_changed(operation) {
            return Vec::new();
        }
        let context = context_fields(operation);
        let fields = self.rule(&operation.action).money.iter();
        fields.filter_map(|(name, money)| Some((&**name, money.format(name, &context)?))).collect()
    }

    /// The unit in which an operation counts towards a budget. `None` unless the field that the
    /// budget adds up is declared as money.
    pub fn budget_unit(&self, operation: &Operation, budget: &str) -> Option<Unit> {
        let rule = self.display_rule(operation);
        let budgets = rule.cases.iter().filter_map(|case| case.budget.as_ref());
        let mut declared = budgets
            .filter(|case| case.budget.name == budget)
            .map(|case| rule.money.get(case.sum.as_ref()?));
        let money = declared.next()??;
        // Cases can share a budget and add up different fields.
        if declared.any(|other| other != Some(money)) {
            return None;
        }
        let context: Value = serde_json::from_str(operation.context.as_str()).ok()?;
        Some(money.unit(context.get(&money.currency)?.as_str()?))
    }
}
