//! The text search of the inbox and the history.

use approval_api::{escape::exact, names::Text};
use approval_core::approval::{Approval, Operation, budget::BudgetUseEvent};
use approval_display::groups::fields;
use approval_policy::Policy;
use approval_routes::without_hidden_values;
use approval_service::proto::policy::presentation;

/// Whether each word occurs, ignoring case, in the title, the workspace, the requester, the reasons
/// or the parameters. Hidden values never match.
pub(super) fn matches(approval: &Approval, policy: &Policy, words: &str) -> bool {
    let reasons = [&approval.request.reason].into_iter().chain(&approval.status.additional_reasons);
    words.is_empty() || operation_matches(&approval.request.operation, reasons, policy, words)
}

/// The same for the use of a budget.
pub(super) fn matches_use(event: &BudgetUseEvent, policy: &Policy, words: &str) -> bool {
    words.is_empty()
        || operation_matches(&event.operation(), [&event.reason].into_iter(), policy, words)
}

fn operation_matches<'a>(
    operation: &Operation,
    reasons: impl Iterator<Item = &'a Text>,
    policy: &Policy,
    words: &str,
) -> bool {
    let rule = presentation(&policy.display_rule(operation));
    // The fields have the whole command, so it need not be analysed for the title.
    let has_command = rule.fields.values().any(|kind| kind == "shell");
    let title = if has_command { policy.title_alone(operation) } else { policy.title(operation) };
    let mut texts =
        vec![title, operation.workspace_id.to_string(), operation.requested_by.to_string()];
    texts.extend(operation.on_behalf_of.iter().map(ToString::to_string));
    texts.extend(reasons.map(ToString::to_string));
    texts.extend(fields(&operation.context, &rule).into_iter().flat_map(<[String; 2]>::from));
    let text = without_hidden_values(&texts.join("\n")).to_lowercase();
    // Parameters are escaped, and the other fields are not.
    let occurs = |word: &str| text.contains(word) || text.contains(&exact(word));
    words.to_lowercase().split_whitespace().all(occurs)
}
