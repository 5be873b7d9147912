//! Quotes the changed and the highlighted lines, so that padding cannot bury them.

use std::{collections::BTreeMap, ops::Range, slice};

use approval_api::escape::Visible;

use super::{Change, FieldDiff, Parameters, ValueLine};
use crate::tree::{LineMatch, merged_ranges};

/// The maximum number of lines that a diff's summary quotes.
const MAX_QUOTED_CHANGES: usize = 20;

/// How much of a changed line the summary quotes, and how much of that precedes the change.
const MAX_CHANGE_BYTES: usize = 100;
const CHANGE_LEAD_BYTES: usize = 40;

/// With more highlighted lines than this, the lines are grouped by pattern.
const MAX_UNGROUPED_HIGHLIGHTS: usize = 5;

/// The maximum number of lines that are quoted for each pattern. Every quotation repeats its path,
/// so thousands would make a page of many megabytes. The other lines are still marked in the
/// parameters.
const MAX_QUOTED_HIGHLIGHTS: usize = 500;

/// The bytes that an excerpt keeps before and after each highlight.
const HIGHLIGHT_MARGIN_BYTES: usize = 60;

/// A longer excerpt would bury the other lines of its warning, so [`TOO_LONG`] replaces it.
const MAX_HIGHLIGHT_BYTES: usize = 1_000;
const TOO_LONG: &str = "⟨too long to quote here; read the whole line⟩";

/// A line, or a part of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Excerpt {
    /// Where the line is: `sql, line 37`. Escaped.
    pub place: String,
    /// The line's [anchor](ValueLine::anchor).
    pub anchor: usize,
    pub change: Change,
    /// The quoted text, escaped, with an ellipsis at each cut.
    pub text: String,
    /// The bytes of `text` to mark, in order.
    pub marks: Vec<Range<usize>>,
}

/// The first changed lines of a long diff. They have no neighbours, because a nearby name may
/// belong to another object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeSummary {
    pub excerpts: Vec<Excerpt>,
    /// `and 12 more changed lines`. Empty if all are quoted.
    pub rest: String,
}

/// Highlighted lines that are listed together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HighlightGroup {
    /// `"DROP TABLE" in 1 line`. `None` if there are so few lines that this is the only group.
    pub label: Option<String>,
    pub excerpts: Vec<Excerpt>,
}

impl FieldDiff {
    /// The summary of a long diff. `None` if the parameters are short, or the diff has no changes.
    pub fn change_summary(&self) -> Option<ChangeSummary> {
        let removed = self.block.count(Change::Removed);
        let added = self.block.count(Change::Added);
        if !self.is_numbered || removed + added == 0 {
            return None;
        }

        // Each side gets at least half, or a long removal could crowd out everything new.
        let mut removed_left = removed.min(MAX_QUOTED_CHANGES - added.min(MAX_QUOTED_CHANGES / 2));
        let mut added_left = MAX_QUOTED_CHANGES - removed_left;
        let mut excerpts = Vec::new();
        for line in &self.block.lines {
            match line.change {
                Change::Removed if removed_left > 0 => removed_left -= 1,
                Change::Added if added_left > 0 => added_left -= 1,
                Change::Removed | Change::Added | Change::Same => continue,
            }
            excerpts.push(Excerpt::of_change(line));
        }

        let rest = match removed + added - excerpts.len() {
            0 => String::new(),
            1 => "and 1 more changed line".to_owned(),
            count => format!("and {count} more changed lines"),
        };
        Some(ChangeSummary { excerpts, rest })
    }
}

impl Parameters {
    /// The lines that contain a `highlight` string. Many lines are grouped by string, the rarest
    /// first, so that harmless matches cannot crowd out a dangerous one.
    pub fn highlight_groups(&self) -> Vec<HighlightGroup> {
        let lines: Vec<(String, &ValueLine)> =
            self.highlighted().filter(|(_, line)| !line.matches.is_empty()).collect();
        if (1..=MAX_UNGROUPED_HIGHLIGHTS).contains(&lines.len()) {
            let excerpts: Vec<Excerpt> = lines
                .iter()
                .map(|(place, line)| Excerpt::of_matches(place, line, &line.matches))
                .collect();
            return vec![HighlightGroup { label: None, excerpts }];
        }

        let mut by_pattern: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (place, line) in &lines {
            for found in &line.matches {
                by_pattern.entry(&found.pattern).or_default().push((place, line, found));
            }
        }

        let mut groups = Vec::new();
        for (pattern, matches) in by_pattern {
            let label = group_label(pattern, matches.len());
            let excerpts = matches
                .into_iter()
                .take(MAX_QUOTED_HIGHLIGHTS)
                .map(|(place, line, found)| {
                    Excerpt::of_matches(place, line, slice::from_ref(found))
                })
                .collect();
            groups.push(HighlightGroup { label: Some(label), excerpts });
        }
        groups.sort_by_key(|group| group.excerpts.len());
        groups
    }
}

fn group_label(pattern: &str, line_count: usize) -> String {
    let unit = if line_count == 1 { "line" } else { "lines" };
    let mut label = format!("\"{}\" in {line_count} {unit}", Visible(pattern.trim()));
    if line_count > MAX_QUOTED_HIGHLIGHTS {
        label += &format!(", of which only the first {MAX_QUOTED_HIGHLIGHTS} are quoted");
    }
    label
}

impl Excerpt {
    fn of_change(line: &ValueLine) -> Self {
        let place = line.place();
        let latest_start = line.text.len().saturating_sub(MAX_CHANGE_BYTES);
        let start = line.emphasis.start.saturating_sub(CHANGE_LEAD_BYTES).min(latest_start);
        Self::new(place, line, start..start + MAX_CHANGE_BYTES, slice::from_ref(&line.emphasis))
    }

    /// Quotes all matches on a line or none, because the first one may be the harmless one.
    fn of_matches(place: &str, line: &ValueLine, matches: &[LineMatch]) -> Self {
        let marks = merged_ranges(matches);
        let around_marks = if matches.iter().all(|found| found.is_complete) {
            marks
                .chunk_by(|left, right| right.start - left.end <= 2 * HIGHLIGHT_MARGIN_BYTES)
                .map(|nearby| {
                    let start = nearby[0].start.saturating_sub(HIGHLIGHT_MARGIN_BYTES);
                    let end = nearby[nearby.len() - 1].end + HIGHLIGHT_MARGIN_BYTES;
                    Self::new(place.to_owned(), line, start..end, nearby)
                })
                .reduce(Self::followed_by)
        } else {
            None
        };
        let excerpt = around_marks
            .unwrap_or_else(|| Self::new(place.to_owned(), line, 0..line.text.len(), &marks));

        if excerpt.text.len() > MAX_HIGHLIGHT_BYTES {
            return Self { text: TOO_LONG.to_owned(), marks: Vec::new(), ..excerpt };
        }
        excerpt
    }

    /// Appends a later part of the same line.
    fn followed_by(mut self, later: Self) -> Self {
        self.text.push(' ');
        let offset = self.text.len();
        self.text.push_str(&later.text);
        self.marks.extend(later.marks.iter().map(|mark| offset + mark.start..offset + mark.end));
        self
    }

    /// `window` may end beyond the line, or within a character.
    fn new(place: String, line: &ValueLine, window: Range<usize>, marks: &[Range<usize>]) -> Self {
        let end = line.text.ceil_char_boundary(window.end);
        let shown = line.text[line.text.floor_char_boundary(window.start)..end].trim_start();
        let start = end - shown.len();
        let head = if line.text[..start].trim().is_empty() { "" } else { "…" };
        let tail = if end == line.text.len() { "" } else { "…" };
        let shift = |at: usize| at.clamp(start, end) - start + head.len();
        let marks = marks.iter().map(|mark| shift(mark.start)..shift(mark.end));
        Self {
            place,
            anchor: line.anchor.unwrap_or_default(),
            change: line.change,
            text: format!("{head}{shown}{tail}"),
            marks: marks.filter(|mark| !mark.is_empty()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::parameters::tests::{context, rule, script};

    fn summary(before: impl Into<Value>, after: impl Into<Value>) -> Option<ChangeSummary> {
        let both = json!({ "before": before.into(), "after": after.into() });
        Parameters::new(&context(&both), &rule(&[])).diff.unwrap().change_summary()
    }

    fn groups(sql: &str) -> Vec<HighlightGroup> {
        let rule = rule(&["DROP ", "DROP TABLE", "DELETE FROM"]);
        Parameters::new(&context(&json!({ "sql": sql })), &rule).highlight_groups()
    }

    fn quotes(excerpts: &[Excerpt]) -> Vec<String> {
        excerpts.iter().map(|excerpt| format!("{}: {}", excerpt.place, excerpt.text)).collect()
    }

    #[test]
    fn long_diff_quotes_twenty_changed_lines_and_counts_the_rest() {
        assert_eq!(summary(script(10, (5, "a")), script(10, (5, "b"))), None);
        let text = summary(script(200, (90, "a")), script(200, (90, "b"))).unwrap();
        assert_eq!(quotes(&text.excerpts), ["line 90: a", "line 90: b"]);
        assert_eq!(text.rest, "");

        let list = summary(Value::from_iter(1..=100), Value::from_iter(1..=123)).unwrap();
        assert_eq!(quotes(&list.excerpts)[19..], ["[119], line 120: 120"]);
        assert_eq!(list.rest, "and 3 more changed lines");
    }

    #[test]
    fn neither_another_field_nor_a_long_removal_buries_a_new_line() {
        let padded = json!({ "before": 1, "after": 2, "padding": script(200, (0, "")) });
        let diff = Parameters::new(&context(&padded), &rule(&[])).diff.unwrap();
        assert_eq!(quotes(&diff.change_summary().unwrap().excerpts), ["line 1: 1", "line 2: 2"]);

        let replaced = summary(script(200, (0, "")), "a\nb").unwrap();
        assert_eq!(quotes(&replaced.excerpts)[18..], ["line 1: a", "line 2: b"]);
    }

    #[test]
    fn change_in_a_long_line_is_shortened_around_the_change() {
        let padding = "é ".repeat(2_000);
        let found = summary(format!("{padding}old {padding}."), format!("{padding}new {padding}."));
        let Excerpt { text, marks, .. } = &found.unwrap().excerpts[1];
        assert!(text.starts_with('…') && text.ends_with('…') && text.len() < 110, "{text}");
        assert_eq!(&text[marks[0].clone()], "new");
    }

    #[test]
    fn highlight_across_a_colour_code_is_marked_with_the_escaped_code() {
        let found = groups("a\nDELETE \u{1b}[1mFROM users\nb");

        let [Excerpt { text, marks, .. }] = &found[0].excerpts[..] else { panic!("{found:?}") };
        assert_eq!(&text[marks[0].clone()], r"DELETE \u{1b}[1mFROM");
    }

    #[test]
    fn five_highlights_are_quoted_and_more_are_grouped_by_pattern() {
        let harmless = "ALTER TABLE a ALTER b DROP NOT NULL;\n";
        let few = groups(&format!("{}DROP TABLE a;", harmless.repeat(4)));
        assert_eq!((few.len(), &few[0].label, few[0].excerpts.len()), (1, &None, 5));

        let many = groups(&format!("{}DROP TABLE a;\nDELETE FROM b;", harmless.repeat(24)));
        let labels: Vec<&str> = many.iter().filter_map(|group| group.label.as_deref()).collect();
        assert_eq!(
            labels,
            ["\"DELETE FROM\" in 1 line", "\"DROP TABLE\" in 1 line", "\"DROP\" in 25 lines"]
        );
        assert_eq!(quotes(&many[1].excerpts), ["sql, line 25: DROP TABLE a;"]);
    }

    #[test]
    fn limit_on_quotations_is_announced_and_spares_other_patterns() {
        let found = groups(&format!("{}DELETE FROM b;", "DROP a;\n".repeat(501)));
        assert_eq!(quotes(&found[0].excerpts), ["sql, line 502: DELETE FROM b;"]);
        let label = "\"DROP\" in 501 lines, of which only the first 500 are quoted";
        assert_eq!((found[1].label.as_deref(), found[1].excerpts.len()), (Some(label), 500));
    }

    #[test]
    fn padding_between_two_matches_is_left_out() {
        let sql = format!("ALTER b DROP NOT NULL; {}DELETE FROM c;", "SELECT 1; ".repeat(500));
        let Excerpt { text, marks, .. } = &groups(&sql)[0].excerpts[0];
        assert!(text.len() < 200 && text.contains("… …"), "{text}");
        let marked: Vec<&str> = marks.iter().map(|mark| &text[mark.clone()]).collect();
        assert_eq!(marked, ["DROP", "DELETE FROM"]);
    }

    #[test]
    fn long_line_does_not_bury_the_next_match() {
        let many_matches = "ALTER b DROP NOT NULL; ".repeat(500);
        let with_backslash = format!("ALTER b DROP NOT NULL; {}-- \\", "SELECT 1; ".repeat(500));
        for long in [many_matches, with_backslash] {
            let group = groups(&format!("{long}\nDROP SCHEMA c;")).remove(0);
            let texts: Vec<&str> = group.excerpts.iter().map(|one| one.text.as_str()).collect();
            assert_eq!(texts, [TOO_LONG, "DROP SCHEMA c;"]);
        }
    }

    #[test]
    fn harmless_match_does_not_hide_another_on_its_line() {
        for (first, drop) in
            [("DROP", "DROP"), ("DROP", "DR\u{200b}OP"), ("\"drop\"", "DR\u{200b}OP")]
        {
            let sql =
                format!("ALTER b {first} NOT NULL; {}{drop} SCHEMA c;", "SELECT 1; ".repeat(50));
            let group = groups(&sql).remove(0);
            assert!(group.label.is_none() && group.excerpts[0].text.ends_with("OP SCHEMA c;"));
        }
    }
}
