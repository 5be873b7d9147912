//! Recognises secrets in bodies, queries and tool arguments by the names of their fields.
//!
//! Only a string is ever replaced, so that a sender cannot conceal a structure from approvers by
//! giving it such a name.

use std::ops::Range;

use approval_api::json::{Children, Tree};
use approval_secrets::names::{Place, is_secret, is_switch, letters};

use crate::read::form_fields::pairs;

/// Whether a field with this name is hidden in every backend.
pub fn is_secret_name(name: &str) -> bool {
    is_secret(Place::Body, name)
}

/// A string of a JSON text in which secrets may be hidden.
pub(crate) struct JsonString {
    /// Its place in the text, with its quotes.
    pub(crate) range: Range<usize>,
    /// Whether its field's name makes all of it a secret.
    pub(crate) is_secret: bool,
}

/// The secret fields in one part of a request.
#[derive(Default)]
pub(crate) struct Secrets<'a> {
    /// The backend's `secret_fields`, which are complete names.
    pub(crate) names: &'a [String],
    /// The paths of values that stay as they are: the route reads them, or hides them itself.
    pub(crate) exempt: Vec<Vec<String>>,
    /// Whether names can have a vendor prefix, such as `example.com/password` in MCP's `_meta`.
    /// Elsewhere, a name with a slash is taken for a path, and is not secret by default.
    pub(crate) has_prefixes: bool,
}

impl Secrets<'_> {
    fn has_name(&self, name: &str) -> bool {
        let unprefixed = match name.split_once('/') {
            Some((_, rest)) if self.has_prefixes => rest,
            Some(_) | None => name,
        };
        // Some backends truncate a name at U+0000, and would read the value as another field's.
        !name.contains('\0')
            && (is_secret_name(unprefixed)
                || self.names.iter().any(|listed| letters(listed) == letters(name)))
    }

    /// Whether a form field or a query field holds a secret. Only the name's last part counts,
    /// ignoring indexes: `password` in `user[password][0]`. A name with unusual punctuation may
    /// really be code that was sent as a form, so its value stays visible.
    pub(crate) fn is_secret_field(&self, name: &str, value: &str) -> bool {
        let last = name
            .rsplit(['[', ']'])
            .find(|part| !part.bytes().all(|byte| byte.is_ascii_digit()))
            .unwrap_or_default();
        self.has_name(last)
            && name.chars().all(|c| c.is_alphanumeric() || " _-.[]$:".contains(c))
            && !is_switch(value)
            && !self.is_exempt_field(name)
    }

    /// Whether the route reads a form field or a query field, or hides it itself.
    pub(crate) fn is_exempt_field(&self, name: &str) -> bool {
        self.exempt.iter().any(|path| *path == [name])
    }

    /// Whether a backend may find a secret in a `name=value` pair.
    pub(crate) fn is_in_pair(&self, pair: &str) -> bool {
        pairs(pair).iter().any(|(name, value)| self.is_secret_field(name, value))
    }

    /// The strings of a JSON text that are not exempt, in ascending order.
    pub(crate) fn strings_in_json(&self, text: &str) -> Vec<JsonString> {
        let mut found = Vec::new();
        if let Ok(root) = serde_json::from_str(text) {
            self.collect(&Tree::new(root), &mut Vec::new(), false, &mut found);
        }

        // Each value is a slice of the text.
        let mut strings = Vec::new();
        for (value, is_secret) in found {
            let start = value.as_ptr().addr() - text.as_ptr().addr();
            strings.push(JsonString { range: start..start + value.len(), is_secret });
        }
        strings.sort_by_key(|string| string.range.start);
        strings
    }

    /// `is_secret`: the value belongs to a secret field, directly or as an item of a list.
    fn collect<'v>(
        &self,
        value: &Tree<'v>,
        path: &mut Vec<String>,
        is_secret: bool,
        found: &mut Vec<(&'v str, bool)>,
    ) {
        if self.exempt.contains(path) {
            return;
        }

        match &value.children {
            Children::Fields(members) => {
                // As in GraphQL's `password: {set: "…"}`.
                let wraps_secret = is_secret && members.len() == 1;
                for (name, value) in members {
                    // In `password: {run: "rm -rf /"}`, the value may be a command. So a value with
                    // spaces inherits secrecy only under the names `set` and `value`.
                    let inherits_secrecy = wraps_secret
                        && (["set", "value"].contains(&name.as_ref()) || !value.text.contains(' '));
                    path.push(name.to_string());
                    self.collect(value, path, inherits_secrecy || self.has_name(name), found);
                    path.pop();
                }
            }
            Children::Items(items) => {
                for (index, item) in items.iter().enumerate() {
                    path.push(index.to_string());
                    self.collect(item, path, is_secret, found);
                    path.pop();
                }
            }
            Children::None if value.text.starts_with('"') => {
                // A switch such as "true" or "off" is not a secret.
                let is_secret = is_secret && !value.string().is_some_and(|text| is_switch(&text));
                found.push((value.text, is_secret));
            }
            Children::None => {}
        }
    }
}
