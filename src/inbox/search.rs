//! The text search of the inbox and the history.

use approval_api::{display::groups::fields, escape::exact};
use approval_core::{
    approval::Approval,
    policy::{Policy, routes::without_hidden_values},
};

use crate::proto::convert;

/// Whether each word occurs, in any case, in the title, the workspace, the requester, the reasons
/// or the parameters. Hidden values never match.
pub(super) fn matches(approval: &Approval, policy: &Policy, words: &str) -> bool {
    if words.is_empty() {
        return true;
    }
    let (request, operation) = (&approval.request, &approval.request.operation);
    let rule = convert::presentation(policy.rule(&operation.action));
    let mut texts = vec![
        policy.title(operation),
        operation.workspace_id.to_string(),
        operation.requested_by.to_string(),
        request.reason.to_string(),
    ];
    texts.extend(operation.on_behalf_of.iter().map(ToString::to_string));
    texts.extend(approval.status.further_reasons.iter().map(ToString::to_string));
    texts.extend(fields(&operation.context, &rule).into_iter().flat_map(<[String; 2]>::from));
    let text = without_hidden_values(&texts.join("\n")).to_lowercase();
    // Parameters are escaped, and the other texts are not.
    let occurs = |word: &str| text.contains(word) || text.contains(&exact(word));
    words.to_lowercase().split_whitespace().all(occurs)
}
