//! Finds the lines that contain one of an action's `highlight` strings.

use std::ops::Range;

use approval_api::escape::{Sentence, is_mark};
use approval_display::scan::{find_matches, normalise};

use super::tree::{LineMatch, ValueLine};

/// The `highlight` strings of an action.
pub(super) struct Highlighter<'a> {
    /// Each string as written, and normalised.
    patterns: Vec<(&'a str, String)>,
}

/// A line that has one of the strings, or a part of it.
struct Match<'a> {
    /// The line's index.
    line: usize,
    /// The string, as written.
    pattern: &'a str,
    /// The normalised words of the string that are on this line.
    words: String,
    /// Whether the string continues on a later line.
    continues: bool,
    /// How often the string occurs on this line.
    count: usize,
}

impl<'a> Highlighter<'a> {
    pub(super) fn new(patterns: &'a [String]) -> Self {
        let patterns = patterns.iter().map(|text| (text.as_str(), normalise(text)));
        Self { patterns: patterns.collect() }
    }

    /// Searches the lines of one value as one text, in linear time. Each line break counts as a
    /// space, so `DELETE FROM` matches across lines, and `rm -rf` across the items of a list.
    fn matches<'l>(&self, lines: impl IntoIterator<Item = &'l ValueLine>) -> Vec<Match<'a>> {
        if self.patterns.is_empty() {
            return Vec::new();
        }

        let mut text = " ".to_owned();
        let mut spans = Vec::new();
        for (index, line) in lines.into_iter().enumerate() {
            let normal = normalise(&line.source);
            let words = normal.trim();
            if !words.is_empty() {
                spans.push((index, text.len()..text.len() + words.len()));
                text.extend([words, " "]);
            }
        }

        let mut matches: Vec<Match<'a>> = Vec::new();
        for &(pattern, ref normal) in &self.patterns {
            for Range { start, end } in find_matches(&text, normal) {
                let later = &spans[spans.partition_point(|(_, span)| span.end <= start)..];
                for (line, span) in later.iter().take_while(|(_, span)| span.start < end) {
                    match matches.last_mut() {
                        Some(last) if (last.line, last.pattern) == (*line, pattern) => {
                            last.count += 1
                        }
                        _ => matches.push(Match {
                            line: *line,
                            pattern,
                            words: text[start.max(span.start)..end.min(span.end)].to_owned(),
                            continues: span.end < end,
                            count: 1,
                        }),
                    }
                }
            }
        }
        matches
    }

    /// Marks the matches in the lines of one value.
    pub(super) fn mark<'l>(&self, lines: impl IntoIterator<Item = &'l mut ValueLine>) {
        let mut lines: Vec<&mut ValueLine> = lines.into_iter().collect();
        for found in self.matches(lines.iter().map(|line| &**line)) {
            let line = &mut *lines[found.line];
            line.is_highlighted = true;
            // An unchanged line of a diff is marked once for each side.
            if line.matches.iter().all(|known| known.pattern != found.pattern) {
                let ranges = found.ranges_in(&line.text);
                let is_complete = ranges.len() == found.count && found.is_shown_plainly(line);
                line.matches.push(LineMatch {
                    pattern: found.pattern.to_owned(),
                    ranges,
                    is_complete,
                });
            }
        }
    }
}

impl Match<'_> {
    /// Whether the escaped text has its words as often as the source does. Otherwise a similar word
    /// could stand in for a disguised match. An escape such as `\t` could start such a word.
    fn is_shown_plainly(&self, line: &ValueLine) -> bool {
        let shown = line.text.to_ascii_lowercase().matches(&self.words).count();
        !line.text.contains('\\') && shown == normalise(&line.source).matches(&self.words).count()
    }

    /// The positions of the match's words in an escaped text. `DROP ` skips `dropped`, because an
    /// excerpt around that word would make the warning look like a false alarm.
    fn ranges_in(&self, text: &str) -> Vec<Range<usize>> {
        let text = text.to_ascii_lowercase();
        let Self { pattern, words, continues, .. } = self;
        // A match can span colour codes, which are shown escaped.
        let words = Sentence(words).to_string();
        let ranges = text.match_indices(words.as_str()).map(|(at, _)| at..at + words.len());
        if *continues {
            return ranges.last().into_iter().collect();
        }
        ranges
            .filter(|range| {
                let before = text[..range.start].chars().next_back();
                let after = text[range.end..].chars().next();
                (!pattern.starts_with(char::is_whitespace) || before.is_none_or(is_gap))
                    && (!pattern.ends_with(char::is_whitespace) || after.is_none_or(is_gap))
            })
            .collect()
    }
}

/// A space may be shown as a mark or an escape, and a value may end in a quote.
fn is_gap(c: char) -> bool {
    c.is_whitespace() || is_mark(c) || matches!(c, '"' | '⟨' | '\\')
}
