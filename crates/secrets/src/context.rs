//! Finds the fields of a context that hold secrets.
//!
//! Every gated call gets here, so this reads the JSON text once and builds no tree.

use std::{borrow::Cow, fmt::Write};

use memchr::memchr2;

use crate::{
    assignments::is_secret_argument,
    text::{Kind, first_kind, mask},
    values::is_named_secret,
};

/// An error must stay short, and the sender chooses the names.
const MAX_FIELDS: usize = 5;
const MAX_PATH_CHARS: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretField {
    /// Such as `database.url` or `argv[2]`, shortened to 100 characters. A secret in a field's name
    /// is masked, but control characters are not escaped.
    pub path: String,
    pub kind: Kind,
}

/// A step from a JSON value to one within it.
enum Step<'a> {
    Field(Cow<'a, str>),
    Item(usize),
}

/// The first five fields of a JSON object that unmistakably hold a secret. `json` must be valid,
/// without white space between its tokens. `is_exempt` gets the names of top-level fields.
pub fn in_context(json: &str, is_exempt: impl Fn(&str) -> bool) -> Vec<SecretField> {
    let mut found = Vec::new();
    let mut path = Vec::new();
    let mut previous_string = Cow::Borrowed("");
    let mut position = 0;
    while let Some(byte) = json.as_bytes().get(position) {
        position += 1;
        match byte {
            b',' => {
                if let Some(Step::Item(index)) = path.last_mut() {
                    *index += 1;
                }
            }
            b'{' => path.push(Step::Field("".into())),
            b'[' => path.push(Step::Item(0)),
            b'}' | b']' => drop(path.pop()),
            b'"' => {
                let string = read_string(json, &mut position);
                let kind = match path.last_mut() {
                    Some(Step::Field(name)) if json[position..].starts_with(':') => {
                        name.clone_from(&string);
                        first_kind(&string)
                    }
                    _ => kind_of_value(&path, &previous_string, &string),
                };
                previous_string = string;

                if let Some(kind) = kind
                    && !matches!(path.first(), Some(Step::Field(name)) if is_exempt(name))
                {
                    found.push(SecretField { path: describe(&path), kind });
                    if found.len() == MAX_FIELDS {
                        break;
                    }
                }
            }
            _ => {}
        }
    }
    found
}

fn kind_of_value(path: &[Step<'_>], previous_string: &str, value: &str) -> Option<Kind> {
    let is_named = match path {
        [.., Step::Field(name)] => is_named_secret(name, value),
        [.., Step::Item(1..)] => is_secret_argument(previous_string, value),
        _ => false,
    };
    first_kind(value).or(is_named.then_some(Kind::Named))
}

/// Decodes the string whose opening quote is before `position`, and moves past its closing quote.
fn read_string<'a>(json: &'a str, position: &mut usize) -> Cow<'a, str> {
    let bytes = json.as_bytes();
    let start = *position;
    let mut end = start;
    let mut has_escapes = false;
    while let Some(offset) = bytes.get(end..).and_then(|rest| memchr2(b'"', b'\\', rest)) {
        end += offset;
        if bytes[end] == b'"' {
            *position = end + 1;
            return if has_escapes {
                serde_json::from_str::<String>(&json[start - 1..=end]).unwrap_or_default().into()
            } else {
                json[start..end].into()
            };
        }
        has_escapes = true;
        end += 2;
    }
    *position = json.len();
    "".into()
}

fn describe(path: &[Step<'_>]) -> String {
    let mut text = String::new();
    for step in path {
        let _ = match step {
            Step::Field(name) if text.is_empty() => write!(text, "{}", mask(name)),
            Step::Field(name) => write!(text, ".{}", mask(name)),
            Step::Item(index) => write!(text, "[{index}]"),
        };
    }
    text.chars().take(MAX_PATH_CHARS).collect()
}
