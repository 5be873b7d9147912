//! Finds arguments that a tool's schema does not declare.
//!
//! Most servers ignore them. An approver who reads `dry_run: true` expects a preview, but the
//! filesystem server knows only `dryRun`, and edits the file.

use std::{collections::HashMap, ptr};

use approval_api::{
    ellipsis::{Keep, ellipsize},
    escape::quoted,
    json,
    names::Text,
};
use serde::Deserialize;
use serde_json::{Value, value::RawValue};

/// The maximum number of names in a warning. The rest are only counted.
const MAX_LISTED_NAMES: usize = 8;

/// The longest name in a warning.
const MAX_NAME_CHARS: usize = 50;

/// A tool in a result of `tools/list`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Tool {
    name: String,
    input_schema: Option<Box<RawValue>>,
}

/// The input schemas of the tools that the server has listed, as raw JSON, which uses the least
/// memory.
#[derive(Default)]
pub(super) struct Schemas(HashMap<String, Box<RawValue>>);

impl Schemas {
    pub(super) fn extend(&mut self, tools: Vec<Tool>) {
        self.0.extend(tools.into_iter().filter_map(|tool| Some((tool.name, tool.input_schema?))));
    }

    pub(super) fn warning(&self, tool: &str, arguments: &RawValue) -> Option<Text> {
        json::members(arguments).filter(|arguments| !arguments.is_empty())?;
        let schema = self.0.get(tool).and_then(|schema| serde_json::from_str(schema.get()).ok());
        let Some(schema) = schema else {
            let unchecked = "the client has not listed this tool, so its arguments were not \
                             compared with its schema.";
            return Text::parse(unchecked).ok();
        };

        let mut search = Search { root: &schema, unknown: Vec::new(), count: 0 };
        search.visit(vec![&schema], arguments, "");
        let Search { unknown, count, .. } = search;
        if count == 0 {
            return None;
        }

        let more = match count - unknown.len() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let names = unknown.join(", ");
        let text = format!(
            "the server may ignore arguments that the tool's schema does not name: {names}{more}."
        );
        Text::parse(text).ok()
    }
}

struct Search<'a> {
    root: &'a Value,
    /// The first paths that no schema declares, such as `edits[0].old_text`.
    unknown: Vec<String>,
    /// The number of all such paths.
    count: usize,
}

impl<'a> Search<'a> {
    /// Compares a value with the schemas that can apply to it.
    fn visit(&mut self, schemas: Vec<&'a Value>, value: &RawValue, path: &str) {
        let schemas = self.expand(schemas);
        let items = Self::values_of(&schemas, "items");
        let properties = Self::values_of(&schemas, "properties");
        if !items.is_empty() {
            for (index, item) in json::items(value).into_iter().flatten().enumerate() {
                self.visit(items.clone(), item, &format!("{path}[{index}]"));
            }
        }

        // Below the arguments themselves, an object can be a map with any keys.
        let is_map = properties.is_empty()
            || !Self::values_of(&schemas, "patternProperties").is_empty()
            || Self::values_of(&schemas, "additionalProperties")
                .iter()
                .any(|others| others.as_bool() != Some(false));
        for (name, value) in json::members(value).unwrap_or_default() {
            let named: Vec<_> = properties.iter().filter_map(|&all| all.get(&name)).collect();
            let inner = if path.is_empty() { name } else { format!("{path}.{name}") };
            if !named.is_empty() {
                self.visit(named, value, &inner);
            } else if path.is_empty() || !is_map {
                self.add(&inner);
            }
        }
    }

    /// The keyword's value in each schema that has it.
    fn values_of(schemas: &[&'a Value], keyword: &str) -> Vec<&'a Value> {
        schemas.iter().filter_map(|&schema| schema.get(keyword)).collect()
    }

    /// Adds the schemas that these refer to or combine, each once.
    fn expand(&self, mut next: Vec<&'a Value>) -> Vec<&'a Value> {
        let mut found: Vec<&Value> = Vec::new();
        while let Some(schema) = next.pop() {
            if found.iter().any(|known| ptr::eq(*known, schema)) {
                continue;
            }
            found.push(schema);
            let pointer = schema["$ref"].as_str().and_then(|target| target.strip_prefix('#'));
            next.extend(pointer.and_then(|pointer| self.root.pointer(pointer)));
            for keyword in ["allOf", "anyOf", "oneOf"] {
                next.extend(schema[keyword].as_array().into_iter().flatten());
            }
        }
        found
    }

    fn add(&mut self, path: &str) {
        self.count += 1;
        if self.unknown.len() < MAX_LISTED_NAMES {
            let name = quoted(path);
            let shown = ellipsize(&name, MAX_NAME_CHARS, Keep::Start(MAX_NAME_CHARS));
            self.unknown.push(shown.into_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use approval_api::ext_authz::MAX_WARNING_CHARS;
    use serde_json::{json, value::to_raw_value};

    use super::*;

    fn warning(tool: &str, arguments: &Value) -> String {
        let edit = json!({ "properties": { "oldText": {}, "then": { "$ref": "#/$defs/Edit" } } });
        let optional_edit = json!({ "anyOf": [{ "$ref": "#/$defs/Edit" }, { "type": "null" }] });
        let properties = json!({
            "dryRun": {},
            "edits": { "items": optional_edit },
            "labels": { "type": "object" },
            "options": { "properties": { "a": {} }, "additionalProperties": true },
        });
        let schema = json!({ "properties": properties, "$defs": { "Edit": edit } });
        let tools = json!([{ "name": "edit", "inputSchema": schema }]).to_string();
        let mut schemas = Schemas::default();
        schemas.extend(serde_json::from_str(&tools).unwrap());
        let warning = schemas.warning(tool, &to_raw_value(arguments).unwrap());
        warning.map(String::from).unwrap_or_default()
    }

    #[test]
    fn unknown_arguments_are_named_at_any_depth() {
        let edits = json!([{ "oldText": "a" }, { "then": { "old_text": "b" } }]);
        let warning = warning("edit", &json!({ "dry_run": true, "edits": edits }));
        assert!(warning.ends_with(": dry_run, edits[1].then.old_text."), "{warning}");
    }

    #[test]
    fn known_arguments_and_the_keys_of_maps_cause_no_warning() {
        let arguments = json!({ "dryRun": true, "labels": { "x": 1 }, "options": { "b": 2 } });
        assert_eq!(warning("edit", &arguments), "");
        assert_eq!(warning("unlisted", &json!({})), "");
        assert!(warning("unlisted", &arguments).contains("not compared"));
    }

    #[test]
    fn warning_stays_short_and_counts_what_it_omits() {
        let names = (0..30).map(|index| (format!("{index}{}", "\0".repeat(99)), json!(1)));
        let warning = warning("edit", &Value::Object(names.collect()));
        assert!(warning.ends_with(" and 22 more."), "{warning}");
        assert!(warning.chars().count() <= MAX_WARNING_CHARS);
    }
}
