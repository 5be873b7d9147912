//! A field of the type `"shell"` in titles and warnings.

use approval_api::escape::{exact_line, quoted};
use approval_shell::{RuleSet, field::ShellLine, shorten_placeholders};
use serde_json::{Map, Value};

use super::{MAX_VALUE_CHARS, Style, abbreviate};

/// Maximum length of a line or a command in a title or a warning. The page shows all of it.
const MAX_COMMAND_CHARS: usize = 120;

/// A shell rule that matches a command of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShellWarning {
    pub rule: String,
    /// The effect of the matching commands, without a final period: `Destroys infrastructure`.
    pub message: String,
    /// The first command that matches, escaped and shortened.
    pub command: String,
    /// Only the literal words of its pattern, for messages that leave the service.
    pub words: String,
    /// How many commands match.
    pub count: usize,
}

/// The analysis of one field.
#[derive(Debug, Default)]
pub(super) struct ShellField {
    pub(super) warnings: Vec<ShellWarning>,
    /// How many of its [pieces](ShellLine::pieces) are part of a match.
    pub(super) matched_pieces: usize,
    /// Whether it is one line that needs no shortening.
    pub(super) is_whole: bool,
    /// The line, or its worst command if the line is long.
    shown: String,
    directory: Option<String>,
    /// The commands and the matches outside `shown`.
    omitted: (usize, usize),
}

impl ShellField {
    pub(super) fn new(context: &Map<String, Value>, field: &str, rules: &RuleSet) -> Self {
        let source = context.get(field).and_then(Value::as_str).unwrap_or_default();
        let is_whole = source.chars().count() <= MAX_COMMAND_CHARS && !source.contains('\n');
        let line = ShellLine::parse_with(context, field, rules);
        let matches = line.as_ref().map(ShellLine::rules).unwrap_or_default();
        let Some((line, worst)) = line.zip(matches.first()) else {
            return Self { is_whole, shown: source.to_owned(), ..Self::default() };
        };

        let is_short = shorten_placeholders(source).chars().count() <= MAX_COMMAND_CHARS;
        let (shown, omitted) =
            if is_short { (source, (0, 0)) } else { (worst.first, line.others()) };
        let warnings = matches.into_iter().map(|found| ShellWarning {
            rule: found.rule.id.to_string(),
            message: found.rule.message.to_string(),
            words: found.words,
            command: shorten(found.first, plain_or_quoted(found.first)),
            count: found.count,
        });

        Self {
            warnings: warnings.collect(),
            matched_pieces: line.pieces().iter().filter(|(.., is_match)| *is_match).count(),
            shown: shown.to_owned(),
            directory: line.directory.map(str::to_owned),
            omitted,
            is_whole,
        }
    }

    /// `Destroys infrastructure: terraform destroy`. Masking misses some secrets, so this has no
    /// text of the line.
    pub(super) fn effects(&self) -> String {
        let effects: Vec<_> = self
            .warnings
            .iter()
            .map(|found| format!("{}: {}", found.message, found.words))
            .collect();
        if effects.is_empty() { "A shell command".to_owned() } else { effects.join("; ") }
    }

    /// The whole line if it is short, or else `terraform destroy, in /srv, and 6 more commands`.
    /// `None` if the field is empty or no string.
    pub(super) fn render(&self, style: Style) -> Option<String> {
        let format = match style.command {
            _ if self.shown.is_empty() => return None,
            Some(format) => format,
            None if self.warnings.is_empty() => quoted,
            None => plain_or_quoted(&self.shown),
        };
        let mut part = shorten(&self.shown, format);
        if let Some(directory) = &self.directory {
            part += &format!(", in {}", abbreviate(directory, MAX_VALUE_CHARS, style.name));
        }

        Some(match self.omitted {
            (0, 0) => part,
            (commands, 0) => format!("{part}, and {commands} more command{}", plural(commands)),
            (0, matches) => {
                format!("{part}, with {matches} more dangerous part{}", plural(matches))
            }
            (commands, matches) => {
                format!(
                    "{part}, and {commands} more command{} ({matches} dangerous)",
                    plural(commands)
                )
            }
        })
    }
}

/// A command needs no quotes if it has nothing that separates the parts of a title.
fn plain_or_quoted(source: &str) -> fn(&str) -> String {
    let is_plain = source.chars().all(|c| c.is_ascii_alphanumeric() || " -_./=:@~*+$".contains(c));
    if is_plain { exact_line } else { quoted }
}

fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

/// Placeholders go first, because they tell an approver nothing.
fn shorten(source: &str, name: fn(&str) -> String) -> String {
    if source.chars().count() <= MAX_COMMAND_CHARS {
        return name(source);
    }
    abbreviate(&shorten_placeholders(source), MAX_COMMAND_CHARS, name)
}
