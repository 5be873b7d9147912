//! A context as a tree of values, and a value as indented lines.
//!
//! Two different values never have the same lines: strings that could pass for another value are
//! quoted, and so are names that could pass for a path.

use std::{collections::BTreeMap, ops::Range};

use approval_api::{
    digest::Context,
    escape::{Sentence, exact_line},
    json::{Children, Lists, Tree},
    proto::ActionPolicy,
};
use approval_display::context::{self, JsonNode, field_name, quote, single_line_string};

/// The width of a value on a phone.
const SCREEN_LINE_BYTES: usize = 40;

/// Ends the last line of a string with a final newline. In a value, this character is escaped.
pub(super) const FINAL_NEWLINE_MARK: char = '↵';

pub(super) type Fields = BTreeMap<String, Node>;

/// A JSON value.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Node {
    /// A number with all its digits, a boolean or null. It needs no escaping.
    Literal(String),
    String(String),
    List(Vec<Node>),
    /// If `is_encoded`, the context holds the object as a JSON string.
    Object {
        fields: Fields,
        is_encoded: bool,
    },
}

/// What introduces a value.
#[derive(Clone, Copy)]
pub(super) enum Label<'a> {
    None,
    Field(&'a str),
    Item,
}

/// Which side of a diff has a line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Change {
    /// Both sides have the line, or it is not part of a diff.
    #[default]
    Same,
    Removed,
    Added,
}

/// One line of a value. Show its marks apart from its text, so that no text can imitate them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ValueLine {
    pub change: Change,
    /// The line's text, escaped and without line breaks.
    pub text: String,
    /// The line's number, from 1, in a multi-line string or a long diff. Only a string's removed
    /// line has its number in the old value.
    pub number: Option<usize>,
    /// A number that is unique in the request. Only changed and highlighted lines have one.
    pub anchor: Option<usize>,
    /// Whether the line is part of a multi-line string. Unmarked, such lines look like fields.
    pub is_verbatim: bool,
    /// Whether it contains one of the policy's `highlight` strings, or a dangerous command.
    pub is_highlighted: bool,
    /// Whether it is part of a shell command, whose words must not be broken.
    pub is_command: bool,
    /// The bytes of `text` that changed. May be empty.
    pub(super) emphasis: Range<usize>,
    /// One entry for each `highlight` string that it contains.
    pub(super) matches: Vec<LineMatch>,
    pub(super) depth: usize,
    /// How many list items start on this line.
    pub(super) bullets: usize,
    /// The text before escaping and quoting.
    pub(super) source: String,
    /// The name of the field that starts on this line, not escaped.
    pub(super) key: Option<String>,
    /// The line's escaped [path](crate::key_paths) within its block. Only changed and highlighted
    /// lines have one.
    pub(super) path: String,
}

/// Where one of the strings is in a line's escaped text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LineMatch {
    pub(super) pattern: String,
    pub(super) ranges: Vec<Range<usize>>,
    /// Whether `ranges` has every occurrence. It lacks those with an escape or extra spaces.
    pub(super) is_complete: bool,
}

/// The ranges of all these matches, in order and without overlaps.
pub(super) fn merged_ranges(matches: &[LineMatch]) -> Vec<Range<usize>> {
    let mut ranges: Vec<_> = matches.iter().flat_map(|found| found.ranges.clone()).collect();
    ranges.sort_by_key(|range| range.start);
    let mut merged: Vec<Range<usize>> = Vec::new();
    for range in ranges {
        match merged.last_mut() {
            Some(last) if range.start <= last.end => last.end = last.end.max(range.end),
            _ => merged.push(range),
        }
    }
    merged
}

impl ValueLine {
    /// Roughly how many lines it takes on a phone.
    pub fn screen_lines(&self) -> usize {
        screen_lines(&self.text)
    }

    /// The bytes of `text` to mark, in order: the highlights, or else the words that changed.
    pub fn marks(&self) -> Vec<Range<usize>> {
        if self.matches.is_empty() && !self.emphasis.is_empty() {
            return vec![self.emphasis.clone()];
        }
        merged_ranges(&self.matches)
    }

    /// Whether it is changed or highlighted, so that a summary may quote it.
    pub(super) fn is_marked(&self) -> bool {
        self.is_highlighted || self.change != Change::Same
    }

    /// Where it is in its block: `payments.value, line 37`. Empty if neither part is known.
    pub(super) fn place(&self) -> String {
        match (self.path.as_str(), self.number) {
            (path, None) => path.to_owned(),
            ("", Some(number)) => format!("line {number}"),
            (path, Some(number)) => format!("{path}, line {number}"),
        }
    }

    /// The indentation and the bullets that precede the text.
    pub fn indent(&self) -> String {
        "  ".repeat(self.depth) + &"• ".repeat(self.bullets)
    }
}

/// Roughly how many lines a text takes on a phone.
pub fn screen_lines(text: &str) -> usize {
    text.split('\n').map(|line| line.len().div_ceil(SCREEN_LINE_BYTES).max(1)).sum()
}

/// The fields of a context, with amounts as money: `14.99 EUR (sent as 1499)`.
pub(super) fn parse(context: &Context, rule: &ActionPolicy) -> Fields {
    context::with_fields(context, Lists::Split, |fields| {
        let mut nodes: Fields =
            fields.iter().map(|(name, value)| (name.to_string(), Node::new(value))).collect();
        for (name, amount) in context::amounts(&fields, rule) {
            nodes.insert(name, Node::Literal(amount));
        }
        nodes
    })
}

impl JsonNode for Node {
    type Name = String;

    fn fields_mut(&mut self) -> Option<&mut Fields> {
        match self {
            Self::Object { fields, .. } => Some(fields),
            Self::Literal(_) | Self::String(_) | Self::List(_) => None,
        }
    }
}

impl Node {
    fn new(value: &Tree<'_>) -> Self {
        match &value.children {
            Children::Fields(fields) => Self::Object {
                fields: fields
                    .iter()
                    .map(|(name, field)| (name.to_string(), Self::new(field)))
                    .collect(),
                is_encoded: value.text.starts_with('"'),
            },
            Children::Items(items) => Self::List(items.iter().map(Self::new).collect()),
            Children::None => match value.string() {
                Some(string) => Self::String(string.into_owned()),
                None => Self::Literal(Sentence(value.text).to_string()),
            },
        }
    }

    /// The unescaped text of a value that takes one line. `None` for all others.
    pub(super) fn scalar(&self) -> Option<&str> {
        match self {
            Self::Literal(text) => Some(text),
            Self::String(text) => Some(text.as_str()).filter(|text| !text.contains('\n')),
            Self::List(items) => items.is_empty().then_some("[]"),
            Self::Object { fields, .. } => fields.is_empty().then_some("{}"),
        }
    }

    /// The escaped text of a [scalar](Self::scalar). A string is quoted if `must_quote` says so, or
    /// if it looks like another value.
    pub(super) fn scalar_text(&self, must_quote: impl Fn(&str) -> bool) -> String {
        let Self::String(text) = self else { return self.scalar().unwrap_or_default().to_owned() };
        if must_quote(text) { quote(text) } else { single_line_string(text) }
    }

    pub(super) fn lines(&self, label: Label<'_>, depth: usize) -> Vec<ValueLine> {
        let mut lines = Vec::new();
        self.push_lines(label, depth, &mut lines);
        lines
    }

    fn push_lines(&self, label: Label<'_>, depth: usize, lines: &mut Vec<ValueLine>) {
        lines.extend(self.first_line(label, depth));
        let depth = label.inner_depth(depth);
        match self {
            Self::String(text) if text.contains('\n') => {
                lines.extend(text.split_terminator('\n').zip(1..).map(|(line, number)| {
                    ValueLine {
                        text: exact_line(line),
                        source: line.to_owned(),
                        number: Some(number),
                        is_verbatim: true,
                        depth,
                        ..ValueLine::default()
                    }
                }));
                if text.ends_with('\n')
                    && let Some(last) = lines.last_mut()
                {
                    last.text.push(FINAL_NEWLINE_MARK);
                }
            }
            Self::List(items) => {
                items.iter().for_each(|item| item.push_lines(Label::Item, depth, lines));
            }
            Self::Object { fields, .. } => {
                for (name, node) in fields {
                    node.push_lines(Label::Field(name), depth, lines);
                }
            }
            Self::Literal(_) | Self::String(_) => {}
        }
    }

    /// The line with the label, and with the value if that is a scalar. `None`: there is neither.
    pub(super) fn first_line(&self, label: Label<'_>, depth: usize) -> Option<ValueLine> {
        let (text, source) = match (label, self.scalar()) {
            (Label::None, None) => return None,
            (Label::Item, None) => Default::default(),
            (Label::None | Label::Item, Some(source)) => {
                (self.scalar_text(looks_structured), source.to_owned())
            }
            (Label::Field(name), Some(source)) => (
                format!("{}: {}", field_name(name), self.scalar_text(|_| false)),
                format!("{name}: {source}"),
            ),
            (Label::Field(name), None) => {
                let is_encoded = matches!(self, Self::Object { is_encoded: true, .. });
                let note = if is_encoded { " ⟨JSON⟩" } else { "" };
                (format!("{}:{note}", field_name(name)), format!("{name}:"))
            }
        };

        let bullets = usize::from(matches!(label, Label::Item));
        let key = match label {
            Label::Field(name) => Some(name.to_owned()),
            Label::None | Label::Item => None,
        };
        Some(ValueLine { text, source, key, depth, bullets, ..ValueLine::default() })
    }
}

/// Whether a string could pass for a field, a list item or a line of a multi-line string.
fn looks_structured(text: &str) -> bool {
    text.contains(": ") || text.ends_with(':') || text.starts_with(['•', '|'])
}

impl Label<'_> {
    /// The depth of the lines below this label.
    pub(super) fn inner_depth(self, depth: usize) -> usize {
        match self {
            Self::None => depth,
            Self::Field(_) | Self::Item => depth + 1,
        }
    }
}
