//! Modals (`surfaces/modals`), the presses of their buttons, and `users.info`.

use std::collections::HashMap;

use serde_json::{Value, json};

use super::{Arguments, Outcome, Slack, TEAM, Workspace, blocks};
use crate::poll::until_some;

const MAX_BLOCKS: usize = 100;
const MAX_LABEL_CHARS: usize = 24;
const MAX_METADATA_CHARS: usize = 3_000;

#[derive(Default)]
pub(super) struct Views {
    /// The user of each trigger that has not been used.
    triggers: HashMap<String, String>,
    presses: usize,
    dialogs: Vec<Dialog>,
}

/// A modal as its user saw it at one moment.
#[derive(Clone, Debug)]
pub struct Dialog {
    pub user: String,
    pub view: Value,
    /// The error below an input, after a submission.
    pub errors: Value,
    pub is_closed: bool,
    id: String,
    trigger_id: String,
    /// The calls of `views.update` so far.
    updates: usize,
}

impl Dialog {
    /// All that the user reads, with a line for each block, and buttons in brackets.
    pub fn text(&self) -> String {
        let mut lines = Vec::new();
        for block in self.view["blocks"].as_array().unwrap() {
            let text = words(block);
            lines.push(match (block["type"].as_str(), block["elements"][0]["type"].as_str()) {
                (Some("divider"), _) => "---".to_owned(),
                (Some("actions"), _) => format!("[{text}]"),
                (Some("input"), _) => {
                    format!("{}: _ {}", words(&block["label"]), words(&block["element"]))
                }
                (_, Some("rich_text_preformatted")) => format!("```\n{text}\n```"),
                (_, Some("rich_text_quote")) => format!("> {}", text.replace('\n', "\n> ")),
                _ => text,
            });
        }
        lines.extend(self.view.get("submit").map(|submit| format!("[{}]", words(submit))));
        lines.iter().map(|line| format!("{}\n", line.trim_end())).collect()
    }

    /// The ids of its buttons and inputs, and `submit` if it has that button.
    pub fn controls(&self) -> Vec<&str> {
        let mut controls = Vec::new();
        for block in self.view["blocks"].as_array().unwrap() {
            let elements = block["elements"].as_array().into_iter().flatten();
            let elements = elements.chain([&block["element"], &block["accessory"]]);
            controls.extend(elements.filter_map(|element| element["action_id"].as_str()));
        }
        controls.extend(self.view.get("submit").map(|_| "submit"));
        controls
    }

    /// The payload for a press of a button, whether or not the dialog has it.
    pub fn press(&self, action_id: &str, value: &str) -> Value {
        let mut payload = self.payload("block_actions");
        payload["actions"] = json!([{"type": "button", "action_id": action_id, "value": value}]);
        payload
    }

    /// The payload for a press of the submit button.
    pub fn submission(&self, reason: &str, asks_for_change: bool) -> Value {
        let ticked = if asks_for_change { json!([{"value": "change"}]) } else { json!([]) };
        let mut payload = self.payload("view_submission");
        payload["view"]["state"] = json!({"values": {
            "reason": {"reason": {"type": "plain_text_input", "value": reason}},
            "change": {"change": {"type": "checkboxes", "selected_options": ticked}},
        }});
        payload
    }

    fn payload(&self, kind: &str) -> Value {
        let mut view = self.view.clone();
        view["id"] = json!(self.id);
        json!({"type": kind, "user": {"id": self.user, "team_id": TEAM}, "view": view})
    }
}

/// The texts in a part of a block.
fn words(value: &Value) -> String {
    match value {
        Value::Array(items) => items.iter().map(words).collect(),
        Value::Object(_) => match (value["text"].as_str(), value["url"].as_str()) {
            (Some(text), Some(url)) => format!("{text} <{url}>"),
            (Some(text), None) => text.to_owned(),
            (None, _) => ["text", "elements", "options"].map(|key| words(&value[key])).concat(),
        },
        _ => String::new(),
    }
}

impl Slack {
    /// Presses *Review* in a message, and returns the dialog that opens, in any state.
    pub async fn press_review(&self, user: &str, value: &str) -> Dialog {
        let trigger_id = {
            let views = &mut self.workspace().views;
            views.presses += 1;
            let trigger_id = format!("trigger-{}", views.presses);
            views.triggers.insert(trigger_id.clone(), user.to_owned());
            trigger_id
        };

        let payload = json!({
            "type": "block_actions",
            "user": {"id": user, "team_id": TEAM},
            "trigger_id": trigger_id,
            "container": {"type": "message"},
            "actions": [{"type": "button", "action_id": "review", "value": value}],
        });
        self.deliver("interactive", payload).await;
        self.until_dialog(|dialog| dialog.trigger_id == trigger_id).await
    }

    /// Presses *Review*, and returns the dialog once it has loaded.
    pub async fn review(&self, user: &str, value: &str) -> Dialog {
        let Dialog { id, .. } = self.press_review(user, value).await;
        self.until_dialog(|dialog| dialog.id == id && dialog.updates > 0).await
    }

    /// Sends presses in a dialog at once, and returns the dialog after an update for each.
    pub async fn interact(&self, dialog: &Dialog, payloads: &[Value]) -> Dialog {
        let expected = self.current(dialog).updates + payloads.len();
        let presses = payloads.iter().map(|payload| self.deliver("interactive", payload.clone()));
        futures_util::future::join_all(presses).await;
        self.until_dialog(|found| found.id == dialog.id && found.updates >= expected).await
    }

    pub async fn approve(&self, dialog: &Dialog) -> Dialog {
        self.interact(dialog, &[dialog.press("approve", "")]).await
    }

    pub async fn deny(&self, dialog: &Dialog, reason: &str) -> Dialog {
        self.interact(dialog, &[dialog.submission(reason, false)]).await
    }

    /// The same dialog as its user sees it now.
    pub fn current(&self, dialog: &Dialog) -> Dialog {
        self.workspace().views.dialogs.iter().find(|one| one.id == dialog.id).unwrap().clone()
    }

    async fn until_dialog(&self, matches: impl Fn(&Dialog) -> bool) -> Dialog {
        until_some("the dialog has changed", async || {
            self.workspace().views.dialogs.iter().find(|dialog| matches(dialog)).cloned()
        })
        .await
    }
}

impl Workspace {
    pub(super) fn open_view(&mut self, arguments: &Arguments) -> Outcome {
        let trigger_id = arguments.get("trigger_id").cloned().unwrap_or_default();
        let Some(user) = self.views.triggers.remove(&trigger_id) else {
            return Err(self.violation("exchanged_trigger_id", "a trigger works once"));
        };
        let view = self.checked_view(view_argument(arguments))?;

        let id = format!("V{}", self.views.dialogs.len());
        self.views.dialogs.push(Dialog {
            user,
            view,
            errors: Value::Null,
            is_closed: false,
            id: id.clone(),
            trigger_id,
            updates: 0,
        });
        Ok(json!({"view": {"id": id}}))
    }

    pub(super) fn update_view(&mut self, arguments: &Arguments) -> Outcome {
        let view = self.checked_view(view_argument(arguments))?;

        let mut dialogs = self.views.dialogs.iter_mut();
        let dialog = dialogs
            .find(|dialog| Some(&dialog.id) == arguments.get("view_id") && !dialog.is_closed)
            .ok_or("not_found")?;
        dialog.view = view;
        dialog.updates += 1;
        Ok(json!({"view": {"id": dialog.id}}))
    }

    /// Applies the response to a submission. Without one, the dialog closes.
    pub(super) fn finish_submission(&mut self, view_id: &Value, response: &Value) {
        let index = self.views.dialogs.iter().position(|dialog| *view_id == dialog.id).unwrap();
        match response["response_action"].as_str() {
            Some("update") => {
                if let Ok(view) = self.checked_view(response["view"].clone()) {
                    self.views.dialogs[index].view = view;
                }
            }
            Some("errors") => self.views.dialogs[index].errors = response["errors"].clone(),
            Some(other) => drop(self.violation("response_action", other)),
            None => self.views.dialogs[index].is_closed = true,
        }
    }

    fn checked_view(&mut self, view: Value) -> Result<Value, &'static str> {
        match check_view(&view) {
            Ok(()) => Ok(view),
            Err(why) => Err(self.violation("invalid_arguments", &why)),
        }
    }
}

fn view_argument(arguments: &Arguments) -> Value {
    arguments.get("view").and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
}

/// `reference/views/modal-views`
fn check_view(view: &Value) -> Result<(), String> {
    blocks::check(&view["blocks"], MAX_BLOCKS)?;
    if view["type"] != "modal" || view.get("title").is_none() {
        return Err("a modal needs its type and a title".to_owned());
    }

    for label in ["title", "close", "submit"].iter().filter_map(|key| view.get(key)) {
        let length = words(label).chars().count();
        if label["type"] != "plain_text" || !(1..=MAX_LABEL_CHARS).contains(&length) {
            return Err(format!("invalid label {label}"));
        }
    }
    if view["private_metadata"].as_str().is_some_and(|text| text.len() > MAX_METADATA_CHARS) {
        return Err("private_metadata is too long".to_owned());
    }

    let has_input = view["blocks"].as_array().unwrap().iter().any(|one| one["type"] == "input");
    if has_input && view.get("submit").is_none() {
        return Err("a modal with an input needs a submit button".to_owned());
    }
    Ok(())
}
