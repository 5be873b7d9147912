//! `{request}` in a title. An HTTP request reads as `DELETE /path?field=value&…`. gRPC calls,
//! GraphQL fields and tools read as `name(path.to.field: value, …)`.

use std::collections::BTreeSet;

use approval_api::json::{self, Children, Tree};
use approval_core::approval::Operation;
use approval_routes::{
    HttpRequest, REQUEST_FIELD, field_names, is_secret_name, without_hidden_values,
};
use serde::Deserialize;
use serde_json::{Value, value::to_raw_value};

use super::{Detail, MAX_VALUE_CHARS, abbreviate};
use crate::context_fields;

/// Maximum length of the path of `{request}`. It names the target, so few paths may be shortened.
const MAX_PATH_CHARS: usize = 180;

const MAX_ARGUMENTS: usize = 3;

/// How the fields end that say what an operation acts on.
const TARGET_ENDINGS: [&str; 7] = ["id", "ids", "key", "name", "names", "namespace", "path"];

const OMITTED: &str = "…";

/// The path of an argument, and its value.
type Field = (String, String);

/// The request of an operation that a route or a tool has made. What it lacks is empty.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct RequestLine {
    pub backend: String,
    pub method: String,
    pub path: String,
    query: String,
    /// The type and the top-level field of a GraphQL operation.
    field: String,
    tool: String,
    #[serde(rename = "content-type")]
    content_type: String,
    arguments: String,
    arguments_sha256: String,
    body: String,
}

impl RequestLine {
    /// `None` if the operation did not come through a route or a tool.
    pub fn of(operation: &Operation) -> Option<Self> {
        Self::deserialize(context_fields(operation).get(REQUEST_FIELD)?).ok()
    }

    /// Each part is shortened separately, so that padding in one hides nothing of another.
    /// `named` are the fields of the context that the title shows nowhere else.
    pub(super) fn render<'a>(
        &self,
        named: impl Iterator<Item = (&'a String, &'a Value)>,
        name: fn(&str) -> String,
        detail: Detail,
    ) -> String {
        let Some(subject) = self.subject(name) else { return OMITTED.to_owned() };

        let named = if detail == Detail::All {
            Arguments::from_context(named)
        } else {
            Arguments::default()
        };
        let Arguments { fields, has_more } = self.arguments(&named);

        let is_query = self.field.is_empty() && self.tool.is_empty() && !self.is_grpc();
        let escape = if is_query { escape_separators } else { str::to_owned };
        let separator = if is_query { "=" } else { ": " };
        let pair = |path: &str, value: &str| format!("{}{separator}{value}", name(&escape(path)));
        let mut shown: Vec<String> = match detail {
            Detail::All => {
                let arguments = fields.iter().take(MAX_ARGUMENTS).map(|(path, value)| {
                    let value = if without_hidden_values(value) != *value {
                        OMITTED.to_owned()
                    } else if value.is_empty() {
                        "\"\"".to_owned()
                    } else {
                        abbreviate(&escape(value), MAX_VALUE_CHARS, name)
                    };
                    pair(path, &value)
                });
                arguments.collect()
            }
            Detail::Message | Detail::Workspace => {
                let target = format!("?{}", self.query);
                let names = field_names(&HttpRequest { target: &target, ..HttpRequest::default() });
                names.query.iter().take(MAX_ARGUMENTS).map(|field| pair(field, OMITTED)).collect()
            }
        };
        if has_more || shown.len() < fields.len() {
            shown.push(OMITTED.to_owned());
        }

        if shown.is_empty() {
            subject
        } else if is_query {
            format!("{subject}?{}", shown.join("&"))
        } else {
            format!("{subject}({})", shown.join(", "))
        }
    }

    /// The GraphQL field, the tool, or the method and path.
    fn subject(&self, name: fn(&str) -> String) -> Option<String> {
        if let Some((kind, field)) = self.field.split_once(' ') {
            let kind = abbreviate(kind, MAX_VALUE_CHARS, name);
            Some(format!("{kind} {}", abbreviate(field, MAX_VALUE_CHARS, name)))
        } else if !self.tool.is_empty() {
            Some(abbreviate(&self.tool, MAX_VALUE_CHARS, name))
        } else if !self.path.is_empty() {
            let method = abbreviate(&self.method, MAX_VALUE_CHARS, name);
            Some(format!("{method} {}", abbreviate(&self.path, MAX_PATH_CHARS, name)))
        } else {
            None
        }
    }

    fn is_grpc(&self) -> bool {
        self.content_type.starts_with("application/grpc")
    }

    /// Arguments that the policy names come first, followed by those that look like a target.
    fn arguments(&self, named: &Arguments) -> Arguments {
        let is_grpc = self.is_grpc();
        let mut arguments = Arguments::default();
        match json::written(if is_grpc { &self.body } else { &self.arguments }.as_bytes()) {
            Ok(value) if value.get() == "{}" => {}
            Ok(value) => arguments.add_json(String::new(), &Tree::new(value)),
            Err(_) => arguments.has_more = is_grpc || !self.arguments_sha256.is_empty(),
        }
        for (name, value) in form_urlencoded::parse(self.query.as_bytes()).into_owned() {
            arguments.add(name, value);
        }

        let named_fields: BTreeSet<&Field> = named.fields.iter().collect();
        let named_values: BTreeSet<&String> = named.fields.iter().map(|(_, value)| value).collect();
        // The gate moves named values out of a call's arguments. A query and a gRPC message keep
        // them, perhaps under another name.
        if !self.tool.is_empty() || !self.field.is_empty() {
            arguments.fields.retain(|field| !named_fields.contains(field));
            arguments.fields.extend(named.fields.iter().cloned());
            arguments.has_more |= named.has_more;
        }

        arguments.fields.sort_by_cached_key(|field| {
            let (path, value) = field;
            let path = path.to_ascii_lowercase();
            let is_target = TARGET_ENDINGS.iter().any(|ending| path.ends_with(ending));
            (!named_fields.contains(field), !named_values.contains(value), !is_target)
        });
        arguments
    }
}

/// Encodes the separators in a query's decoded name or value, so that it cannot imitate another
/// field, as `a&dry_run=1` would.
fn escape_separators(text: &str) -> String {
    text.replace('%', "%25").replace('&', "%26").replace('=', "%3D").replace('#', "%23")
}

#[derive(Default)]
struct Arguments {
    /// Each scalar with its whole path.
    fields: Vec<Field>,
    has_more: bool,
}

impl Arguments {
    fn from_context<'a>(fields: impl Iterator<Item = (&'a String, &'a Value)>) -> Self {
        let mut arguments = Self::default();
        for (name, value) in fields {
            match to_raw_value(value) {
                Ok(value) => arguments.add_json(name.clone(), &Tree::new(&value)),
                Err(_) => arguments.has_more = true,
            }
        }
        // The gate does not hide a value that the policy reads.
        for (_, value) in arguments.fields.iter_mut().filter(|(path, _)| is_secret_name(path)) {
            OMITTED.clone_into(value);
        }
        arguments
    }

    /// A long path is omitted, never shortened: its middle could be a `NOT`.
    fn add(&mut self, path: String, value: String) {
        if path.len() <= MAX_VALUE_CHARS {
            self.fields.push((path, value));
        } else {
            self.has_more = true;
        }
    }

    fn add_json(&mut self, path: String, value: &Tree<'_>) {
        match &value.children {
            _ if path.len() > MAX_VALUE_CHARS => self.has_more = true,
            Children::Fields(fields) if !fields.is_empty() => {
                let dot = if path.is_empty() { "" } else { "." };
                for (name, field) in fields {
                    self.add_json(format!("{path}{dot}{name}"), field);
                }
            }
            Children::Items(items) if !items.is_empty() => {
                for item in items {
                    self.add_json(path.clone(), item);
                }
            }
            Children::Fields(_) | Children::Items(_) | Children::None => {
                self.add(path, value.string().unwrap_or(value.text.into()).into_owned());
            }
        }
    }
}
