//! The text search of the inbox and the history.

use approval_api::{escape::exact, names::Text};
use approval_core::{
    approval::{ApprovalView, Operation, budget::BudgetUseEvent},
    error::Error,
};
use approval_display::{groups::fields, short_id};
use approval_policy::{Policy, title::Style};
use approval_routes::without_hidden_values;
use approval_service::proto::policy::presentation;
use uuid::Uuid;

use super::{Inbox, auth::session::CurrentUser};

impl Inbox {
    /// Keeps the approvals in which each word occurs, ignoring case: in the title, the workspace's
    /// id or name, the requester, the reasons or the parameters. Hidden values never match. A word
    /// also matches if it is the approval's id or short id.
    pub(super) async fn retain_matching(
        &self,
        user: &CurrentUser,
        approvals: &mut Vec<ApprovalView>,
        words: &str,
    ) -> Result<(), Error> {
        if words.is_empty() {
            return Ok(());
        }
        let reader =
            self.service.reader(&user.caller, &user.namespace, approvals, user.now).await?;
        approvals.retain(|one| {
            let reasons = [&one.request.reason].into_iter().chain(&one.additional_reasons);
            let name = reader.workspace_name(one);
            operation_matches(
                one.id(),
                &one.request.operation,
                name,
                reasons,
                user.caller.policy(),
                words,
            )
        });
        Ok(())
    }
}

/// The same test for the use of a budget, which is shown without the workspace's name.
pub(super) fn matches_use(event: &BudgetUseEvent, policy: &Policy, words: &str) -> bool {
    words.is_empty()
        || operation_matches(
            event.used.id,
            &event.operation(),
            "",
            [&event.reason].into_iter(),
            policy,
            words,
        )
}

fn operation_matches<'a>(
    id: Uuid,
    operation: &Operation,
    workspace_name: &str,
    reasons: impl Iterator<Item = &'a Text>,
    policy: &Policy,
    words: &str,
) -> bool {
    let rule = presentation(&policy.display_rule(operation));
    // The fields have the whole command, so it need not be analysed for the title.
    let has_command = rule.fields.values().any(|kind| kind == "shell");
    let title = if has_command {
        policy.title_alone(operation)
    } else {
        policy.describe(operation).title(workspace_name, Style::PLAIN)
    };
    let mut texts = vec![
        title,
        operation.workspace_id.to_string(),
        workspace_name.to_owned(),
        operation.requested_by.to_string(),
    ];
    texts.extend(operation.on_behalf_of.iter().map(ToString::to_string));
    texts.extend(reasons.map(ToString::to_string));
    texts.extend(fields(&operation.context, &rule).into_iter().flat_map(<[String; 2]>::from));
    let text = without_hidden_values(&texts.join("\n")).to_lowercase();
    // Parameters are escaped, and the other fields are not.
    let occurs = |word: &str| text.contains(word) || text.contains(&exact(word));
    // Parts of an id do not match, or a search for "42" would find random requests.
    let id = id.to_string();
    words
        .to_lowercase()
        .split_whitespace()
        .all(|word| word == id || word == short_id(&id) || occurs(word))
}
