//! Finds the lines that contain one of an action's `highlight` strings.

use std::ops::Range;

use super::tree::Line;
use crate::escape::{is_invisible, is_mark};

/// The `highlight` strings of an action.
pub(super) struct Highlighter<'a> {
    /// Each string as written, and normalised.
    patterns: Vec<(&'a str, String)>,
}

impl<'a> Highlighter<'a> {
    pub(super) fn new(patterns: &'a [String]) -> Self {
        let patterns = patterns.iter().map(|text| (text.as_str(), normalise(text)));
        Self { patterns: patterns.collect() }
    }

    /// The strings that a line contains. Its ends count as spaces, so `DROP ` also matches a
    /// statement that continues on the next line.
    pub(super) fn matches(&self, line: &Line) -> Vec<&'a str> {
        if self.patterns.is_empty() {
            return Vec::new();
        }
        let source = normalise(&format!(" {} ", line.source));
        let found = self.patterns.iter().filter(|(_, pattern)| source.contains(pattern.as_str()));
        found.map(|(written, _)| *written).collect()
    }

    pub(super) fn mark(&self, line: &mut Line) {
        let Some(pattern) = self.matches(line).first().copied() else { return };
        line.is_highlighted = true;
        // An escape within the match leaves the line marked, but without emphasis.
        if let Some(range) = find(&line.text, pattern) {
            line.emphasis = range;
        }
    }
}

/// The first match in an escaped text, without the spaces around the pattern. `DROP ` skips
/// `dropped`, because an excerpt around that word would make the warning look like a false alarm.
fn find(text: &str, pattern: &str) -> Option<Range<usize>> {
    // A space may be shown as a mark or an escape, and a value may end in a quote.
    let is_gap = |c: char| c.is_whitespace() || is_mark(c) || matches!(c, '"' | '⟨' | '\\');
    let (text, word) = (text.to_ascii_lowercase(), pattern.trim().to_ascii_lowercase());
    let (at, _) = text.match_indices(word.as_str()).find(|(at, _)| {
        let (before, after) = (&text[..*at], &text[*at + word.len()..]);
        (!pattern.starts_with(char::is_whitespace) || before.chars().next_back().is_none_or(is_gap))
            && (!pattern.ends_with(char::is_whitespace) || after.chars().next().is_none_or(is_gap))
    })?;
    Some(at..at + word.len())
}

/// Folds case, drops invisible characters, and turns each run of white space into one space.
fn normalise(text: &str) -> String {
    let mut normal = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_whitespace() {
            if !normal.ends_with(' ') {
                normal.push(' ');
            }
        } else if c.is_ascii_graphic() {
            normal.push(c.to_ascii_lowercase());
        } else if !c.is_control() && !is_invisible(c) {
            normal.extend(c.to_uppercase().flat_map(char::to_lowercase));
        }
    }
    normal
}
