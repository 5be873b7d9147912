//! An operation's parameters as rows, and their difference to those of an earlier request.
//!
//! Two different contexts never look the same: texts that could pass for another value are in
//! quotes, and so are names that could pass for a path.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{
    digest::Context,
    escape::{Sentence, exact},
    json,
};

/// A longer list is a block, with a line for each item.
const MAX_INLINE_LIST_BYTES: usize = 80;

/// A list with more objects is a block, too.
const MAX_EXPANDED_ITEMS: usize = 8;

/// Longer values come after all others.
const MAX_SHORT_VALUE_BYTES: usize = 200;

/// Where a proxy's request has JSON: the arguments of a tool call, and a body.
const JSON_PATHS: [&str; 2] = ["request.arguments", "request.body"];

/// One value of a context.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Its path, such as `spec.ports[0]`.
    pub name: String,
    /// The value. Empty if only the earlier request has it.
    pub value: String,
    /// How it differs from the earlier request.
    pub change: Change,
}

impl Row {
    /// The class in the stylesheet of the inbox page: texts with several lines need the whole
    /// width.
    pub fn class(&self) -> &'static str {
        let before = match &self.change {
            Change::From(before) | Change::Removed(before) => before,
            Change::Same | Change::Added => "",
        };
        if [&*self.value, before].iter().any(|text| text.contains('\n')) { "lines" } else { "" }
    }

    /// Whether it could push others off the screen.
    fn is_long(&self) -> bool {
        !self.class().is_empty() || self.value.len() > MAX_SHORT_VALUE_BYTES
    }
}

/// The difference of a value to an earlier request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// None, or there is no earlier request.
    Same,
    /// The earlier request had no such value.
    Added,
    /// The earlier value.
    From(String),
    /// Only the earlier request has this value.
    Removed(String),
}

/// The rows of a context. Those that the policy requires come first, by the names of members or by
/// paths. Then come short values, and then long ones.
pub fn rows(context: &Context, earlier: Option<&Context>, required: &[String]) -> Vec<Row> {
    let mut before: BTreeMap<String, String> =
        earlier.map(leaves).unwrap_or_default().into_iter().collect();
    let rows = leaves(context).into_iter().map(|(name, value)| {
        let change = match before.remove(&name) {
            _ if earlier.is_none() => Change::Same,
            Some(same) if same == value => Change::Same,
            Some(other) => Change::From(other),
            None => Change::Added,
        };
        Row { name, value, change }
    });
    let mut rows: Vec<Row> = rows.collect();
    rows.extend(before.into_iter().map(|(name, value)| Row {
        name,
        value: String::new(),
        change: Change::Removed(value),
    }));
    let required: Vec<[String; 2]> =
        required.iter().map(|path| [path_segment(path), path.to_owned()]).collect();
    rows.sort_by_key(|row| {
        let is_in = |path: &String| {
            let rest = row.name.strip_prefix(path.as_str());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
        };
        let rank = required.iter().position(|paths| paths.iter().any(is_in));
        (rank.unwrap_or(required.len()), rank.is_none() && row.is_long())
    });
    rows
}

/// The values with their paths. Items stay in the order of their list.
fn leaves(context: &Context) -> Vec<(String, String)> {
    let mut found = Vec::new();
    // The context was parsed before it was stored.
    if let Ok(Value::Object(members)) = serde_json::from_str(context.as_str()) {
        for (name, value) in members {
            flatten(path_segment(&name), value, &mut found);
        }
    }
    found
}

fn flatten(path: String, value: Value, found: &mut Vec<(String, String)>) {
    match value {
        Value::Object(members) if !members.is_empty() => {
            for (name, value) in members {
                flatten(format!("{path}.{}", path_segment(&name)), value, found);
            }
        }
        Value::Array(items) => {
            let line = format!("[{}]", items.iter().map(as_json).collect::<Vec<_>>().join(", "));
            let is_nested = items.iter().any(|item| item.is_object() || item.is_array());
            if !is_nested && line.len() <= MAX_INLINE_LIST_BYTES {
                return found.push((path, line));
            }
            if is_nested && items.len() <= MAX_EXPANDED_ITEMS {
                for (index, item) in items.into_iter().enumerate() {
                    flatten(format!("{path}[{index}]"), item, found);
                }
                return;
            }
            // In a value itself, the bracket is escaped.
            let lines = items.iter().enumerate().map(|(index, item)| match item {
                Value::String(text) => format!("⟨{}⟩ {}", index + 1, plain(text)),
                item => format!("⟨{}⟩ {}", index + 1, as_json(item)),
            });
            found.push((path, lines.collect::<Vec<_>>().join("\n")));
        }
        Value::String(text) if JSON_PATHS.contains(&&*path) => {
            let written = json::written(text.as_bytes()).ok();
            // In another form, it was not JSON for us.
            let written = written.filter(|written| json::compact(written) == text);
            match written.and_then(json::members) {
                Some(members) => {
                    for (name, value) in members {
                        let value = match json::text(value) {
                            Some(text) => plain(&text),
                            None => Sentence(value.get()).to_string(),
                        };
                        found.push((format!("{path}.{}", path_segment(&name)), value));
                    }
                }
                None => found.push((path, plain(&text))),
            }
        }
        Value::String(text) => found.push((path, plain(&text))),
        value => found.push((path, value.to_string())),
    }
}

/// A name within a path.
fn path_segment(name: &str) -> String {
    let is_simple = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    if !name.is_empty() && name.chars().all(is_simple) {
        return name.to_owned();
    }
    as_json(&Value::from(name))
}

/// A text without quotes, unless it looks like another value. No other value has several lines.
fn plain(text: &str) -> String {
    if text.contains('\n') {
        return exact(text);
    }
    let is_plain = !text.is_empty()
        && !text.starts_with(['"', '[', '{'])
        && serde_json::from_str::<Value>(text).is_err();
    if is_plain {
        return exact(text);
    }
    as_json(&Value::from(text))
}

/// A value as JSON, which escapes backslashes and control characters itself.
fn as_json(value: &Value) -> String {
    Sentence(&value.to_string()).to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn context(value: &Value) -> Context {
        Context::from_canonical(&value.to_string())
    }

    fn shown(value: &Value) -> Vec<(String, String)> {
        rows(&context(value), None, &[]).into_iter().map(|row| (row.name, row.value)).collect()
    }

    #[test]
    fn each_value_has_a_row() {
        let all = shown(
            &json!({"name": "w1", "size": 3, "force": true, "spec": {"ports": [80, 443], "rules": [{"to": "a"}, {}]}}),
        );
        let expected = [
            ("force", "true"),
            ("name", "w1"),
            ("size", "3"),
            ("spec.ports", "[80, 443]"),
            ("spec.rules[0].to", "a"),
            ("spec.rules[1]", "{}"),
        ];
        assert_eq!(all, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }

    #[test]
    fn texts_keep_their_lines_and_lists_their_order() {
        let steps: Vec<String> = (1..=12).map(|step| format!("step {step}")).collect();
        let arguments = r#"{"id":725653563933458433,"sql":"DROP\nTABLE a"}"#;
        let rows = shown(&json!({"request": {"arguments": arguments}, "steps": steps}));
        let row = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        assert_eq!(rows[0], row("request.arguments.id", "725653563933458433"));
        assert_eq!(rows[1], row("request.arguments.sql", "DROP\nTABLE a"));
        let (name, list) = &rows[2];
        assert_eq!((name.as_str(), list.lines().count()), ("steps", 12));
        assert!(list.starts_with("⟨1⟩ step 1\n⟨2⟩ step 2\n"), "{list}");
        let rows = shown(&json!({"request": {"body": r#"{"amount":5}"#}}));
        assert_eq!(rows, [row("request.body.amount", "5")]);
    }

    #[test]
    fn different_contexts_never_look_the_same() {
        for (one, other) in [
            (json!({"a": true}), json!({"a": "true"})),
            (json!({"a": 1}), json!({"a": "1"})),
            (json!({"a": null}), json!({"a": "null"})),
            (json!({"a": ""}), json!({"a": "\"\""})),
            (json!({"a": [1, 2]}), json!({"a": "[1, 2]"})),
            (json!({"a": ["1, 2"]}), json!({"a": ["1", "2"]})),
            (json!({"a": {}}), json!({"a": "{}"})),
            (json!({"a.b": 1}), json!({"a": {"b": 1}})),
            (json!({"a[0]": {}}), json!({"a": [{}]})),
            (json!({"a": "b"}), json!({"a": "b\u{200b}"})),
            (json!({"a": "b"}), json!({"a": "b "})),
            (json!({"a": "b\nc"}), json!({"a": "b\\nc"})),
            (json!({"a": "b\n\tc"}), json!({"a": "b\n    c"})),
            (json!({"a": "{\n}"}), json!({"a": {}})),
            (json!({"request": {"body": "{\"a\":1}"}}), json!({"request": {"body": "{\"a\": 1}"}})),
            (json!({"a": ["b".repeat(99)]}), json!({"a": format!("⟨1⟩ {}", "b".repeat(99))})),
            (
                json!({"a": ["b".repeat(99), "c"]}),
                json!({"a": [format!("{}\n⟨2⟩ c", "b".repeat(99))]}),
            ),
        ] {
            assert_ne!(shown(&one), shown(&other), "{one} {other}");
        }
    }

    #[test]
    fn required_rows_come_first_and_long_rows_last() {
        let changes: Vec<Value> = (0..9).map(|id| json!({ "create": id })).collect();
        let all =
            json!({"a": "x".repeat(201), "plan": {"changes": changes, "summary": "1\n2"}, "z": 1});
        let names = |required: &[&str]| {
            let required: Vec<String> = required.iter().map(ToString::to_string).collect();
            let rows = rows(&context(&all), None, &required);
            rows.into_iter().map(|row| row.name).collect::<Vec<_>>()
        };
        assert_eq!(names(&[]), ["z", "a", "plan.changes", "plan.summary"]);
        assert_eq!(names(&["plan.summary"]), ["plan.summary", "z", "a", "plan.changes"]);
    }

    #[test]
    fn differences_to_an_earlier_request_are_marked() {
        let now = context(&json!({"force": true, "name": "w1", "region": "eu"}));
        let before = context(&json!({"force": false, "name": "w1", "dry_run": true}));
        let rows = rows(&now, Some(&before), &["name".to_owned()]);
        let row = |name: &str, value: &str, change| Row {
            name: name.to_owned(),
            value: value.to_owned(),
            change,
        };
        assert_eq!(
            rows,
            [
                row("name", "w1", Change::Same),
                row("force", "true", Change::From("false".to_owned())),
                row("region", "eu", Change::Added),
                row("dry_run", "", Change::Removed("true".to_owned())),
            ]
        );
    }
}
