//! Lays out the lines of a value or a diff.
//!
//! None of them is folded. A line's position says nothing about how dangerous it is, no list of
//! highlights is complete, and an unchanged line can reverse the meaning of a change.

use super::{
    diff::Diff,
    tree::{Change, ValueLine},
};

/// More empty lines than this in a row are shown as a number.
const MAX_EMPTY_LINES: usize = 3;

/// A value or a diff of several lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    pub lines: Vec<ValueLine>,
    /// Whether the diff timed out. If so, the block contains both values in full.
    timed_out: bool,
}

impl Block {
    pub(super) fn of_value(lines: Vec<ValueLine>) -> Self {
        Self { lines: merge_bullets(lines), timed_out: false }
    }

    pub(super) fn of_diff(Diff { lines, timed_out }: Diff) -> Self {
        Self { lines: merge_bullets(lines), timed_out }
    }

    /// Numbers the lines as they are shown. A block that is only text keeps the text's numbers.
    pub(super) fn number_lines(&mut self) {
        if self.lines.iter().any(|line| !line.is_verbatim || line.bullets > 0) {
            for (line, number) in self.lines.iter_mut().zip(1..) {
                line.number = Some(number);
            }
        }
    }

    pub(super) fn count(&self, change: Change) -> usize {
        self.lines.iter().filter(|line| line.change == change).count()
    }

    /// The size of a diff: `2 lines removed, 1 added`.
    pub fn summary(&self) -> String {
        match (self.count(Change::Removed), self.count(Change::Added)) {
            _ if self.timed_out => {
                "The comparison took too long, so both values are shown in full".to_owned()
            }
            (0, 0) => "No differences".to_owned(),
            (removed, 0) => format!("{} removed", line_count(removed)),
            (0, added) => format!("{} added", line_count(added)),
            (removed, added) => format!("{} removed, {added} added", line_count(removed)),
        }
    }
}

fn line_count(count: usize) -> String {
    if count == 1 { "1 line".to_owned() } else { format!("{count} lines") }
}

/// Starts each list item on the line of its bullet.
fn merge_bullets(lines: Vec<ValueLine>) -> Vec<ValueLine> {
    let mut merged: Vec<ValueLine> = Vec::with_capacity(lines.len());
    for line in count_empty_lines(lines) {
        match merged.last_mut() {
            Some(last)
                if last.text.is_empty()
                    && !last.is_verbatim
                    && last.change == line.change
                    && last.depth + last.bullets == line.depth =>
            {
                *last =
                    ValueLine { depth: last.depth, bullets: last.bullets + line.bullets, ..line };
            }
            _ => merged.push(line),
        }
    }
    merged
}

/// Keeps a requester from pushing a line off the screen with empty ones.
fn count_empty_lines(lines: Vec<ValueLine>) -> Vec<ValueLine> {
    let runs = lines.chunk_by(|one, next| {
        is_empty_line(one)
            && is_empty_line(next)
            && one.change == next.change
            && one.depth == next.depth
    });
    let runs = runs.flat_map(|run| match run {
        // In a value, the bracket is escaped.
        [first, ..] if run.len() > MAX_EMPTY_LINES => {
            vec![ValueLine { text: format!("⟨{} empty lines⟩", run.len()), ..first.clone() }]
        }
        run => run.to_vec(),
    });
    runs.collect()
}

fn is_empty_line(line: &ValueLine) -> bool {
    line.is_verbatim && line.text.is_empty()
}
