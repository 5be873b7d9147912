//! How much harm a wrong approval would do.

use approval_core::approval::Request;
use serde::Deserialize;

use super::Policy;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The severity of most actions.
    #[default]
    Normal,
    /// The action's requests are listed first, and their notifications have the highest priority.
    High,
}

impl Policy {
    /// The severity of a request: that of the case that set its terms, or else that of the action.
    pub fn severity(&self, request: &Request) -> Severity {
        let rule = self.actions.get(&request.operation.action).unwrap_or(&self.defaults);
        // A case with a budget can have the same condition, and sets no terms.
        let cases = rule.cases.iter().filter(|case| {
            case.budget.is_none() && Some(case.when.text()) == request.condition.as_ref()
        });
        // So can a case with a reviewer, which a request with further fields does not match.
        let case = cases.min_by_key(|case| case.reviewer != request.is_reviewable);
        case.map_or(rule.severity, |case| case.severity)
    }
}
