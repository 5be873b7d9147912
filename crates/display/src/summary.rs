//! The view of a context for rows, groups and messages, which handle hundreds of requests at once.
//!
//! Objects are flattened to paths, and every other value stays as its canonical JSON. Equal texts
//! mean equal values, so comparisons are exact. Only a short value is ever formatted.

use std::collections::BTreeMap;

use approval_api::{
    digest::Context,
    escape::exact,
    json::{self, Children, Lists},
    proto::ActionPolicy,
};
use serde_json::value::RawValue;

use crate::context::{self, MAX_INLINE_LIST_BYTES, MAX_PATH_BYTES, field_name};

/// The maximum number of separate fields. The others are compared as one.
pub const MAX_FIELDS: usize = 100;

/// The name of the field that holds those others. A parameter with this name would be in quotes.
pub const OTHER_FIELDS: &str = "(other fields)";

/// A value with more JSON than this is long.
pub(crate) const MAX_SHORT_VALUE_BYTES: usize = 1_000;

/// Precedes each line of a multi-line string, which could otherwise pass for a field.
pub(crate) const VERBATIM_MARK: &str = "| ";

/// Values by their paths, such as `spec.ports`. The paths are escaped.
pub type Fields = BTreeMap<String, Value>;

/// The parameters of one operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    fields: Fields,
    bytes: usize,
}

/// One parameter.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Value {
    json: String,
    /// The formatted amount, if the policy declares the field as money.
    money: Option<String>,
}

impl Summary {
    /// Reads the context once. Of the rule, it applies only `money`.
    pub fn new(context: &Context, rule: &ActionPolicy) -> Self {
        context::with_fields(context, Lists::Skip, |fields| {
            let mut summary = Self::default();
            summary.add_object("", &fields);
            for (name, amount) in context::amounts(&fields, rule) {
                if let Some(value) = summary.fields.get_mut(&field_name(&name)) {
                    value.money = Some(amount);
                }
            }
            summary.bytes =
                summary.fields.iter().map(|(path, value)| path.len() + value.json.len()).sum();
            summary
        })
    }

    /// `prefix` is empty, or the object's path and a dot.
    fn add_object(&mut self, prefix: &str, object: &json::Fields<'_>) {
        let mut omitted = Vec::new();
        for (name, value) in object {
            if self.fields.len() >= MAX_FIELDS {
                omitted.push(format!("{}:{}", field_name(name), value.text));
                continue;
            }
            let path = format!("{prefix}{}", field_name(name));
            match &value.children {
                Children::Fields(inner) if !inner.is_empty() && path.len() <= MAX_PATH_BYTES => {
                    self.add_object(&format!("{path}."), inner);
                }
                Children::Fields(_) | Children::Items(_) | Children::None => {
                    self.fields.insert(path, Value { json: value.text.to_owned(), money: None });
                }
            }
        }
        if !omitted.is_empty() {
            let others = self.fields.entry(OTHER_FIELDS.to_owned()).or_default();
            others.json += &format!("{prefix}{{{}}}", omitted.join(","));
        }
    }

    /// The parameters: at most [`MAX_FIELDS`], and [`OTHER_FIELDS`] if there are more.
    pub fn fields(&self) -> &Fields {
        &self.fields
    }

    /// Whether the context has more than [`MAX_FIELDS`], so that an outlier can go unnoticed.
    pub fn has_other_fields(&self) -> bool {
        self.fields.contains_key(OTHER_FIELDS)
    }

    /// The size of its paths and values.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Value {
    pub(crate) fn of_string(text: &str) -> Self {
        Self { json: serde_json::Value::from(text).to_string(), money: None }
    }

    /// The value's JSON, not escaped.
    pub(crate) fn json(&self) -> &str {
        &self.json
    }

    /// The escaped value, with an amount formatted as money. `None` if the value is long. The text
    /// ends with a newline if a request's page needs several lines for the value.
    pub fn text(&self) -> Option<String> {
        let sent = self.text_as_sent()?;
        Some(self.money.clone().unwrap_or(sent))
    }

    /// The [`text`](Self::text) without the formatting of money.
    pub(crate) fn text_as_sent(&self) -> Option<String> {
        if self.json.len() > MAX_SHORT_VALUE_BYTES {
            return None;
        }
        if let Ok(string) = serde_json::from_str::<String>(&self.json) {
            return Some(if string.contains('\n') {
                exact(&string).split('\n').map(|line| format!("{VERBATIM_MARK}{line}\n")).collect()
            } else {
                context::single_line_string(&string)
            });
        }
        if is_scalar(&self.json) {
            return Some(exact(&self.json));
        }
        Some(self.inline_list().unwrap_or_else(|| exact(&self.json) + "\n"))
    }

    /// Whether this is a list or an object, and not empty.
    pub(crate) fn is_collection(&self) -> bool {
        !self.json.starts_with('"') && !is_scalar(&self.json)
    }

    /// The JSON of each item, if this is a short list of scalars.
    pub(crate) fn scalar_items(&self) -> Option<Vec<&str>> {
        if self.json.len() > MAX_SHORT_VALUE_BYTES {
            return None;
        }
        let items: Vec<&RawValue> = serde_json::from_str(&self.json).ok()?;
        let items: Vec<&str> = items.into_iter().map(RawValue::get).collect();
        if items.iter().all(|item| is_scalar(item)) { Some(items) } else { None }
    }

    fn inline_list(&self) -> Option<String> {
        let text = exact(&format!("[{}]", self.scalar_items()?.join(", ")));
        if text.len() <= MAX_INLINE_LIST_BYTES { Some(text) } else { None }
    }
}

/// Whether a value has neither parts nor line breaks.
fn is_scalar(json: &str) -> bool {
    if json.ends_with('"') {
        return serde_json::from_str::<String>(json).is_ok_and(|string| !string.contains('\n'));
    }
    matches!(json, "[]" | "{}") || !json.ends_with([']', '}'])
}

#[cfg(test)]
mod tests {
    use approval_api::proto::MoneyField;
    use serde_json::json;

    use super::*;

    fn summary(context: &serde_json::Value) -> Summary {
        let euros = MoneyField { currency: "unit".into(), decimals: [("EUR".into(), 2)].into() };
        let rule = ActionPolicy { money: [("amount".into(), euros)].into(), ..Default::default() };
        Summary::new(&Context::from_canonical(&context.to_string()), &rule)
    }

    #[test]
    fn short_values_are_escaped_and_long_ones_have_no_text() {
        for (context, path, text) in [
            (json!({"a": {"b.c": "1"}}), "a.\"b.c\"", Some("\"1\"")),
            (json!({"a": [80, "4\u{202e}3"]}), "a", Some(r#"[80, "4\u{202e}3"]"#)),
            (json!({"a": [{"b": "\u{202e}"}]}), "a", Some("[{\"b\":\"\\u{202e}\"}]\n")),
            (json!({"a": "b\n\u{1b}"}), "a", Some("| b\n| \\u{1b}\n")),
            (json!({"a": vec![1; 500]}), "a", None),
            (json!({"amount": 1499, "unit": "eur"}), "amount", Some("14.99 EUR (sent as 1499)")),
            (json!({"request": {"body": "{\"id\":1.10}"}}), "request.body.id", Some("1.10")),
        ] {
            assert_eq!(summary(&context).fields[path].text().as_deref(), text, "{context}");
        }
    }

    #[test]
    fn fields_beyond_the_limit_are_compared_as_one() {
        let padding: serde_json::Value = (0..MAX_FIELDS).map(|n| (format!("f{n}"), 0)).collect();
        assert!(!summary(&padding).has_other_fields());

        let outside = summary(&json!({"a": {"b": padding}, "force": true}));
        assert!(outside.has_other_fields() && outside.fields.len() == MAX_FIELDS + 1);
        assert_ne!(outside, summary(&json!({"a": {"b": padding}, "force": false})));
        assert_ne!(outside, summary(&json!({"a": {"b": padding, "force": true}})));
    }
}
