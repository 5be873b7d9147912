//! Finds highlights and search words anywhere in a context, without laying it out.
//!
//! The scanned text has the words of a request's page, in the same order. "Select all" relies on
//! that, so a fuzz test of the layout checks that the scan finds whatever the page marks.

use std::ops::Range;

use approval_api::{
    digest::Context,
    escape::is_invisible,
    json::{Children, Lists, Tree},
    proto::{ActionPolicy, Highlight},
};

use self::colour_codes::{ESCAPE, find_in_both_readings};
use crate::context::{self, MAX_PATH_BYTES, field_name};

mod colour_codes;

/// The rule's `highlight` strings that occur in a context, in the policy's order.
pub fn highlights(context: &Context, rule: &ActionPolicy) -> Vec<Highlight> {
    if rule.highlight.is_empty() {
        return Vec::new();
    }
    let words = Words::new(context, rule);
    let mut highlights = Vec::new();
    for pattern in &rule.highlight {
        let normal = normalise(pattern);
        let highlight = Highlight {
            pattern: pattern.clone(),
            count: count(&words.rows, &normal),
            before_count: count(&words.before, &normal),
            after_count: count(&words.after, &normal),
        };
        if highlight.count > 0 || highlight.before_count > 0 || highlight.after_count > 0 {
            highlights.push(highlight);
        }
    }
    highlights
}

/// All paths and values of a context, [normalised](normalise), with amounts formatted as money.
pub fn searchable_text(context: &Context, rule: &ActionPolicy) -> String {
    let rule = ActionPolicy { money: rule.money.clone(), ..ActionPolicy::default() };
    Words::new(context, &rule).rows
}

/// Folds case, drops invisible characters, and turns each run of white space into one space. It
/// keeps the escape characters that begin colour codes, so search it with [`find_matches`].
pub fn normalise(text: &str) -> String {
    let mut normal = String::with_capacity(text.len());
    push_normalised(&mut normal, text);
    normal
}

/// The bytes of `text` that match a pattern, with or without the text's colour codes. Both must be
/// [normalised](normalise). The ranges exclude the spaces around the pattern, which two matches may
/// share.
pub fn find_matches(text: &str, pattern: &str) -> Vec<Range<usize>> {
    let pattern = pattern.replace(ESCAPE, "");
    if text.contains(ESCAPE) {
        find_in_both_readings(text, |reading| find_exactly(reading, &pattern))
    } else {
        find_exactly(text, &pattern)
    }
}

fn find_exactly(text: &str, pattern: &str) -> Vec<Range<usize>> {
    let words = pattern.trim();
    if words.is_empty() {
        return Vec::new();
    }

    let mut matches = Vec::new();
    let mut end = 0;
    while let Some(offset) = text[end..].find(pattern) {
        let start = end + offset + usize::from(pattern.starts_with(' '));
        end = start + words.len();
        matches.push(start..end);
    }
    matches
}

fn count(text: &str, pattern: &str) -> i32 {
    find_matches(text, pattern).len().try_into().unwrap_or(i32::MAX)
}

/// The normalised words of a context. Each word has a space on both sides.
struct Words {
    /// A line for each parameter, so that no pattern matches across two of them.
    rows: String,
    /// The two fields in the action's `diff`, which are not among the rows.
    before: String,
    after: String,
}

impl Words {
    fn new(context: &Context, rule: &ActionPolicy) -> Self {
        context::with_fields(context, Lists::Split, |fields| {
            let amounts = context::amounts(&fields, rule);
            // Rebound with a shorter lifetime, so that it can borrow the amounts.
            let mut fields = fields;
            for (name, amount) in &amounts {
                fields.insert(name.into(), Tree { text: amount, children: Children::None });
            }
            let mut words = Self { rows: " ".into(), before: " ".into(), after: " ".into() };
            for (path, side) in rule.diff.iter().zip([&mut words.before, &mut words.after]) {
                if let Some(value) = context::take(&mut fields, path) {
                    push_value(side, &value);
                }
            }
            for (name, value) in &fields {
                if let Some(commands) = context::commands(context, rule, name) {
                    for command in commands {
                        push_words(&mut words.rows, &command.source);
                    }
                    words.rows.push_str("\n ");
                } else {
                    words.add_rows(normalise(name).trim_start(), field_name(name).len(), value);
                }
            }
            words
        })
    }

    /// `path` is normalised, and `path_bytes` is its length on the page.
    fn add_rows(&mut self, path: &str, path_bytes: usize, value: &Tree<'_>) {
        match &value.children {
            Children::Fields(fields) if !fields.is_empty() && path_bytes <= MAX_PATH_BYTES => {
                for (name, field) in fields {
                    let inner_path = format!("{path}.{}", normalise(name));
                    self.add_rows(&inner_path, path_bytes + 1 + field_name(name).len(), field);
                }
            }
            Children::Fields(_) | Children::Items(_) | Children::None => {
                self.rows.extend([path, ": "]);
                push_value(&mut self.rows, value);
                self.rows.push_str("\n ");
            }
        }
    }
}

fn push_value(words: &mut String, value: &Tree<'_>) {
    match &value.children {
        Children::Fields(fields) if !fields.is_empty() => {
            for (name, field) in fields {
                push_normalised(words, name);
                words.push_str(": ");
                push_value(words, field);
            }
        }
        Children::Items(items) if !items.is_empty() => {
            for item in items {
                push_value(words, item);
            }
        }
        Children::Fields(_) | Children::Items(_) | Children::None => match value.string() {
            Some(string) => push_words(words, &string),
            None => push_words(words, value.text),
        },
    }
}

fn push_words(words: &mut String, text: &str) {
    push_normalised(words, text);
    push_space(words);
}

fn push_space(normal: &mut String) {
    if !matches!(normal.as_bytes(), [.., b' ']) {
        normal.push(' ');
    }
}

fn push_normalised(normal: &mut String, text: &str) {
    for c in text.chars() {
        if c.is_ascii_graphic() || c == ESCAPE {
            normal.push(c.to_ascii_lowercase());
        } else if c.is_whitespace() {
            push_space(normal);
        } else if !c.is_control() && !is_invisible(c) {
            normal.extend(c.to_uppercase().flat_map(char::to_lowercase));
        }
    }
}
