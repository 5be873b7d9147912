//! Finds the fields of a direct context that unmistakably hold secrets.

use std::fmt::Write;

use memchr::memchr;

use crate::{
    authorization,
    characters::Characters,
    commands,
    free_text::mask,
    json::{self, Field, Json},
    names::{Place, ends_with_any, is_any, is_secret},
    pairs,
    text::{Kind, first_kind},
    values::{is_resource_name, is_unmistakable},
};

/// An error must stay short, and the sender chooses the names.
const MAX_FIELDS: usize = 5;
const MAX_PATH_CHARS: usize = 100;

/// Both paths are shortened to 100 characters. A secret in a field's name is masked, but control
/// characters are not escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretField {
    /// Such as `database.url` or `env[2].value`.
    pub path: String,
    /// The path that would exempt it, such as `env.value`.
    pub exemption: String,
    pub kind: Kind,
}

/// A step from a JSON value to one within it.
enum Step<'a> {
    Field(&'a str),
    Item(usize),
}

/// The first five fields of a JSON object that hold a secret. `json` must be valid, and its depth
/// must have been limited.
///
/// The name of a top-level field that `is_declared` is no evidence, but its content is searched.
/// Nothing is searched within the `exempt` paths, which are field names joined by dots.
pub fn in_context(
    json: &str,
    is_declared: impl Fn(&str) -> bool,
    exempt: &[String],
) -> Vec<SecretField> {
    let root = Json::parse(json);
    let mut search =
        Search { is_declared: &is_declared, exempt, path: Vec::new(), found: Vec::new() };
    search.visit(&root, "");
    search.found
}

struct Search<'a> {
    is_declared: &'a dyn Fn(&str) -> bool,
    exempt: &'a [String],
    path: Vec<Step<'a>>,
    found: Vec<SecretField>,
}

impl<'a> Search<'a> {
    /// `name` is that of the nearest field.
    fn visit(&mut self, value: &'a Json<'a>, name: &'a str) {
        match value {
            Json::Object(fields) => self.visit_fields(fields, name),
            Json::List(items) => {
                let arguments = commands::unmistakable_arguments(name, &json::words(items));
                for (index, item) in items.iter().enumerate() {
                    self.path.push(Step::Item(index));
                    if let Some(text) = item.as_str() {
                        let argument =
                            arguments.binary_search(&index).is_ok().then_some(Kind::Named);
                        self.report(kind_of(name, text).or(argument));
                    } else {
                        self.visit(item, name);
                    }
                    self.path.pop();
                }
            }
            Json::String(..) | Json::Other => {}
        }
    }

    fn visit_fields(&mut self, fields: &'a [Field<'a>], name: &'a str) {
        let strings = fields.iter().filter_map(|(name, value)| Some((&**name, value.as_str()?)));
        let labels = pairs::labels(if self.is_at_declared_field() { "" } else { name }, strings);
        let mut selects_secret = None;
        for (name, value) in fields {
            self.path.push(Step::Field(name));
            if self.exempt.iter().any(|path| self.is_at(path)) {
                self.path.pop();
                continue;
            }

            self.report(first_kind(name, Characters::of(name)));
            if let Some(text) = value.as_str() {
                let is_named = is_secret(Place::Body, name)
                    && is_unmistakable(name, text)
                    && !self.is_at_declared_field()
                    && !(ends_with_any(name, &["secretkey"])
                        && is_resource_name(text)
                        && *selects_secret.get_or_insert_with(|| names_a_secret(fields)));
                let is_paired = pairs::is_value_name(name)
                    && labels.iter().any(|label| is_paired_secret(label, text));
                self.report(kind_of(name, text).or((is_named || is_paired).then_some(Kind::Named)));
            } else {
                self.visit(value, name);
            }
            self.path.pop();
        }
    }

    fn is_at_declared_field(&self) -> bool {
        matches!(self.path[..], [Step::Field(name)] if (self.is_declared)(name))
    }

    fn is_at(&self, dotted: &str) -> bool {
        self.names().flat_map(|name| name.split('.')).eq(dotted.split('.'))
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.path
            .iter()
            .filter_map(|step| if let Step::Field(name) = step { Some(*name) } else { None })
    }

    fn report(&mut self, kind: Option<Kind>) {
        let Some(kind) = kind.filter(|_| self.found.len() < MAX_FIELDS) else { return };

        let mut path = String::new();
        for step in &self.path {
            let _ = match step {
                Step::Field(name) if path.is_empty() => write!(path, "{}", mask(name)),
                Step::Field(name) => write!(path, ".{}", mask(name)),
                Step::Item(index) => write!(path, "[{index}]"),
            };
        }
        let names: Vec<String> = self.names().map(mask).collect();
        let exemption = names.join(".").chars().take(MAX_PATH_CHARS).collect();
        let path = path.chars().take(MAX_PATH_CHARS).collect();
        self.found.push(SecretField { path, exemption, kind });
    }
}

/// The kind of a secret within the value of a field. Its `name` only says how to read the value.
fn kind_of(name: &str, value: &str) -> Option<Kind> {
    let is_script = memchr(b' ', value.as_bytes()).is_some() && commands::is_command_name(name);
    first_kind(value, Characters::of(value))
        .or_else(|| has_credentials(name, value).then_some(Kind::Credentials))
        .or_else(|| (is_script && !commands::in_script(value).is_empty()).then_some(Kind::Named))
}

fn has_credentials(name: &str, value: &str) -> bool {
    !authorization::in_field(name, value).is_empty()
}

fn is_paired_secret(label: &str, value: &str) -> bool {
    pairs::is_secret_label(label, value) && is_unmistakable(label, value)
        || has_credentials(label, value)
}

/// Whether an object names a Kubernetes Secret, so that its `secretKey` selects an entry.
fn names_a_secret(fields: &[Field<'_>]) -> bool {
    fields.iter().any(|(name, _)| {
        ends_with_any(name, &["secretname", "existingsecret"]) || is_any(name, &["remoteRef"])
    })
}
