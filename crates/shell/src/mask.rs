//! Replaces secrets with placeholders.

use std::{cell::Cell, collections::BTreeSet, ops::Range};

use approval_secrets::{FieldRules, Hidden, JsonString, LineSecret, ParseLine, commands, in_json};
use serde_json::{Map, Value};

use crate::{Analysis, RuleSet, syntax::Text, walk};

const PREFIX: &str = "masked-secret-";
/// Replaces [`PREFIX`] in the original text. No hash starts with `l`, so two different lines never
/// look the same after masking.
const ESCAPED_PREFIX: &str = "masked-secret-literal-";
/// 128 bits, so that nobody finds two secrets that share an approval.
const HASH_BYTES: usize = 16;
/// A shorter secret is masked in the description only as a whole word.
const MIN_EMBEDDED_BYTES: usize = 8;
/// The work for all lines of one [`line_parser`]. It suffices for parsing the most complex line
/// twice, each time with and without its secrets.
const PARSER_BUDGET: usize = 4 * walk::BUDGET;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Masked {
    pub line: String,
    pub description: String,
}

/// Replaces the secrets in `line`, and in its free-text `description`, with `masked-secret-` and 32
/// hexadecimal digits of `keyed_hash`, which is called only if there is a secret.
///
/// Only literal values are masked. A variable that the line expands stays visible. A line that
/// cannot be parsed is not masked.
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
        let unlimited = Cell::new(usize::MAX);
        for (_, value) in secrets.maskable(|text| is_dangerous(text, &unlimited)) {
            let placeholder = placeholder(keyed_hash(line[value.span()].as_bytes()));
            in_line.extend(replacements(&value, placeholder.clone()));
            for form in [value.as_str(), &line[value.span()]] {
                if seen.insert(form.to_owned()) {
                    in_description
                        .extend(occurrences(form, description).map(|at| (at, placeholder.clone())));
                }
            }
        }

        if !in_line.is_empty() {
            let masked = replace(line, in_line);
            if has_same_commands(&analysis, &masked, &unlimited) {
                masked_line = masked;
            }
        }
    }

    for range in description_secrets(description) {
        let hash = keyed_hash(description[range.clone()].as_bytes());
        in_description.push((range, placeholder(hash)));
    }
    Masked { line: masked_line, description: replace(description, in_description) }
}

/// A function that finds what [`mask`] would replace in a line, for the fields of a request.
///
/// A sender chooses the number of lines, so all calls share one budget. Once that is used up, the
/// function finds nothing.
pub fn line_parser() -> Box<ParseLine> {
    let budget = Cell::new(PARSER_BUDGET);
    Box::new(move |line: &str| line_secrets(line, &budget))
}

fn line_secrets(line: &str, budget: &Cell<usize>) -> Vec<LineSecret> {
    let Ok((analysis, secrets)) = walk::line_within(line, RuleSet::built_in(), None, budget) else {
        return Vec::new();
    };

    let mut found = Vec::new();
    let mut in_line = Vec::new();
    for (candidate, value) in secrets.maskable(|text| is_dangerous(text, budget)) {
        let name = candidate.name.clone();
        let variable = candidate.variable.clone();
        // A quote follows the first piece, and hiding would end there anyway.
        found.extend(value.pieces().into_iter().next().map(|range| LineSecret {
            range,
            name,
            variable,
        }));
        in_line.extend(replacements(&value, placeholder([0; 32])));
    }

    if !found.is_empty() && has_same_commands(&analysis, &replace(line, in_line), budget) {
        found
    } else {
        Vec::new()
    }
}

fn is_dangerous(command: &str, budget: &Cell<usize>) -> bool {
    walk::line_within(command, RuleSet::built_in(), None, budget)
        .is_ok_and(|(analysis, _)| !analysis.matches.is_empty())
}

/// The quotes between the pieces of a value stay, so the quoting stays balanced.
fn replacements(value: &Text, placeholder: String) -> impl Iterator<Item = (Range<usize>, String)> {
    value
        .pieces()
        .into_iter()
        .zip([placeholder].into_iter().chain(std::iter::repeat(String::new())))
}

/// A description never runs, so each of its words is masked like an argument.
fn description_secrets(text: &str) -> Vec<Range<usize>> {
    let secrets = commands::in_text(text).into_iter().chain(commands::in_urls_and_headers(text));
    let mut found: Vec<_> = secrets.map(|secret| secret.range).collect();
    let mut start = 0;
    for word in text.split([' ', '\t', '\n', '`']) {
        let values = commands::in_word(word).into_iter().map(|secret| secret.range);
        found.extend(values.map(|value| start + value.start..start + value.end));
        start += word.len() + 1;
    }
    found
}

/// Like [`mask`], for the arguments of a tool that is no shell. It masks what a proxy would hide.
pub fn mask_arguments(
    arguments: &mut Map<String, Value>,
    keyed_hash: &mut impl FnMut(&[u8]) -> [u8; 32],
) {
    let json = Value::Object(arguments.clone()).to_string();
    let mut found = in_json(&json, &FieldRules::default(), &*line_parser()).into_iter();

    // The strings come in the order in which they were serialised.
    let mut values: Vec<&mut Value> = arguments.values_mut().rev().collect();
    while let Some(value) = values.pop() {
        match value {
            Value::Object(fields) => values.extend(fields.values_mut().rev()),
            Value::Array(items) => values.extend(items.iter_mut().rev()),
            Value::String(text) => {
                *text = match found.next() {
                    Some(JsonString { hidden: Hidden::Parts(parts), .. }) => {
                        let parts = parts.into_iter().map(|part| {
                            (part.clone(), placeholder(keyed_hash(text[part].as_bytes())))
                        });
                        replace(text, parts.collect())
                    }
                    Some(_) | None => placeholder(keyed_hash(text.as_bytes())),
                };
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

fn placeholder(hash: [u8; 32]) -> String {
    format!("{PREFIX}{:032x}", u128::from_be_bytes(hash.as_chunks::<HASH_BYTES>().0[0]))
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

/// A last defence: the approver must see the same commands and matches in the `masked` line.
fn has_same_commands(before: &Analysis, masked: &str, budget: &Cell<usize>) -> bool {
    let Ok((after, _)) = walk::line_within(masked, RuleSet::built_in(), None, budget) else {
        return false;
    };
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
