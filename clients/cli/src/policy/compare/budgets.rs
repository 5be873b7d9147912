//! The budgets whose limits differ between two policies. Recorded requests cannot show that,
//! because each is compared with an unused budget.

use std::collections::{BTreeMap, BTreeSet};

use approval_api::{escape::quoted, names::Action};
use approval_policy::Policy;

/// A line for each budget that is changed, added or removed.
pub(super) fn changes(current: &Policy, new: &Policy) -> String {
    let [current, new] = [current, new].map(limits);
    let budgets: BTreeSet<_> = current.keys().chain(new.keys()).collect();

    let mut text = String::new();
    for key @ (action, name) in budgets {
        let change = match (current.get(key), new.get(key)) {
            (Some(before), Some(after)) if before != after => {
                format!("changes from {before} to {after}")
            }
            (None, Some(after)) => format!("is new: {after}"),
            (Some(_), None) => "is removed".to_owned(),
            (Some(_), Some(_)) | (None, None) => continue,
        };
        text += &format!("The budget {} of {action} {change}.\n", quoted(name));
    }
    text
}

/// The limits of each budget, by its action and name.
fn limits(policy: &Policy) -> BTreeMap<(&Action, &str), String> {
    let budgets = policy.actions().iter().flat_map(|(action, rule)| {
        let budgets = rule.cases.iter().filter_map(|case| case.budget.as_ref());
        budgets.map(move |one| ((action, one.budget.name.as_str()), one.limits()))
    });
    budgets.collect()
}
