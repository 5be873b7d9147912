//! An operation's parameters as approvers read them, with the action's `diff`, `highlight` and
//! `money` applied. This is only a view: the request hash covers the context as it was sent.

use std::iter::once;

use approval_api::{digest::Context, escape::exact_line, proto::ActionPolicy};
use approval_display::{
    context::{self, CommandLine, MAX_INLINE_LIST_BYTES, MAX_PATH_BYTES, field_name},
    shorten::excerpt,
};
use approval_shell::field;

pub use self::excerpts::{ChangeSummary, Excerpt, HighlightGroup};
pub use super::tree::{Change, ValueLine, screen_lines};
use super::{
    block::Block,
    diff::{self, Diff},
    highlight::Highlighter,
    key_paths::set_paths,
    tree::{self, Label, Node},
};

mod changed_words;
mod excerpts;

/// Longer values come after all others.
const MAX_SHORT_VALUE_BYTES: usize = 200;

/// Parameters with more [screen lines](screen_lines) do not fit on a phone.
const MAX_SHORT_SCREEN_LINES: usize = 40;

/// All values of a context.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parameters {
    /// Commands and `required_context` come first, then the short ones, then the long ones.
    pub rows: Vec<Row>,
    /// The two fields in the action's `diff`. `None`: the context has neither.
    pub diff: Option<FieldDiff>,
}

/// One value of a context.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The value's path, such as `spec.ports`.
    pub name: String,
    /// The value. Its text is empty if there is a block.
    pub line: ValueLine,
    /// A value of several lines.
    pub block: Option<Block>,
}

/// Two fields of a context as one diff.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldDiff {
    /// The paths of both fields: `before → after`.
    pub name: String,
    /// Says that the old value is only the requester's claim, or which field is missing.
    pub note: String,
    pub block: Block,
    /// Whether it has line numbers and a summary, because it or the other values are long.
    pub is_numbered: bool,
}

impl Row {
    fn new(leaf: Leaf, highlighter: &Highlighter<'_>) -> Self {
        let Leaf { name, mut line, mut lines } = leaf;
        highlighter.mark(once(&mut line).chain(&mut lines));
        set_paths(&mut lines);
        let block = if lines.is_empty() { None } else { Some(Block::of_value(lines)) };
        Self { name, line, block }
    }

    fn lines_mut(&mut self) -> impl Iterator<Item = &mut ValueLine> {
        once(&mut self.line).chain(self.block.iter_mut().flat_map(|block| &mut block.lines))
    }
}

impl FieldDiff {
    /// Compares the two fields. `None` if the action has no `diff`, or both values are missing.
    fn new(
        old: Option<&Node>,
        new: Option<&Node>,
        rule: &ActionPolicy,
        highlighter: &Highlighter<'_>,
    ) -> Option<Self> {
        let [before, after] = rule.diff.as_slice() else { return None };
        if old.is_none() && new.is_none() {
            return None;
        }

        let mut diff = Diff::new(old, new, diff::TIMEOUT);
        // Each side by itself, or a removed line could split a match in the new value.
        for other_side in [Change::Removed, Change::Added] {
            highlighter.mark(diff.lines.iter_mut().filter(|line| line.change != other_side));
        }
        set_paths(&mut diff.lines);

        let claim = format!("\"{before}\" is the requester's claim, and is not verified");
        let note = match (old, new) {
            (None, _) => format!("The requester sent no \"{before}\""),
            (_, None) => format!("The requester sent no \"{after}\". {claim}"),
            (Some(_), Some(_)) => claim,
        };
        let block = Block::of_diff(diff);
        Some(Self { name: format!("{before} → {after}"), note, block, is_numbered: false })
    }
}

impl Parameters {
    pub fn new(context: &Context, rule: &ActionPolicy) -> Self {
        let highlighter = Highlighter::new(&rule.highlight);
        let (values, [old, new]) = split(context, rule);

        let mut rows: Vec<Row> =
            values.into_iter().map(|leaf| Row::new(leaf, &highlighter)).collect();
        let shell = rule.fields.iter().filter(|(_, kind)| *kind == field::FIELD_TYPE);
        let mut first: Vec<String> = shell.map(|(name, _)| name.clone()).collect();
        first.sort();
        sort(&mut rows, &[first, rule.required_context.clone()].concat());

        let diff = FieldDiff::new(old.as_ref(), new.as_ref(), rule, &highlighter);
        let mut parameters = Self { rows, diff };
        if parameters.screen_lines() > MAX_SHORT_SCREEN_LINES
            && let Some(diff) = &mut parameters.diff
        {
            diff.is_numbered = true;
            diff.block.number_lines();
        }
        parameters.set_anchors();
        parameters
    }

    fn set_anchors(&mut self) {
        let in_diff = self.diff.iter_mut().flat_map(|diff| &mut diff.block.lines);
        let lines = self.rows.iter_mut().flat_map(Row::lines_mut).chain(in_diff);
        let marked = lines.filter(|line| line.is_marked());
        for (anchor, line) in marked.enumerate() {
            line.anchor = Some(anchor);
        }
    }

    /// Roughly how many lines all names and values take on a phone.
    pub fn screen_lines(&self) -> usize {
        let rows =
            self.rows.iter().map(|row| screen_lines(&format!("{} {}", row.name, row.line.text)));
        let blocks = self.blocks().flat_map(|(_, block)| &block.lines).map(ValueLine::screen_lines);
        rows.chain(blocks).sum()
    }

    /// The number of marks in the highlighted lines, not counting the first of each line.
    pub fn additional_marks(&self) -> usize {
        self.highlighted().map(|(_, line)| line.marks().len().saturating_sub(1)).sum()
    }

    /// The blocks, with their names.
    pub fn blocks(&self) -> impl Iterator<Item = (&str, &Block)> {
        let rows = self.rows.iter().filter_map(|row| Some((&*row.name, row.block.as_ref()?)));
        self.diff.iter().map(|diff| (&*diff.name, &diff.block)).chain(rows)
    }

    /// The highlighted lines, each with its place: `sql, line 37`.
    fn highlighted(&self) -> impl Iterator<Item = (String, &ValueLine)> {
        let rows = self.rows.iter().filter(|row| row.line.is_highlighted);
        let blocks = self.blocks().flat_map(|(name, block)| {
            // Every line repeats the name, whose length the requester chooses.
            let name = excerpt(name, 0);
            block.lines.iter().filter(|line| line.is_highlighted).map(move |line| {
                let place = line.place();
                if place.is_empty() {
                    (name.clone(), line)
                } else {
                    (format!("{name}, {place}"), line)
                }
            })
        });
        rows.map(|row| (excerpt(&row.name, 0), &row.line)).chain(blocks)
    }
}

/// A row before its layout.
struct Leaf {
    name: String,
    line: ValueLine,
    lines: Vec<ValueLine>,
}

/// The values for rows, and the two for the action's diff.
fn split(context: &Context, rule: &ActionPolicy) -> (Vec<Leaf>, [Option<Node>; 2]) {
    let mut fields = tree::parse(context, rule);
    let sides = match rule.diff.as_slice() {
        [before, after] => [before, after].map(|path| context::take(&mut fields, path)),
        _ => [None, None],
    };

    let mut leaves = Vec::new();
    for (name, node) in &fields {
        match context::commands(context, rule, name) {
            Some(commands) => {
                let lines = commands.into_iter().map(command_line).collect();
                leaves.push(Leaf { name: field_name(name), line: ValueLine::default(), lines })
            }
            None => flatten(field_name(name), name, node, &mut leaves),
        }
    }
    (leaves, sides)
}

fn command_line(command: CommandLine) -> ValueLine {
    ValueLine {
        text: exact_line(&command.source),
        source: command.source,
        number: Some(command.number),
        is_highlighted: command.is_dangerous,
        is_command: true,
        is_verbatim: true,
        ..ValueLine::default()
    }
}

/// `name` is the escaped path, and `source` the same without escapes.
fn flatten(name: String, source: &str, node: &Node, leaves: &mut Vec<Leaf>) {
    let (text, value, lines) = match (node, node.scalar()) {
        (_, Some(value)) => (node.scalar_text(|_| false), value.to_owned(), Vec::new()),
        (Node::Object { fields, .. }, None) if name.len() <= MAX_PATH_BYTES => {
            for (field, node) in fields {
                let name = format!("{name}.{}", field_name(field));
                flatten(name, &format!("{source}.{field}"), node, leaves);
            }
            return;
        }
        (_, None) => match inline_list(node) {
            Some((text, value)) => (text, value, Vec::new()),
            None => (String::new(), String::new(), node.lines(Label::None, 0)),
        },
    };
    let line = ValueLine { text, source: format!("{source}: {value}"), ..ValueLine::default() };
    leaves.push(Leaf { name, line, lines });
}

/// A short list of scalars on one line, and its items without escapes.
fn inline_list(node: &Node) -> Option<(String, String)> {
    let Node::List(items) = node else { return None };
    let sources: Vec<&str> = items.iter().map(Node::scalar).collect::<Option<_>>()?;
    let texts: Vec<String> = items.iter().map(|item| item.scalar_text(|_| true)).collect();
    let text = format!("[{}]", texts.join(", "));
    (text.len() <= MAX_INLINE_LIST_BYTES).then(|| (text, sources.join(" ")))
}

/// Whether a row's name is this path, or a field below it.
pub(super) fn is_within(name: &str, path: &str) -> bool {
    name.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// `required` has names of fields, or paths.
fn sort(rows: &mut [Row], required: &[String]) {
    let required: Vec<[String; 2]> =
        required.iter().map(|path| [field_name(path), path.to_owned()]).collect();
    rows.sort_by_cached_key(|row| {
        let rank =
            required.iter().position(|paths| paths.iter().any(|path| is_within(&row.name, path)));
        let is_long = row.block.is_some() || row.line.text.len() > MAX_SHORT_VALUE_BYTES;
        (rank.unwrap_or(required.len()), rank.is_none() && is_long)
    });
}

#[cfg(test)]
mod fuzz_tests;
#[cfg(test)]
pub(super) mod tests;
