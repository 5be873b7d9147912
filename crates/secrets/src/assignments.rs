//! Recognises a secret within a text by the name before it, as in `DB_PASSWORD=hunter2`.
//!
//! The text can be source code or prose, where `password=password` and `password: required` hold no
//! secret. So a value must have letters and digits, unless it follows an environment variable, an
//! option or a URL's parameter.

use std::ops::Range;

use memchr::memchr2_iter;

use crate::{
    names::{Place, is_secret},
    values::{has_letters_and_digits, is_named_secret},
};

/// Ways to read a variable without writing `$NAME`.
const INDIRECT_READS: [&str; 11] = [
    "${!",
    "\\$$",
    "${$",
    "'$'",
    "printenv",
    "declare -n",
    "local -n",
    "os.environ",
    "getenv",
    "process.env",
    "ENV[",
];

/// A shorter value with letters and digits is more likely a type, such as `u8`.
const MIN_VALUE_BYTES: usize = 6;

pub(crate) struct Assignment {
    pub(crate) name: Range<usize>,
    /// Without its quotes.
    pub(crate) value: Range<usize>,
}

/// Whether a script may read variables whose names it does not expand.
pub fn reads_variables_indirectly(script: &str) -> bool {
    INDIRECT_READS.iter().any(|way| script.contains(way))
}

/// The assignments of secrets, in ascending order.
pub(crate) fn find(text: &str) -> Vec<Assignment> {
    let mut found = Vec::new();
    let mut read_until = 0;
    for separator in memchr2_iter(b'=', b':', text.as_bytes()) {
        if separator < read_until {
            continue;
        }
        let Some(name) = name_before(text, separator) else { continue };
        let Some(value) = value_after(text, separator) else { continue };

        read_until = value.end;
        let assignment = Assignment { name, value };
        if assignment.is_secret(text) {
            found.push(assignment);
        }
    }
    found
}

/// Whether `value` is a secret if it follows `option` in a list of arguments.
pub(crate) fn is_secret_argument(option: &str, value: &str) -> bool {
    option.starts_with("--")
        && !option.contains('=')
        && is_named_secret(option, value)
        && has_letters_and_digits(value)
        && !value.starts_with('-')
}

/// The secret's name that ends before a separator.
fn name_before(text: &str, separator: usize) -> Option<Range<usize>> {
    let before = text[..separator].trim_end_matches(' ').trim_end_matches(['"', '\'']);
    let outside = before.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || "_-.".contains(c));
    let starts_word = outside.chars().next_back().is_none_or(|previous| {
        previous.is_whitespace() || "\"'`?&;,({=".contains(previous) && !outside.ends_with("${")
    });
    let name = outside.len()..before.len();
    (starts_word && is_secret(Place::Body, &text[name.clone()])).then_some(name)
}

fn value_after(text: &str, separator: usize) -> Option<Range<usize>> {
    let is_colon = text[separator..].starts_with(':');
    let after = &text[separator + 1..];
    // In `PASSWORD= make`, the value is empty.
    let allows_spaces = is_colon || text[..separator].ends_with(' ');
    let rest = if allows_spaces { after.trim_start_matches(' ') } else { after };
    let start = text.len() - rest.len();

    if let Some(quote) = rest.chars().next().filter(|c| matches!(c, '"' | '\'')) {
        return Some(start + 1..start + 1 + rest[1..].find(quote)?);
    }
    // A comparison, or a name with colons, such as an ARN.
    if rest.starts_with(['=', '>', '~']) || is_colon && rest.len() == after.len() {
        return None;
    }
    let length = rest.find(|c: char| c.is_whitespace() || "\"'`&;,|)}\\".contains(c));
    Some(start..start + length.unwrap_or(rest.len()))
}

impl Assignment {
    fn is_secret(&self, text: &str) -> bool {
        let name = &text[self.name.clone()];
        let value = &text[self.value.clone()];
        let separator = &text[self.name.end..self.value.start];
        let is_quoted = separator.ends_with(['"', '\'']);

        let is_setting = separator.trim_end_matches(['"', '\'']) == "="
            && (name.starts_with('-')
                || !name.contains(|c: char| c.is_ascii_lowercase())
                || text[..self.name.start].ends_with(['?', '&', ';']));
        let is_literal = value.len() >= MIN_VALUE_BYTES
            && has_letters_and_digits(value)
            && !value.contains(char::is_whitespace);
        // A call, an index, a type, or another variable such as `settings.PASSWORD`.
        let is_code = !is_quoted
            && (value.contains(['(', '[', '<', '{'])
                || value == name
                || value.contains('.') && (!is_setting || is_secret(Place::Command, value)));

        (is_setting || is_literal) && !is_code && is_named_secret(name, value)
    }
}
