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
        let mut cases = rule.cases.iter().filter(|case| case.budget.is_none());
        let case = request
            .condition
            .as_ref()
            .and_then(|condition| cases.find(|case| case.when.text() == condition));
        case.map_or(rule.severity, |case| case.severity)
    }
}
