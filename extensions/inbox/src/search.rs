//! The text search of the inbox and the history.

use std::time::{Duration, Instant};

use approval_api::names::Text;
use approval_core::{
    approval::{ApprovalView, Operation, OperationResult, budget::BudgetUseEvent},
    error::Error,
};
use approval_display::{
    scan::{find_matches, normalise, searchable_text},
    short_id,
};
use approval_policy::{Policy, title::Style};
use approval_routes::without_hidden_values;
use approval_service::{extension::Page, proto::policy::presentation, rpc::read::ApprovalQuery};
use unicode_normalization::UnicodeNormalization;
use uuid::Uuid;

use super::{Inbox, auth::current_user::CurrentUser};

/// How many rows a search reads at once. The database has no index for words.
const BATCH_SIZE: usize = 500;

/// After this time, a search reads no further batch, and shows its results so far.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

/// Phones replace the plain quotation marks as people type.
const QUOTATION_MARKS: [char; 10] = ['"', '\'', '`', '“', '”', '„', '‘', '’', '«', '»'];

impl Inbox {
    /// Searches the history below `before` until it has at least `wanted` rows, or
    /// [`SEARCH_TIMEOUT`] has passed. Each batch takes a new turn.
    pub(super) async fn search_history(
        &self,
        user: &CurrentUser,
        query: &ApprovalQuery,
        before: Option<Uuid>,
        words: &str,
        wanted: usize,
    ) -> Result<Page, Error> {
        let started = Instant::now();
        let mut found = self.search_batch(user, query, before, words).await?;

        while found.rest.is_some()
            && found.approvals.len() + found.uses.len() < wanted
            && started.elapsed() < SEARCH_TIMEOUT
        {
            user.caller.call().next_turn().await;
            let older = self.search_batch(user, query, found.rest, words).await?;
            found.approvals.extend(older.approvals);
            found.uses.extend(older.uses);
            found.rest = older.rest;
            found.deleted_until = older.deleted_until;
        }
        Ok(found)
    }

    async fn search_batch(
        &self,
        user: &CurrentUser,
        query: &ApprovalQuery,
        before: Option<Uuid>,
        words: &str,
    ) -> Result<Page, Error> {
        let mut batch = self.find(user, query.clone(), before, BATCH_SIZE).await?;
        self.retain_matching(user, &mut batch.approvals, words).await?;
        batch.uses.retain(|event| matches_use(event, user.caller.policy(), words));
        Ok(batch)
    }

    /// Keeps the approvals in which each word occurs, ignoring case, accents and quotation marks
    /// around it: in the title, the action, the workspace's id or name, the requester, the reasons
    /// or the parameters. Hidden values never match. A word also matches if it is the approval's id
    /// or short id, or "failed" if its operation failed.
    pub(super) async fn retain_matching(
        &self,
        user: &CurrentUser,
        approvals: &mut Vec<ApprovalView>,
        words: &str,
    ) -> Result<(), Error> {
        if words.is_empty() {
            return Ok(());
        }

        let reader = self.service.reader(&user.caller, &user.namespace, approvals).await?;
        approvals.retain(|one| {
            let reasons = [&one.request.reason].into_iter().chain(&one.additional_reasons);
            let name = reader.workspace_name(one);
            operation_matches(
                one.id(),
                one.status.result,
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

/// Whether a budget use contains the words. It is shown without the workspace's name.
fn matches_use(event: &BudgetUseEvent, policy: &Policy, words: &str) -> bool {
    words.is_empty()
        || operation_matches(
            event.used.id,
            None,
            &event.operation(),
            "",
            [&event.reason].into_iter(),
            policy,
            words,
        )
}

fn operation_matches<'a>(
    id: Uuid,
    result: Option<OperationResult>,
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
        operation.action.to_string(),
        operation.workspace_id.to_string(),
        workspace_name.to_owned(),
        operation.requested_by.to_string(),
    ];
    texts.extend(operation.on_behalf_of.iter().map(ToString::to_string));
    texts.extend(reasons.map(ToString::to_string));
    let text = normalise(&texts.join(" ")) + &searchable_text(&operation.context, &rule);
    let text = without_accents(&without_hidden_values(&text));

    // Parts of an id do not match, or a search for "42" would find random requests.
    let id = id.to_string();
    let has_failed = result == Some(OperationResult::Failed);
    without_accents(&normalise(words)).split_whitespace().map(unquoted).all(|word| {
        word == id
            || word == short_id(&id)
            || (has_failed && word == "failed")
            || !find_matches(&text, word).is_empty()
    })
}

/// Drops the Combining Diacritical Marks. The marks of other blocks are often whole vowels.
fn without_accents(text: &str) -> String {
    if text.is_ascii() {
        return text.to_owned();
    }
    text.nfd().filter(|c| !('\u{300}'..='\u{36f}').contains(c)).collect()
}

fn unquoted(word: &str) -> &str {
    match word.trim_matches(QUOTATION_MARKS) {
        "" => word,
        inner => inner,
    }
}
