//! Replaces secrets with placeholders.

use std::{collections::BTreeSet, fmt::Write, ops::Range};

use approval_secrets::{
    Encoding, hideable,
    names::{Place, is_secret, is_switch},
};
use serde_json::{Map, Value};

use crate::{Analysis, RuleSet, analyze, secrets::plain_secrets, walk};

const PREFIX: &str = "masked-secret-";
/// Replaces [`PREFIX`] in the original text. No hash starts with `l`, so two different lines never
/// look the same after masking.
const ESCAPED_PREFIX: &str = "masked-secret-literal-";
/// 128 bits, so that nobody finds two secrets that share an approval.
const HASH_BYTES: usize = 16;
/// A shorter secret is masked in the description only as a whole word.
const MIN_EMBEDDED_BYTES: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Masked {
    pub line: String,
    pub description: String,
}

/// Replaces the secrets in `line`, and in its free-text `description`, with `masked-secret-` and 32
/// hexadecimal digits of `keyed_hash`, which is called only if there is a secret.
///
/// Secrets are the literal values of variables, options and headers with a secret's name. So are
/// the credentials of well-known clients, a URL's password, a long token in its query, private
/// keys, and tokens with a well-known prefix. A variable that the line expands stays visible. A
/// line that cannot be parsed is not masked.
///
/// Always send the result, because text that imitates a placeholder is escaped here.
pub fn mask(
    line: &str,
    description: &str,
    mut keyed_hash: impl FnMut(&[u8]) -> [u8; 32],
) -> Masked {
    let mut in_line = Vec::new();
    let mut in_description = Vec::new();
    let mut masked_line = escape_placeholders(line);
    if let Ok((analysis, secrets)) = walk::line(line, RuleSet::built_in(), None) {
        let mut seen = BTreeSet::new();
        for value in secrets.maskable() {
            // The quotes between the pieces stay, so the quoting stays balanced.
            let placeholder = placeholder(keyed_hash(line[value.span()].as_bytes()));
            let replacements =
                [placeholder.clone()].into_iter().chain(std::iter::repeat(String::new()));
            in_line.extend(value.pieces().into_iter().zip(replacements));
            for form in [value.as_str(), &line[value.span()]] {
                if seen.insert(form.to_owned()) {
                    in_description
                        .extend(occurrences(form, description).map(|at| (at, placeholder.clone())));
                }
            }
        }

        if !in_line.is_empty() {
            let masked = replace(line, in_line);
            // A last defence: the approver must see the same commands and matches.
            if analyze(&masked).is_ok_and(|after| is_same(&analysis, &after)) {
                masked_line = masked;
            }
        }
    }

    for range in plain_secrets(description) {
        let hash = keyed_hash(description[range.clone()].as_bytes());
        in_description.push((range, placeholder(hash)));
    }
    Masked { line: masked_line, description: replace(description, in_description) }
}

/// Like [`mask`], for the arguments of a tool that is no shell. Secrets are the strings with an
/// unmistakable name, and what [`hideable`] finds in other strings.
pub fn mask_arguments(
    arguments: &mut Map<String, Value>,
    keyed_hash: &mut impl FnMut(&[u8]) -> [u8; 32],
) {
    for (name, value) in arguments {
        match value {
            Value::String(text) if is_secret(Place::Body, name) && !is_switch(text) => {
                *text = placeholder(keyed_hash(text.as_bytes()));
            }
            _ => mask_value(value, keyed_hash),
        }
    }
}

fn mask_value(value: &mut Value, keyed_hash: &mut impl FnMut(&[u8]) -> [u8; 32]) {
    match value {
        Value::Object(fields) => mask_arguments(fields, keyed_hash),
        Value::Array(items) => items.iter_mut().for_each(|item| mask_value(item, keyed_hash)),
        Value::String(text) => {
            let mut replacements = Vec::new();
            for range in hideable(text, Encoding::Plain) {
                let hash = keyed_hash(text[range.clone()].as_bytes());
                replacements.push((range, placeholder(hash)));
            }
            *text = replace(text, replacements);
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn placeholder(hash: [u8; 32]) -> String {
    let mut text = PREFIX.to_owned();
    for byte in &hash[..HASH_BYTES] {
        let _ = write!(text, "{byte:02x}");
    }
    text
}

/// Escapes text that imitates a placeholder, for a line that [`mask`] cannot read.
pub fn escape_placeholders(text: &str) -> String {
    text.replace(PREFIX, ESCAPED_PREFIX)
}

/// Replaces each placeholder with `…`, where space is short.
pub fn shorten_placeholders(text: &str) -> String {
    let mut parts = text.split(PREFIX);
    let mut short = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_at_checked(2 * HASH_BYTES) {
            Some((hash, rest)) if hash.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                short.extend(["…", rest])
            }
            _ => short.extend([PREFIX, part]),
        }
    }
    short
}

fn is_same(before: &Analysis, after: &Analysis) -> bool {
    let rules_before = before.matches.iter().map(|found| &found.rule.id);
    let rules_after = after.matches.iter().map(|found| &found.rule.id);
    before.commands.len() == after.commands.len() && rules_before.eq(rules_after)
}

/// Applies replacements to a text. Of two overlapping replacements, the one that starts first or is
/// longer wins.
fn replace(text: &str, mut replacements: Vec<(Range<usize>, String)>) -> String {
    replacements.sort_by_key(|(range, _)| (range.start, std::cmp::Reverse(range.end)));
    let mut result = String::new();
    let mut copied = 0;
    for (range, replacement) in replacements {
        if range.start >= copied {
            result += &escape_placeholders(&text[copied..range.start]);
            result += &replacement;
        }
        copied = copied.max(range.end);
    }
    result + &escape_placeholders(&text[copied..])
}

fn occurrences<'a>(secret: &'a str, text: &'a str) -> impl Iterator<Item = Range<usize>> + 'a {
    text.match_indices(secret).map(|(at, _)| at..at + secret.len()).filter(|range| {
        range.len() >= MIN_EMBEDDED_BYTES
            || !text[..range.start].ends_with(char::is_alphanumeric)
                && !text[range.end..].starts_with(char::is_alphanumeric)
    })
}
