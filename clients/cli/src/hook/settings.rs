//! Reads and replaces hooks in the text of a settings file. Everything else stays, including
//! comments and the order of keys.

use std::{collections::HashSet, slice};

use jsonc_parser::{
    ParseOptions,
    cst::{CstInputValue, CstNode, CstObject, CstRootNode},
};
use serde::de::IgnoredAny;
use serde_json::{Map, Value};
use toml_edit::{ArrayOfTables, DocumentMut, Item, Table};

/// Gemini CLI shows a hook's name while the hook runs, and its command line if it has no name.
pub(super) const GATE_NAME: &str = "wait-for-approval";
pub(super) const REPORT_NAME: &str = "report-approved-call";

/// Copilot CLI uses the second.
const COMMAND_KEYS: [&str; 2] = ["command", "bash"];

#[derive(Clone, Copy)]
pub(super) enum Format {
    /// An object `hooks`, with a list for each event. `empty` is the content of a file without
    /// settings.
    Json { has_comments: bool, empty: &'static str },
    /// An array of tables `hooks`, each with its `event`.
    Toml,
}

/// One element in an event's list of hooks.
pub(super) struct Entry {
    pub(super) event: &'static str,
    pub(super) value: Value,
}

/// One command that an agent runs for an event.
pub(super) struct Handler {
    event: String,
    /// The handler's own fields, and the `matcher` of its group.
    fields: Map<String, Value>,
}

impl Handler {
    /// The handlers in one element of an event's list, which is a group or a single handler.
    pub(super) fn all_in(event: &str, element: &Value) -> Vec<Self> {
        let handlers = element["hooks"].as_array().map_or(slice::from_ref(element), Vec::as_slice);
        let objects = handlers.iter().filter_map(Value::as_object).cloned();
        Vec::from_iter(objects.map(|mut fields| {
            fields.insert("matcher".to_owned(), element["matcher"].clone());
            Self { event: event.to_owned(), fields }
        }))
    }

    /// Empty if it is another kind of hook.
    pub(super) fn command(&self) -> &str {
        COMMAND_KEYS.into_iter().find_map(|key| self.fields.get(key)?.as_str()).unwrap_or_default()
    }

    pub(super) fn matcher(&self) -> Option<&str> {
        self.fields.get("matcher")?.as_str()
    }

    /// Whether it has the event and every field of `other`, except the name, which is only a label.
    pub(super) fn includes(&self, other: &Self) -> bool {
        let mut required = other.fields.iter().filter(|(key, _)| *key != "name");
        self.event == other.event
            && required.all(|(key, value)| self.fields.get(key) == Some(value))
    }
}

impl Format {
    /// All hooks in a file. Errors never quote the text.
    pub(super) fn handlers(self, text: &str) -> Result<Vec<Handler>, String> {
        let mut handlers = Vec::new();
        match self {
            Self::Json { .. } => {
                let settings = parse_json(text)?.to_serde_value().unwrap_or_default();
                for (event, list) in settings["hooks"].as_object().into_iter().flatten() {
                    let elements = list.as_array().into_iter().flatten();
                    handlers.extend(elements.flat_map(|element| Handler::all_in(event, element)));
                }
            }
            Self::Toml => {
                let (_, hooks) = parse_toml(text)?;
                for table in hooks.iter() {
                    let hook = Value::from_iter(table.iter().map(|(key, item)| {
                        (
                            key,
                            item.as_integer()
                                .map_or_else(|| Value::from(item.as_str()), Value::from),
                        )
                    }));
                    handlers.extend(Handler::all_in(hook["event"].as_str().unwrap_or(""), &hook));
                }
            }
        }
        Ok(handlers)
    }

    /// Removes the hooks whose command `is_ours`, and adds `entries`. A blank `text` stands for a
    /// file without settings.
    ///
    /// Errors never quote the text, which can hold API keys.
    pub(super) fn replace(
        self,
        text: &str,
        entries: &[Entry],
        is_ours: &dyn Fn(&str) -> bool,
    ) -> Result<String, String> {
        match self {
            Self::Json { has_comments, empty } => {
                let text = if text.trim().is_empty() { empty } else { text };
                replace_in_json(text, has_comments, entries, is_ours)
            }
            Self::Toml => replace_in_toml(text, entries, is_ours),
        }
    }
}

fn parse_json(text: &str) -> Result<CstRootNode, String> {
    let options = ParseOptions {
        allow_comments: true,
        allow_loose_object_property_names: false,
        allow_trailing_commas: false,
        allow_missing_commas: false,
        allow_single_quoted_strings: false,
        allow_hexadecimal_numbers: false,
        allow_unary_plus_numbers: false,
        allow_bare_decimal_point_numbers: false,
        allow_non_finite_numbers: false,
        allow_extended_string_escapes: false,
    };
    CstRootNode::parse(text, &options).map_err(|error| error.to_string())
}

fn replace_in_json(
    text: &str,
    has_comments: bool,
    entries: &[Entry],
    is_ours: &dyn Fn(&str) -> bool,
) -> Result<String, String> {
    // No more lenient than the agent, which may ignore a file that it cannot parse.
    if !has_comments {
        // The syntax tree of jsonc-parser 0.34.2 accepts comments whatever its options say.
        serde_json::from_str::<IgnoredAny>(text)
            .map_err(|error| format!("it is not valid JSON: {error}"))?;
    }
    let root = parse_json(text)?;
    let settings = root.object_value_or_create().ok_or("it is not a JSON object")?;
    check_unique_keys(&settings)?;

    if entries.is_empty() && settings.get("hooks").is_none() {
        return Ok(text.to_owned());
    }
    if !entries.is_empty() {
        check_hooks_are_enabled(&settings)?;
    }
    let hooks = settings.object_value_or_create("hooks").ok_or("`hooks` is not an object")?;
    check_unique_keys(&hooks)?;

    let mut missing: Vec<&Entry> = entries.iter().collect();
    for property in hooks.properties() {
        let (Some(event), Some(list)) = (property.decoded_name(), property.array_value()) else {
            continue;
        };
        for element in list.elements() {
            let (Some(object), Some(position)) = (element.as_object(), element.element_index())
            else {
                continue;
            };
            let handlers =
                object.array_value("hooks").map_or_else(|| vec![element], |list| list.elements());
            let (ours, others): (Vec<_>, Vec<_>) = handlers
                .into_iter()
                .partition(|handler| command_of(handler).is_some_and(|command| is_ours(&command)));
            if ours.is_empty() || !others.is_empty() {
                ours.into_iter().for_each(CstNode::remove);
            } else if let Some(index) = missing.iter().position(|entry| entry.event == event) {
                // In place, because Codex ties the user's trust in each hook to its position.
                // `replace_with` of jsonc-parser 0.34.2 would indent it wrongly.
                list.insert(position, to_cst(&missing.remove(index).value));
                object.remove();
            } else if list.elements().len() > 1 {
                object.remove();
            } else {
                property.clone().remove();
            }
        }
    }

    for Entry { event, value } in missing {
        let list = hooks.array_value_or_create(event);
        list.ok_or_else(|| format!("`hooks.{event}` is not a list"))?.append(to_cst(value));
    }
    if hooks.properties().is_empty()
        && let Some(property) = settings.get("hooks")
    {
        property.remove();
    }
    Ok(root.to_string())
}

fn command_of(handler: &CstNode) -> Option<String> {
    COMMAND_KEYS.into_iter().find_map(|key| {
        handler.as_object()?.get(key)?.value()?.as_string_lit()?.decoded_value().ok()
    })
}

/// Checks the switches of Claude Code and Qwen Code, and those of Gemini CLI.
fn check_hooks_are_enabled(settings: &CstObject) -> Result<(), String> {
    if flag(settings, "disableAllHooks") == Some(true) {
        return Err("`disableAllHooks` is true, so the hook would not run".to_owned());
    }

    let Some(config) = settings.object_value("hooksConfig") else { return Ok(()) };
    if flag(&config, "enabled") == Some(false) {
        return Err("`hooksConfig.enabled` is false, so the hook would not run".to_owned());
    }
    let disabled = config.array_value("disabled").map(|list| list.elements()).unwrap_or_default();
    let mut names = disabled.iter().filter_map(|name| name.as_string_lit()?.decoded_value().ok());
    if names.any(|name| name == GATE_NAME) {
        return Err(format!("`hooksConfig.disabled` has {GATE_NAME}, so the hook would not run"));
    }
    Ok(())
}

fn flag(object: &CstObject, key: &str) -> Option<bool> {
    Some(object.get(key)?.value()?.as_boolean_lit()?.value())
}

/// Rejects duplicate keys, because we would edit the first but the agent would read the second.
fn check_unique_keys(object: &CstObject) -> Result<(), String> {
    let mut seen = HashSet::new();
    let mut keys = object.properties().into_iter().filter_map(|property| property.decoded_name());
    match keys.find(|key| !seen.insert(key.clone())) {
        Some(key) => Err(format!("it has the duplicate key {key:?}")),
        None => Ok(()),
    }
}

fn to_cst(value: &Value) -> CstInputValue {
    match value {
        Value::Null => CstInputValue::Null,
        Value::Bool(value) => CstInputValue::Bool(*value),
        Value::Number(number) => CstInputValue::Number(number.to_string()),
        Value::String(text) => CstInputValue::String(text.clone()),
        Value::Array(values) => CstInputValue::Array(values.iter().map(to_cst).collect()),
        Value::Object(fields) => CstInputValue::Object(
            fields.iter().map(|(name, value)| (name.clone(), to_cst(value))).collect(),
        ),
    }
}

/// The settings without their hooks, and the hooks.
fn parse_toml(text: &str) -> Result<(DocumentMut, ArrayOfTables), String> {
    let mut settings = text.parse::<DocumentMut>().map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        format!("{} on line {}", error.message(), before.matches('\n').count() + 1)
    })?;
    let hooks = match settings.remove("hooks") {
        None => ArrayOfTables::new(),
        Some(item) if item.as_array().is_some_and(|list| list.is_empty()) => ArrayOfTables::new(),
        Some(item) => item.into_array_of_tables().map_err(|_| "`hooks` is not a list of tables")?,
    };
    Ok((settings, hooks))
}

fn replace_in_toml(
    text: &str,
    entries: &[Entry],
    is_ours: &dyn Fn(&str) -> bool,
) -> Result<String, String> {
    let (mut settings, mut hooks) = parse_toml(text)?;
    let count = hooks.len();
    hooks.retain(|hook| !hook.get("command").and_then(Item::as_str).is_some_and(is_ours));
    if entries.is_empty() && hooks.len() == count {
        return Ok(text.to_owned());
    }
    for Entry { event, value } in entries {
        let mut hook = Table::new();
        hook["event"] = toml_edit::value(*event);
        for (name, value) in value.as_object().into_iter().flatten() {
            hook[name.as_str()] = match value.as_i64() {
                Some(number) => toml_edit::value(number),
                None => toml_edit::value(value.as_str().unwrap_or_default()),
            };
        }
        hooks.push(hook);
    }
    settings.insert("hooks", Item::ArrayOfTables(hooks));
    Ok(settings.to_string())
}
