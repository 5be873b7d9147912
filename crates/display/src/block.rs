//! Lays out the lines of a value or a diff. Changed and highlighted lines are never folded.

use std::iter::successors;

use super::tree::{Change, Line};

/// Lines that stay visible before and after a changed or highlighted line.
const CONTEXT_LINES: usize = 2;

/// Fewer lines are not worth a fold.
const MIN_FOLDED_LINES: usize = 4;

/// A value is shown in full up to this length, also in a diff. A line's position says nothing about
/// how dangerous it is, no list of highlights is complete, and the requester writes both sides.
const MAX_UNFOLDED_LINES: usize = 100;

/// The lines that stay visible at the start of a longer value, and at the end of a string.
const HEAD_LINES: usize = 6;
const TAIL_LINES: usize = 3;

/// More empty lines than this in a row are shown as a number.
const MAX_EMPTY_LINES: usize = 3;

/// Fields that say which object a change belongs to, as in Terraform and Kubernetes.
const IDENTIFYING_FIELDS: [&str; 4] = ["address: ", "id: ", "kind: ", "name: "];

/// A longer line is not used to identify an object.
const MAX_IDENTITY_BYTES: usize = 200;

/// A value or a diff of several lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// All lines, in order.
    pub sections: Vec<Section>,
    /// Whether it compares two values.
    pub is_diff: bool,
    /// Whether the comparison timed out. If so, the block contains both values in full.
    pub timed_out: bool,
}

/// Consecutive lines that are all visible or all folded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Section {
    pub lines: Vec<Line>,
    pub is_folded: bool,
}

impl Block {
    pub(super) fn of_value(lines: Vec<Line>) -> Self {
        let lines = merge_bullets(lines);
        let length = lines.iter().filter(|line| line.change != Change::Removed).count();
        let sections = match length {
            0..=MAX_UNFOLDED_LINES => vec![Section { lines, is_folded: false }],
            _ => fold(lines),
        };
        Self { sections, is_diff: false, timed_out: false }
    }

    /// A diff of two values that the requester sent.
    pub(super) fn of_diff(lines: Vec<Line>, timed_out: bool) -> Self {
        Self { is_diff: true, timed_out, ..Self::of_value(lines) }
    }

    /// A diff with an earlier request. It is folded at any length, because the request's own
    /// parameters are shown beside it.
    pub(super) fn of_comparison(lines: Vec<Line>, timed_out: bool) -> Self {
        Self { sections: fold(merge_bullets(lines)), is_diff: true, timed_out }
    }

    pub fn lines(&self) -> impl Iterator<Item = &Line> {
        self.sections.iter().flat_map(|section| &section.lines)
    }

    /// The highlighted lines, each with its place: `line 37`, or the field that identifies its
    /// object. The place is empty if there is neither.
    pub(super) fn highlighted(&self) -> impl Iterator<Item = (String, &Line)> {
        let lines: Vec<&Line> = self.lines().collect();
        let outline = Outline::new(&lines);
        (0..lines.len()).filter_map(move |at| {
            let line = Some(lines[at]).filter(|line| line.is_highlighted)?;
            let mut objects = successors(Some(at), |at| outline.parents[*at]);
            let place = match line.number {
                Some(number) => format!("line {number}"),
                None => match objects.find_map(|object| outline.identities[object]) {
                    Some(identity) => lines[identity].text.clone(),
                    None => String::new(),
                },
            };
            Some((place, line))
        })
    }

    /// How many lines are folded.
    pub fn folded_lines(&self) -> usize {
        self.sections.iter().filter(|section| section.is_folded).map(|one| one.lines.len()).sum()
    }

    /// The label of a folded section: `42 unchanged lines`.
    pub fn fold_label(&self, section: &Section) -> String {
        let kind = if self.is_diff { "unchanged" } else { "more" };
        format!("{} {kind} lines", section.lines.len())
    }

    /// The size of a diff: `2 lines removed, 1 added`.
    pub fn summary(&self) -> String {
        let count = |change| self.lines().filter(|line| line.change == change).count();
        let lines = |count| if count == 1 { "1 line".to_owned() } else { format!("{count} lines") };
        match (count(Change::Removed), count(Change::Added)) {
            _ if self.timed_out => {
                "The comparison took too long, so both values are shown in full".to_owned()
            }
            (0, 0) => "No differences".to_owned(),
            (removed, 0) => format!("{} removed", lines(removed)),
            (0, added) => format!("{} added", lines(added)),
            (removed, added) => format!("{} removed, {added} added", lines(removed)),
        }
    }
}

/// Starts each list item on the line of its bullet.
fn merge_bullets(lines: Vec<Line>) -> Vec<Line> {
    let mut merged: Vec<Line> = Vec::with_capacity(lines.len());
    for line in count_empty_lines(lines) {
        match merged.last_mut() {
            Some(last)
                if last.text.is_empty()
                    && !last.is_verbatim()
                    && last.change == line.change
                    && last.depth + last.bullets == line.depth =>
            {
                *last = Line { depth: last.depth, bullets: last.bullets + line.bullets, ..line };
            }
            _ => merged.push(line),
        }
    }
    merged
}

/// Keeps a requester from pushing a line off the screen with empty ones.
fn count_empty_lines(lines: Vec<Line>) -> Vec<Line> {
    let key = |line: &Line| {
        (line.is_verbatim() && line.text.is_empty()).then_some((line.change, line.depth))
    };
    let runs = lines.chunk_by(|one, next| key(one).is_some() && key(one) == key(next));
    let runs = runs.flat_map(|run| match run {
        // In a value, the bracket is escaped.
        [first, ..] if run.len() > MAX_EMPTY_LINES => {
            vec![Line { text: format!("⟨{} empty lines⟩", run.len()), ..first.clone() }]
        }
        run => run.to_vec(),
    });
    runs.collect()
}

fn fold(lines: Vec<Line>) -> Vec<Section> {
    let visible = visible(&lines);
    let mut lines = lines.into_iter();
    let mut sections: Vec<Section> = Vec::new();
    for run in visible.chunk_by(|one, next| one == next) {
        let is_folded = !run[0] && run.len() >= MIN_FOLDED_LINES;
        let run = lines.by_ref().take(run.len());
        match sections.last_mut() {
            Some(last) if !last.is_folded && !is_folded => last.lines.extend(run),
            _ => sections.push(Section { lines: run.collect(), is_folded }),
        }
    }
    sections
}

/// For each line, whether it must stay visible.
fn visible(lines: &[Line]) -> Vec<bool> {
    let count = lines.len();
    let has_changes = lines.iter().any(|line| line.change != Change::Same);
    let by_position = lines.iter().enumerate().map(|(at, line)| {
        let is_at_end = at < HEAD_LINES || line.is_verbatim() && at + TAIL_LINES >= count;
        !has_changes && is_at_end
    });
    let mut visible: Vec<bool> = by_position.collect();
    let Outline { parents, identities } = Outline::new(&Vec::from_iter(lines));
    let mut is_ancestor = vec![false; count];
    for (at, line) in lines.iter().enumerate() {
        if line.change == Change::Same && !line.is_highlighted {
            continue;
        }
        visible[at.saturating_sub(CONTEXT_LINES)..count.min(at + CONTEXT_LINES + 1)].fill(true);
        let mut next = parents[at];
        while let Some(parent) = next.filter(|parent| !is_ancestor[*parent]) {
            (is_ancestor[parent], next) = (true, parents[parent]);
        }
    }
    for (at, line) in lines.iter().enumerate() {
        // A Kubernetes object has its name one level further down.
        let is_metadata = line.text.trim_start() == "metadata:"
            && parents[at].is_none_or(|parent| is_ancestor[parent]);
        if is_ancestor[at] || is_metadata {
            visible[at] = true;
            visible[identities[at].unwrap_or(at)] = true;
        }
        visible[at] |= parents[at].is_none() && line.bullets == 0 && is_identity(line);
    }
    visible
}

fn is_identity(line: &Line) -> bool {
    line.text.len() <= MAX_IDENTITY_BYTES
        && IDENTIFYING_FIELDS.iter().any(|field| line.text.trim_start().starts_with(field))
}

/// The nesting of lines, by their indentation. Both lists have an entry for each line.
struct Outline {
    /// The nearest earlier line that is indented less.
    parents: Vec<Option<usize>>,
    /// The first identifying field of the object that starts on this line.
    identities: Vec<Option<usize>>,
}

impl Outline {
    fn new(lines: &[&Line]) -> Self {
        let mut parents = vec![None; lines.len()];
        let mut identities = vec![None; lines.len()];
        let mut open: Vec<((usize, usize), usize)> = Vec::new();
        for (at, line) in lines.iter().enumerate() {
            let code = line.source.trim_start();
            if line.is_verbatim() && code.is_empty() {
                continue;
            }
            let spaces = if line.is_verbatim() { line.source.len() - code.len() } else { 0 };
            let indentation = (line.depth, spaces);
            open.truncate(open.partition_point(|(other, _)| *other < indentation));
            parents[at] = open.last().map(|(_, parent)| *parent);
            open.push((indentation, at));
            // The first field of a list item shares its line with the bullet.
            let object = if line.bullets > 0 { Some(at) } else { parents[at] };
            if let Some(object) = object.filter(|_| is_identity(line)) {
                identities[object].get_or_insert(at);
            }
        }
        Self { parents, identities }
    }
}
