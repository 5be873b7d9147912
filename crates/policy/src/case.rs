//! Cases in which an action has less strict terms.

use approval_api::names::Principal;
use approval_core::approval::{
    Operation, Proxied,
    budget::{Amount, Budget, Charge},
    workspace::Placement,
};
use approval_routes::REQUEST_FIELD;
use serde_json::{Map, Value};

use super::{
    Policy, Rule,
    condition::{Condition, ConditionInputs},
    severity::Severity,
};

/// A case in which an action has less strict terms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case {
    pub when: Condition,
    /// If it [is unattended](Self::is_unattended): the fields that the condition need not read.
    pub extra_fields: Vec<String>,
    pub terms: CaseTerms,
    /// Whether a program with the role `reviewer` may decide its requests.
    pub reviewer: bool,
    /// For [`CaseTerms::Allow`]: the total up to which operations are allowed.
    pub budget: Option<CaseBudget>,
    /// No higher than the action's severity.
    pub severity: Severity,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaseBudget {
    pub budget: Budget,
    /// The context field that is summed. `None`: only calls are counted.
    pub sum: Option<String>,
}

impl CaseBudget {
    /// `amount up to 50 in 100 calls within 1h`.
    pub fn limits(&self) -> String {
        let Budget { name: _, max_sum, max_calls, window } = &self.budget;
        let sum = self.sum.as_ref().zip(max_sum.as_ref());
        let sum = sum.map(|(field, max_sum)| format!("{field} up to {max_sum} in "));
        format!("{}{max_calls} calls within {window:#}", sum.unwrap_or_default())
    }

    /// `None` if the value is not an [`Amount`]. A negative value would refill the budget.
    fn charge(&self, context: &Map<String, Value>) -> Option<Charge> {
        let amount = match &self.sum {
            Some(field) => Amount::of(context.get(field)?.as_f64()?)?,
            None => Amount::default(),
        };
        Some(Charge { budget: self.budget.clone(), amount })
    }
}

impl std::fmt::Display for CaseBudget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "budget {:?}: {}", self.budget.name, self.limits())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CaseTerms {
    /// The operation needs no approval.
    Allow,
    /// The operation needs these approvals. All other terms are those of the action.
    Approvals {
        /// The quorum.
        required: u32,
        /// As [`Rule::approvers_from`].
        from: Vec<Principal>,
        /// As [`Rule::self_approval`].
        self_approval: bool,
    },
}

/// Whether a case matches an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CaseMatch {
    Yes,
    /// The case's condition is false, or its budget cannot count the operation.
    No,
    /// The case's condition is true, but the context also has these fields, which the case does not
    /// mention. A case allows only what its author has considered.
    Unread(Vec<String>),
    /// The condition cannot be evaluated, for example because the workspace is unknown.
    Unknown,
}

impl Case {
    /// Whether it can let an operation run without a person. Such a case matches only if it names
    /// every field of the context.
    pub fn is_unattended(&self) -> bool {
        self.terms == CaseTerms::Allow || self.reviewer
    }

    /// The context fields that the case does not mention. A case whose condition reads no field
    /// applies to every context.
    ///
    /// For a proxied request, the field `request` holds everything that its route does not name.
    fn unread(
        &self,
        operation: &Operation,
        proxied: Option<&Proxied>,
        context: &Map<String, Value>,
    ) -> Vec<String> {
        if self.terms != CaseTerms::Allow && proxied.is_some_and(|proxied| proxied.is_ambiguous) {
            return vec![REQUEST_FIELD.to_owned()];
        }
        if !self.is_unattended() {
            return Vec::new();
        }

        let reads = &self.when.reads;
        let unread = context.keys().filter(|&name| {
            let is_read = match name.as_str() {
                REQUEST_FIELD if operation.own_denial_hash().is_some() => {
                    proxied.is_some_and(|proxied| proxied.is_fully_declared)
                }
                _ => reads.is_empty() || reads.contains(name) || self.extra_fields.contains(name),
            };
            !is_read
        });
        unread.cloned().collect()
    }
}

impl Rule {
    /// The first matching case without a budget, and the charges of the budgeted cases before it.
    /// If a condition cannot be evaluated, the action's own terms apply, because a later case could
    /// be less strict.
    pub fn case(
        &self,
        operation: &Operation,
        proxied: Option<&Proxied>,
        placement: Option<&Placement>,
    ) -> (Vec<Charge>, Option<&Case>) {
        let mut charges = Vec::new();
        if self.cases.is_empty() {
            return (charges, None);
        }
        let context = context_fields(operation);
        for case in &self.cases {
            match (self.match_case(case, operation, proxied, &context, placement), &case.budget) {
                (CaseMatch::Yes, Some(budget)) => charges.extend(budget.charge(&context)),
                (CaseMatch::Yes, None) => return (charges, Some(case)),
                (CaseMatch::No | CaseMatch::Unread(_), _) => {}
                (CaseMatch::Unknown, _) => break,
            }
        }
        (charges, None)
    }

    /// Whether each case matches, in their order.
    pub fn match_cases(
        &self,
        operation: &Operation,
        proxied: Option<&Proxied>,
        placement: Option<&Placement>,
    ) -> Vec<CaseMatch> {
        let context = context_fields(operation);
        self.cases
            .iter()
            .map(|case| self.match_case(case, operation, proxied, &context, placement))
            .collect()
    }

    fn match_case(
        &self,
        case: &Case,
        operation: &Operation,
        proxied: Option<&Proxied>,
        context: &Map<String, Value>,
        placement: Option<&Placement>,
    ) -> CaseMatch {
        let inputs = ConditionInputs { workspace: &operation.workspace_id, placement, context };
        match case.when.holds(&inputs, &self.fields) {
            None => CaseMatch::Unknown,
            Some(false) => CaseMatch::No,
            Some(true)
                if case.budget.as_ref().is_some_and(|budget| budget.charge(context).is_none()) =>
            {
                CaseMatch::No
            }
            Some(true) => match case.unread(operation, proxied, context) {
                none if none.is_empty() => CaseMatch::Yes,
                unread => CaseMatch::Unread(unread),
            },
        }
    }
}

impl Policy {
    /// The values that keep the first `allow` case whose condition is true from matching a proxied
    /// request. `undeclared`: the values that its route neither reads nor ignores.
    pub fn unread_values(
        &self,
        operation: &Operation,
        proxied: Option<&Proxied>,
        undeclared: &[String],
    ) -> Vec<String> {
        let rule = self.actions().get(&operation.action).filter(|rule| !rule.cases.is_empty());
        let mut matches =
            rule.into_iter().flat_map(|rule| rule.match_cases(operation, proxied, None));
        let unread = matches.find_map(|one| match one {
            CaseMatch::Unread(fields) => Some(fields),
            CaseMatch::Yes | CaseMatch::No | CaseMatch::Unknown => None,
        });
        let values = unread.into_iter().flatten().flat_map(|field| match field.as_str() {
            REQUEST_FIELD => undeclared.to_vec(),
            _ => vec![format!("context.{field}")],
        });
        values.collect()
    }
}

pub(super) fn context_fields(operation: &Operation) -> Map<String, Value> {
    serde_json::from_str(operation.context.as_str()).unwrap_or_default()
}
