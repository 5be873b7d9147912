//! Recognises a pair of fields such as `{"name": "DB_PASSWORD", "value": "hunter2"}`. The content
//! of the first is the *label* of the second.

use crate::{
    authorization::is_header_name,
    names::{self, Place, ends_with_any},
    values::{has_both_cases, is_random, is_secret_value},
};

/// `value` and `ParameterValue`, but not `value_digest` or `valueFrom`.
pub(crate) fn is_value_name(field: &str) -> bool {
    ends_with_any(field, &["value"])
}

pub(crate) fn is_label_name(field: &str) -> bool {
    ends_with_any(field, &["name", "key", "field", "path"])
}

/// The labels that an object has for its value, given the names and the contents of its `strings`.
/// Without any, its own `name` is the label, as in
/// `{"password": {"value": "hunter2", "temporary": true}}`.
pub(crate) fn labels<'a>(
    name: &'a str,
    strings: impl Iterator<Item = (&'a str, &'a str)> + Clone,
) -> Vec<&'a str> {
    /// An object with more labels or more values is no pair. The limit keeps the work linear.
    const MAX_FIELDS: usize = 4;

    let values = strings.clone().filter(|(name, _)| is_value_name(name)).count();
    if !(1..=MAX_FIELDS).contains(&values) {
        return Vec::new();
    }
    // `type` counts only if there is no other label.
    let has_label = strings.clone().any(|(field, _)| is_label_name(field));
    let labels =
        strings.filter(|(field, _)| is_label_name(field) || !has_label && *field == "type");
    match labels.map(|(_, label)| label).collect::<Vec<_>>() {
        labels if labels.len() > MAX_FIELDS => Vec::new(),
        labels if labels.is_empty() => vec![name],
        labels => labels,
    }
}

/// The name that the items of a list share. Each item reads it again, so a very long name would
/// take quadratic time. It is replaced by a short one that gives away at least the same secrets.
#[inline]
pub(crate) fn shared_name(name: &str) -> &str {
    const MAX_NAME_BYTES: usize = 256;

    if name.len() <= MAX_NAME_BYTES {
        name
    } else if may_be_secret_label(name) {
        // An option, because a variable's value stays visible if a script reads that variable.
        "--password"
    } else if is_header_name(name) {
        "authorization"
    } else {
        ""
    }
}

/// Whether a character can stand between two fields of one object, even in a diff.
pub(crate) fn is_field_gap(character: char) -> bool {
    character.is_whitespace() || "\"',&+\\\x1b".contains(character)
}

/// Whether a value is surely no program, host or id, so that one secret label is enough to hide it.
pub(crate) fn is_generated(value: &str) -> bool {
    is_random(value)
        && has_both_cases(value)
        && value.chars().all(|c| c.is_ascii_alphanumeric() || "+/=_-".contains(c))
}

/// Whether a string could be the label of a secret, depending on the value beside it.
pub fn may_be_secret_label(label: &str) -> bool {
    names::may_have_secret_ending(label)
        && (names::is_secret(Place::Command, label) || names::is_secret(Place::Body, label))
}

/// A variable such as `TLS_SECRET` often holds a name, so its value must look generated.
pub(crate) fn is_secret_label(label: &str, value: &str) -> bool {
    names::is_secret(Place::Body, label)
        || names::is_secret(Place::Command, label) && is_random(value)
}

pub(crate) fn is_secret(label: &str, value: &str) -> bool {
    is_secret_label(label, value) && is_secret_value(label, value)
}
