//! Edits JSON objects. Values are copied as they were written, so no number loses a digit.

use std::collections::BTreeMap;

use approval_api::json;
use serde_json::value::RawValue;

pub(super) type Fields<'a> = BTreeMap<String, &'a RawValue>;

pub(super) fn fields_of(line: &[u8]) -> Option<Fields<'_>> {
    json::members(serde_json::from_slice(line).ok()?)
}

pub(super) fn child<'a>(fields: &Fields<'a>, name: &str) -> Option<Fields<'a>> {
    json::members(fields.get(name)?)
}

pub(super) fn object(fields: Fields<'_>) -> String {
    json::object(fields.into_iter().map(|(name, value)| (name, value.get().to_owned())))
}

/// The object with one field set to JSON text.
pub(super) fn with_field(mut fields: Fields<'_>, name: &str, value: String) -> String {
    fields.remove(name);
    let others = fields.into_iter().map(|(name, value)| (name, value.get().to_owned()));
    json::object(others.chain([(name.to_owned(), value)]))
}
