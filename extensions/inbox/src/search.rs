//! The text search of the inbox and the history.

use std::mem;

use approval_api::{
    names::Namespace,
    proto::{Approval, ApprovalState},
};
use approval_core::{
    approval::{ApprovalView, Operation, budget::BudgetUseEvent},
    error::Error,
};
use approval_display::{
    self as display,
    record::budget_share,
    scan::{find_matches, normalise, searchable_text},
    short_id,
};
use approval_policy::{Policy, title::Style};
use approval_routes::without_hidden_values;
use approval_service::{
    extension::auth::Caller,
    proto::{convert, policy::presentation},
};
use jiff::Timestamp;
use unicode_normalization::UnicodeNormalization;
use uuid::Uuid;

use crate::{
    Inbox,
    view::approval::{
        card::{as_of, is_unusable},
        status::outcome_heading,
    },
};

/// The marks that remain after [`simplify`].
const QUOTATION_MARKS: [char; 5] = ['"', '\'', '`', '«', '»'];

impl Inbox {
    /// Keeps the approvals in which each word occurs, ignoring case, accents and quotation marks
    /// around it: in the text of the approval's row, the action, the workspace's id, the reasons,
    /// the result's detail or the parameters. Hidden values never match. A word also matches if it
    /// is the approval's id or short id.
    pub(super) async fn retain_matching(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        approvals: &mut Vec<ApprovalView>,
        words: &str,
    ) -> Result<(), Error> {
        if words.is_empty() || approvals.is_empty() {
            return Ok(());
        }

        let reader = self.service.reader_with_stops(caller, namespace, approvals).await?;
        approvals.retain(|one| {
            let outline = as_of(reader.now(), reader.outline(one), one);
            // A summary costs more than an outline, and only an unused approval needs one.
            let cannot_be_used = outline.state() == ApprovalState::Approved
                && is_unusable(one, &reader.summary(one), &reader);
            let texts = approval_texts(&outline, cannot_be_used, reader.now());
            let name = reader.workspace_name(one);
            operation_matches(one.id(), &one.request.operation, name, texts, caller.policy(), words)
        });
        Ok(())
    }

    /// Like [`Self::retain_matching`], for budget uses.
    pub(super) async fn retain_matching_uses(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        uses: &mut Vec<BudgetUseEvent>,
        words: &str,
    ) -> Result<(), Error> {
        if words.is_empty() {
            return Ok(());
        }

        let ids: Vec<&str> = uses.iter().map(|event| event.workspace_id.as_str()).collect();
        let names = self.service.workspace_names(caller, namespace, &ids).await?;

        let policy = caller.policy();
        for event in mem::take(uses) {
            let used = convert::budget_use(&event, policy)?;
            let name = names.get(&used.workspace_id);
            let texts =
                vec![format!("allowed {}", budget_share(&used, str::to_owned)), used.reason];
            if operation_matches(event.used.id, &event.operation(), name, texts, policy, words) {
                uses.push(event);
            }
        }
        Ok(())
    }
}

/// The reasons, the people and the outcome, in the words of a row.
fn approval_texts(approval: &Approval, cannot_be_used: bool, now: Timestamp) -> Vec<String> {
    let mut texts: Vec<String> = display::reasons(approval).map(str::to_owned).collect();
    texts.push(approval.requester_alias.clone());

    let mut lines: Vec<_> = display::approvals(approval).collect();
    lines.extend(display::follow_up(approval));
    // Otherwise any part of "pending" would match the whole inbox.
    if approval.state() != ApprovalState::Pending {
        let state = display::state(approval, now);
        texts.push(outcome_heading(approval, &state, cannot_be_used));
        lines.push(state);
    }
    for line in lines {
        let by = format!("{} by {} {}", line.word, line.by.principal, line.by.alias);
        texts.extend([by, line.reason]);
    }
    texts
}

/// `texts` are searched in addition to the operation's own.
fn operation_matches(
    id: Uuid,
    operation: &Operation,
    workspace_name: &str,
    mut texts: Vec<String>,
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

    texts.extend([
        title,
        operation.action.to_string(),
        operation.workspace_id.to_string(),
        workspace_name.to_owned(),
        operation.requested_by.to_string(),
    ]);
    texts.extend(operation.on_behalf_of.iter().map(ToString::to_string));
    let text = normalise(&texts.join(" ")) + &searchable_text(&operation.context, &rule);
    let text = simplify(&without_hidden_values(&text));

    // Parts of an id do not match, or a search for "42" would find random requests.
    let id = id.to_string();
    simplify(&normalise(words))
        .split_whitespace()
        .map(unquoted)
        .all(|word| word == id || word == short_id(&id) || !find_matches(&text, word).is_empty())
}

/// Drops accents, and restores the punctuation that phones replace as people type.
fn simplify(text: &str) -> String {
    if text.is_ascii() {
        return text.to_owned();
    }

    let mut simple = String::with_capacity(text.len());
    for c in text.nfd() {
        match c {
            // Only the Combining Diacritical Marks. Those of other blocks are often whole vowels.
            '\u{300}'..='\u{36f}' => {}
            '‘' | '’' => simple.push('\''),
            '“' | '”' | '„' => simple.push('"'),
            '—' => simple.push_str("--"),
            c => simple.push(c),
        }
    }
    simple
}

fn unquoted(word: &str) -> &str {
    match word.trim_matches(QUOTATION_MARKS) {
        "" => word,
        inner => inner,
    }
}
