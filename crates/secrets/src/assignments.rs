//! Recognises a secret within a text by the name before it, as in `DB_PASSWORD=hunter2`.
//!
//! The text can be source code or prose, where `password=password` and `password: required` hold no
//! secret. So a value must be quoted or have letters and digits, unless it follows an environment
//! variable, an option or a URL's parameter.

use std::ops::Range;

use memchr::memchr2_iter;

use crate::{
    encoding::{COLOUR, after_escape},
    names::{Place, ends_with_any, is_secret, leading_name, name_before},
    pairs::{self, is_field_gap},
    sql,
    values::{has_both_cases, has_letters_and_digits, is_doubtful, is_random, is_secret_value},
};

/// A shorter value with letters and digits is more likely a type, such as `u8`.
const MIN_VALUE_BYTES: usize = 6;

pub(crate) struct Assignment {
    pub(crate) name: Range<usize>,
    /// Without its quotes.
    pub(crate) value: Range<usize>,
}

/// The assignments of secrets, in ascending order.
pub(crate) fn find(text: &str) -> Vec<Assignment> {
    let mut found = Vec::new();
    let mut read_until = 0;
    let mut paired_until = 0;
    for separator in memchr2_iter(b'=', b':', text.as_bytes()) {
        if separator < read_until {
            continue;
        }
        let name = name_before(text, separator);
        let assignment = if pairs::is_value_name(&text[name.clone()]) {
            paired(text, name.start, separator, &mut paired_until)
        } else if is_secret_name(text, &name, separator)
            && let Some(value) = value_after(text, separator)
        {
            // A sentence in quotes can contain another assignment.
            if !is_quoted(text, &value) {
                read_until = value.end;
            }
            Assignment { name, value }.into_secret(text)
        } else {
            None
        };

        if let Some(assignment) = assignment {
            read_until = assignment.value.end;
            found.push(assignment);
        }
    }
    found
}

fn is_secret_name(text: &str, name: &Range<usize>, separator: usize) -> bool {
    is_secret(Place::Body, &text[name.clone()]) && {
        let before = &text[..name.start];
        // As in `${PASSWORD:-none}` and `/etc/passwd: denied`.
        !(before.ends_with("${") || before.ends_with('/') && text[separator..].starts_with(':'))
    }
}

fn value_after(text: &str, separator: usize) -> Option<Range<usize>> {
    let is_colon = text[separator..].starts_with(':');
    let after = text[separator + 1..].trim_start_matches(COLOUR);
    // In `PASSWORD= make`, the value is empty.
    let allows_spaces = is_colon || text[..separator].ends_with(' ');
    let rest = if allows_spaces { after.trim_start_matches([' ', COLOUR]) } else { after };
    let start = text.len() - rest.len();

    if let Some(quote) = ["\"", "'", "\\\""].into_iter().find(|quote| rest.starts_with(quote)) {
        let start = start + quote.len();
        return Some(start..start + text[start..].find(quote)?);
    }
    // A comparison, or a name with colons, such as an ARN.
    if rest.starts_with(['=', '>', '~']) || is_colon && rest.len() == after.len() {
        return None;
    }
    let length = rest.find(|c: char| c.is_whitespace() || "\"'`&;,|)}\\\x1b".contains(c));
    Some(start..start + length.unwrap_or(rest.len()))
}

fn is_quoted(text: &str, value: &Range<usize>) -> bool {
    text[..value.start].ends_with(['"', '\''])
}

/// The secret in `name: DB_PASSWORD` and `value: hunter2`, in either order. The field `value`
/// starts at `start`. An unquoted value is not searched for more pairs, so the work stays linear.
fn paired(
    text: &str,
    start: usize,
    separator: usize,
    read_until: &mut usize,
) -> Option<Assignment> {
    if separator < *read_until {
        return None;
    }
    let name = label_before(text, start).or_else(|| {
        // Without this limit, `value=value=…` would take quadratic time.
        let is_delimited = text[separator + 1..].starts_with([' ', '"']);
        label_after(text, is_delimited.then(|| value_after(text, separator))??.end)
    })?;
    let value = value_after(text, separator)?;
    if !is_quoted(text, &value) {
        *read_until = value.end;
    }
    pairs::is_secret(&text[name.clone()], &text[value.clone()])
        .then_some(Assignment { name, value })
}

fn label_before(text: &str, start: usize) -> Option<Range<usize>> {
    let mut before = text[..start].trim_end_matches(is_field_gap);
    // This is a line that a diff removes. With only one space, it would be a new item of a list.
    if before.ends_with("\n-") && text[before.len()..].starts_with("  ") {
        before = before[..before.len() - 1].trim_end_matches(is_field_gap);
    }
    let label = name_before(text, before.len());
    let field = text[..label.start].trim_end_matches(is_field_gap).strip_suffix([':', '='])?;
    let is_label = pairs::is_label_name(&text[name_before(text, field.len())]);
    (is_label && pairs::may_be_secret_label(&text[label.clone()])).then_some(label)
}

fn label_after(text: &str, end: usize) -> Option<Range<usize>> {
    let field = text[end..].trim_start_matches(is_field_gap);
    let name = Some(leading_name(field)).filter(|name| pairs::is_label_name(name))?;
    let rest = field[name.len()..].trim_start_matches(is_field_gap).strip_prefix([':', '='])?;
    let start = text.len() - rest.trim_start_matches(is_field_gap).len();
    Some(start..start + leading_name(&text[start..]).len())
}

impl Assignment {
    fn into_secret(mut self, text: &str) -> Option<Self> {
        self.name.start = after_escape(text, self.name.start);
        let name = &text[self.name.clone()];
        let value = &text[self.value.clone()];
        let separator = &text[self.name.end..self.value.start];
        let is_quoted = is_quoted(text, &self.value);

        let is_setting = separator.trim_matches(['"', '\'', '\\', COLOUR]) == "="
            && (name.starts_with('-')
                || !name.contains(|c: char| c.is_ascii_lowercase())
                || text[..self.name.start].ends_with(['?', '&', ';']));
        let is_word = value.len() >= MIN_VALUE_BYTES && !value.contains(char::is_whitespace);
        // A call, an index, a type, or another variable.
        let is_code = !is_quoted
            && (value.contains(['(', '[', '<', '{'])
                || value == name
                // A program or a host, as in `sudo -p password: mkfs.ext4`.
                || separator.ends_with(' ') && value.contains('.') && !has_both_cases(value) && !is_random(value)
                || is_attribute(value, is_setting));
        if is_code || !is_secret(Place::Body, name) || !is_secret_value(name, value) {
            return None;
        }

        let is_plain_secret = is_setting || is_word && has_letters_and_digits(value);
        if is_plain_secret && !(is_quoted && sql::follows_open_quote(text, self.value.start - 1)) {
            Some(self)
        } else if is_plain_secret || is_quoted && is_word && is_password_without_digits(name, value)
        {
            Some(Self { value: sql::literal_part(text, self.value)?, ..self })
        } else {
            None
        }
    }
}

/// `settings.PASSWORD` or `random_password.db1.result`, unlike `Summer.2026`.
fn is_attribute(value: &str, is_setting: bool) -> bool {
    let mentions_secret = is_secret(Place::Command, value)
        || !is_setting && value.starts_with(char::is_lowercase) && is_secret(Place::Header, value);
    value.contains('.') && mentions_secret && !is_random(value)
}

/// Source code and charts also quote the names of fields and variables, and translated labels.
fn is_password_without_digits(name: &str, value: &str) -> bool {
    let is_name = value.contains(['_', '-', '.']) && is_secret(Place::Header, value);
    let is_key = ends_with_any(name, &["key", "token"]);
    value.is_ascii() && !is_name && !is_doubtful(name, value) && (!is_key || has_both_cases(value))
}
