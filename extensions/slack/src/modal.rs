//! The JSON of a dialog, which Slack calls a modal (`surfaces/modals`).
//!
//! All text is in `rich_text` blocks, where Slack interprets nothing. So no string can mention a
//! channel, hide behind a link or end a code block.

use approval_api::names::{Namespace, Text};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

pub(crate) const APPROVE_ID: &str = "approve";

/// Each of these is the id of an input, and of its block.
pub(crate) const REASON_ID: &str = "reason";
pub(crate) const CHANGE_ID: &str = "change";

/// What a dialog has shown, and to whom. Slack returns it with each press.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShownRequest {
    pub(crate) user_id: String,
    pub(crate) namespace: Namespace,
    pub(crate) id: Uuid,
    pub(crate) request_hash: String,
    /// Empty if its series has had no run.
    pub(crate) last_run_id: String,
    /// Whether it had the parameters and *Approve*.
    pub(crate) has_approve: bool,
}

/// Where a person can read the whole request.
pub(crate) enum Link {
    Page(String),
    /// For a server without an inbox page.
    Command(String),
}

/// Slack refuses empty text, so each method adds nothing for an empty string.
#[derive(Default)]
pub(crate) struct Modal {
    blocks: Vec<Value>,
    shown: Option<ShownRequest>,
    has_deny: bool,
}

impl Modal {
    /// A dialog with only one paragraph.
    pub(crate) fn saying(sentences: &str) -> Self {
        Self::default().paragraph(sentences)
    }

    pub(crate) fn heading(self, heading: &str) -> Self {
        self.rich_text("rich_text_section", [bold(heading)])
    }

    pub(crate) fn paragraph(self, sentences: &str) -> Self {
        self.rich_text("rich_text_section", [plain(sentences)])
    }

    /// A line for each label and its value, which must have no line break.
    pub(crate) fn facts(self, facts: &[(&str, String)]) -> Self {
        let mut elements = Vec::new();
        for (label, value) in facts.iter().filter(|(_, value)| !value.is_empty()) {
            let line_break = if elements.is_empty() { "" } else { "\n" };
            elements.extend([bold(&format!("{line_break}{label}: ")), plain(value)]);
        }
        self.rich_text("rich_text_section", elements)
    }

    /// Somebody's words. A bar marks each line, so that none looks like ours.
    pub(crate) fn quotation(self, label: &str, words: &str) -> Self {
        if words.is_empty() {
            return self;
        }
        self.heading(label).rich_text("rich_text_quote", [plain(words)])
    }

    pub(crate) fn code(self, lines: &str) -> Self {
        self.rich_text("rich_text_preformatted", [plain(lines)])
    }

    pub(crate) fn link(self, link: &Link) -> Self {
        match link {
            Link::Page(url) => {
                let link = json!({"type": "link", "url": url, "text": "Open the request"});
                self.rich_text("rich_text_section", [link])
            }
            Link::Command(command) => {
                self.paragraph("Open the request in a terminal:").code(command)
            }
        }
    }

    /// A dialog needs this before any of its buttons works.
    pub(crate) fn about(self, shown: ShownRequest) -> Self {
        Self { shown: Some(shown), ..self }
    }

    pub(crate) fn approve_button(mut self) -> Self {
        let button = json!({
            "type": "button",
            "action_id": APPROVE_ID,
            "style": "primary",
            "text": label("Approve"),
        });
        self.blocks.push(json!({"type": "actions", "elements": [button]}));
        self
    }

    /// *Deny* is the dialog's submit button, so that Enter never approves.
    pub(crate) fn deny_form(mut self, may_ask_for_change: bool) -> Self {
        self.blocks.push(json!({"type": "divider"}));
        self.blocks.push(json!({
            "type": "input",
            "block_id": REASON_ID,
            "label": label("Reason for denying"),
            "element": {
                "type": "plain_text_input",
                "action_id": REASON_ID,
                "multiline": true,
                "max_length": Text::MAX_CHARS,
            },
        }));

        if may_ask_for_change {
            let option = json!({
                "value": CHANGE_ID,
                "text": label("Ask for a change"),
                "description": label("The requester gets your reason, and may ask again at once."),
            });
            self.blocks.push(json!({
                "type": "input",
                "block_id": CHANGE_ID,
                "optional": true,
                "label": label("Instead of blocking it"),
                "element": {"type": "checkboxes", "action_id": CHANGE_ID, "options": [option]},
            }));
        }
        Self { has_deny: true, ..self }
    }

    /// The argument `view` of `views.open` and `views.update`.
    pub(crate) fn view(&self) -> Value {
        let mut view = json!({
            "type": "modal",
            "title": label("Review request"),
            "close": label("Close"),
            "blocks": self.blocks,
            // Always set, so that an update cannot keep that of the dialog before it.
            "private_metadata": json!(self.shown).to_string(),
        });
        if self.has_deny {
            view["submit"] = label("Deny");
        }
        view
    }

    fn rich_text(mut self, kind: &str, elements: impl IntoIterator<Item = Value>) -> Self {
        let elements: Vec<Value> = elements.into_iter().filter(|one| one["text"] != "").collect();
        if !elements.is_empty() {
            let part = json!({"type": kind, "elements": elements});
            self.blocks.push(json!({"type": "rich_text", "elements": [part]}));
        }
        self
    }
}

fn plain(text: &str) -> Value {
    json!({"type": "text", "text": text})
}

fn bold(text: &str) -> Value {
    json!({"type": "text", "text": text, "style": {"bold": true}})
}

/// Only for our own words, because Slack replaces the names of emoji here.
fn label(text: &'static str) -> Value {
    json!({"type": "plain_text", "text": text})
}
