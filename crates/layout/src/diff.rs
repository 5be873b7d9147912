//! Compares two values: objects by field, lists by item and strings by line.

use std::{
    collections::BTreeSet,
    hash::Hash,
    ops::Range,
    time::{Duration, Instant},
};

use similar::{Algorithm, DiffOp, DiffTag, capture_diff_slices_deadline};

use super::tree::{Change, FINAL_NEWLINE_MARK, Label, Node, ValueLine};

/// The time for one diff. Requesters choose the values, and a page waits for the result.
pub(super) const TIMEOUT: Duration = Duration::from_millis(250);

/// Sequences whose lengths have a smaller product are compared without a deadline, so a busy server
/// still shows everyday diffs.
const MAX_UNTIMED_PAIRS: usize = 250_000;

/// The lines of a diff. Those that are not added make up the old value, and those that are not
/// removed the new one.
pub(super) struct Diff {
    pub(super) lines: Vec<ValueLine>,
    /// Whether the comparison took too long. If so, all old lines are removed and all new lines
    /// added.
    pub(super) timed_out: bool,
}

struct TimedOut;

impl Diff {
    /// Compares two values. `None` stands for a missing one.
    pub(super) fn new(old: Option<&Node>, new: Option<&Node>, timeout: Duration) -> Self {
        let mut differ = Differ { lines: Vec::new(), deadline: Instant::now() + timeout };
        let timed_out = differ.optional(Label::None, 0, old, new).is_err();
        if timed_out {
            differ.lines.clear();
            if let Some(old) = old {
                differ.push(Change::Removed, old.lines(Label::None, 0));
            }
            if let Some(new) = new {
                differ.push(Change::Added, new.lines(Label::None, 0));
            }
        }
        Self { lines: differ.lines, timed_out }
    }
}

struct Differ {
    lines: Vec<ValueLine>,
    deadline: Instant,
}

impl Differ {
    fn push(&mut self, change: Change, lines: impl IntoIterator<Item = ValueLine>) {
        self.lines.extend(lines.into_iter().map(|line| ValueLine { change, ..line }));
    }

    fn optional(
        &mut self,
        label: Label<'_>,
        depth: usize,
        old: Option<&Node>,
        new: Option<&Node>,
    ) -> Result<(), TimedOut> {
        match (old, new) {
            (Some(old), Some(new)) => self.values(label, depth, old, new)?,
            (Some(old), None) => self.push(Change::Removed, old.lines(label, depth)),
            (None, Some(new)) => self.push(Change::Added, new.lines(label, depth)),
            (None, None) => {}
        }
        Ok(())
    }

    fn values(
        &mut self,
        label: Label<'_>,
        depth: usize,
        old: &Node,
        new: &Node,
    ) -> Result<(), TimedOut> {
        let first_line = old.first_line(label, depth);
        let is_nested = old.scalar().is_none() && first_line == new.first_line(label, depth);
        let inner_depth = label.inner_depth(depth);

        match (old, new) {
            (Node::Object { fields: old, .. }, Node::Object { fields: new, .. }) if is_nested => {
                self.lines.extend(first_line);
                let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
                names.into_iter().try_for_each(|name| {
                    self.optional(Label::Field(name), inner_depth, old.get(name), new.get(name))
                })
            }
            (Node::List(old), Node::List(new)) if is_nested => {
                self.lines.extend(first_line);
                self.items(inner_depth, old, new)
            }
            (Node::String(_) | Node::Literal(_), Node::String(_) | Node::Literal(_)) => {
                self.by_line(&old.lines(label, depth), &new.lines(label, depth))
            }
            _ if old == new => {
                self.lines.extend(new.lines(label, depth));
                Ok(())
            }
            _ => {
                self.push(Change::Removed, old.lines(label, depth));
                self.push(Change::Added, new.lines(label, depth));
                Ok(())
            }
        }
    }

    /// Aligns equal items first, so that removing the first item does not change all others.
    fn items(&mut self, depth: usize, old: &[Node], new: &[Node]) -> Result<(), TimedOut> {
        for (tag, old_range, new_range) in self.align(old, new)? {
            let old = &old[old_range];
            let new = &new[new_range];
            if tag == DiffTag::Equal {
                self.lines.extend(item_lines(new, depth));
            } else if old.len() == new.len() {
                for (old, new) in old.iter().zip(new) {
                    self.values(Label::Item, depth, old, new)?;
                }
            } else {
                // Matching lines could build a new item from parts of two old ones, and show it as
                // unchanged.
                self.push(Change::Removed, item_lines(old, depth));
                self.push(Change::Added, item_lines(new, depth));
            }
        }
        Ok(())
    }

    fn by_line(&mut self, old: &[ValueLine], new: &[ValueLine]) -> Result<(), TimedOut> {
        // If both strings have a final newline, appending a line does not change the previous one.
        let ignores_final_newline = has_final_newline(old) && has_final_newline(new);
        let old_keys: Vec<_> = old.iter().map(|line| key(line, ignores_final_newline)).collect();
        let new_keys: Vec<_> = new.iter().map(|line| key(line, ignores_final_newline)).collect();

        for (tag, old_range, new_range) in self.align(&old_keys, &new_keys)? {
            let mut old = old[old_range].to_vec();
            let mut new = new[new_range].to_vec();
            if tag == DiffTag::Equal {
                self.lines.append(&mut new);
                continue;
            }
            if old.len() == new.len() {
                old.iter_mut().zip(&mut new).for_each(|(old, new)| emphasise(old, new));
            }
            self.push(Change::Removed, old);
            self.push(Change::Added, new);
        }
        Ok(())
    }

    fn align<T: Eq + Hash>(&self, old: &[T], new: &[T]) -> Result<Vec<Edit>, TimedOut> {
        let is_large = old.len().saturating_mul(new.len()) > MAX_UNTIMED_PAIRS;
        let deadline = is_large.then_some(self.deadline);
        let edits = capture_diff_slices_deadline(Algorithm::Myers, old, new, deadline);
        // After its deadline, `similar` returns a coarser diff without saying so.
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Err(TimedOut);
        }
        Ok(edits.iter().map(DiffOp::as_tag_tuple).collect())
    }
}

fn item_lines(items: &[Node], depth: usize) -> Vec<ValueLine> {
    items.iter().flat_map(|item| item.lines(Label::Item, depth)).collect()
}

fn has_final_newline(lines: &[ValueLine]) -> bool {
    lines.last().is_some_and(|line| line.text.ends_with(FINAL_NEWLINE_MARK))
}

/// Two lines with the same key count as unchanged.
fn key(line: &ValueLine, ignores_final_newline: bool) -> impl Eq + Hash {
    let text = if ignores_final_newline {
        line.text.trim_end_matches(FINAL_NEWLINE_MARK)
    } else {
        &line.text
    };
    (line.depth, line.bullets, line.is_verbatim, text, &line.source)
}

/// An edit operation, with its range in the old sequence and its range in the new one.
type Edit = (DiffTag, Range<usize>, Range<usize>);

/// Emphasises the words between the common start and the common end of two lines.
fn emphasise(old: &mut ValueLine, new: &mut ValueLine) {
    fn common_words(pairs: impl Iterator<Item = (char, char)>) -> usize {
        let mut bytes = 0;
        let mut boundary = 0;
        for (c, _) in pairs.take_while(|(old, new)| old == new) {
            bytes += c.len_utf8();
            if !c.is_alphanumeric() {
                boundary = bytes;
            }
        }
        boundary
    }

    let start = common_words(old.text.chars().zip(new.text.chars()));
    let end = common_words(old.text[start..].chars().rev().zip(new.text[start..].chars().rev()));
    if start + end > 0 {
        old.emphasis = start..old.text.len() - end;
        new.emphasis = start..new.text.len() - end;
    }
}
