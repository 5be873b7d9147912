//! Applies the rules for secret fields to forms and queries, whose names have their own syntax.

use approval_secrets::{
    FieldRules,
    names::{Place, is_secret},
};

use crate::read::form_fields::pairs;

/// Whether a field with this name is hidden in every backend.
pub fn is_secret_name(name: &str) -> bool {
    is_secret(Place::Body, name)
}

/// Whether a form field or a query field holds a secret. Only the name's last part counts, ignoring
/// indexes: `password` in `user[password][0]`. A name with unusual punctuation may really be code
/// that was sent as a form, so its value stays visible.
pub(crate) fn is_secret_field(rules: &FieldRules<'_>, name: &str, value: &str) -> bool {
    let last = name
        .rsplit(['[', ']'])
        .find(|part| !part.bytes().all(|byte| byte.is_ascii_digit()))
        .unwrap_or_default();
    rules.hides(last, value)
        && name.chars().all(|c| c.is_alphanumeric() || " _-.[]$:".contains(c))
        && !is_exempt_field(rules, name)
}

/// Whether the route reads a form field or a query field, or hides it itself.
pub(crate) fn is_exempt_field(rules: &FieldRules<'_>, name: &str) -> bool {
    rules.exempt.iter().any(|path| *path == [name])
}

/// Whether a backend may find a secret in a `name=value` pair.
pub(crate) fn is_in_pair(rules: &FieldRules<'_>, pair: &str) -> bool {
    pairs(pair).iter().any(|(name, value)| is_secret_field(rules, name, value))
}
