//! A field of the type `"shell"` in a title.

use approval_api::escape::exact_line;
use approval_shell::{RuleSet, field::ShellLine, shorten_placeholders};
use serde_json::{Map, Value};

use super::{Detail, MAX_VALUE_CHARS, abbreviate};

/// Maximum length of a line or a command in a title or a warning. The page shows all of it.
const MAX_COMMAND_CHARS: usize = 120;

/// `None` if the field is no string. `name` formats a value.
pub(super) fn render(
    context: &Map<String, Value>,
    field: &str,
    rules: &RuleSet,
    name: fn(&str) -> String,
    detail: Detail,
) -> Option<String> {
    let line = ShellLine::parse_with(context, field, rules);
    if detail == Detail::Message {
        return Some(effects(line.as_ref()));
    }
    let source = context.get(field)?.as_str().filter(|source| !source.is_empty())?;
    let dangerous = line.and_then(|line| dangerous_part(&line, name));
    Some(dangerous.unwrap_or_else(|| shorten(source, name)))
}

/// `Destroys infrastructure: terraform destroy`. Masking misses some secrets, so this has no text
/// of the line.
fn effects(line: Option<&ShellLine<'_>>) -> String {
    let rules = line.into_iter().flat_map(ShellLine::rules);
    let effects: Vec<_> =
        rules.map(|found| format!("{}: {}", found.rule.sentence, found.words)).collect();
    if effects.is_empty() { "A shell command".to_owned() } else { effects.join("; ") }
}

/// The whole line if it is short, or else `terraform destroy, in /srv/infra, and 6 more commands`.
/// `None` if no rule matches.
fn dangerous_part(line: &ShellLine<'_>, name: fn(&str) -> String) -> Option<String> {
    let worst = line.rules().first()?.first;
    let is_short = shorten_placeholders(line.source).chars().count() <= MAX_COMMAND_CHARS;
    let (shown, omitted) = if is_short { (line.source, (0, 0)) } else { (worst, line.others()) };
    let mut part = command(shown, name);
    if let Some(directory) = line.directory {
        part += &format!(", in {}", abbreviate(directory, MAX_VALUE_CHARS, name));
    }
    let plural = |count| if count == 1 { "" } else { "s" };
    Some(match omitted {
        (0, 0) => part,
        (commands, 0) => format!("{part}, and {commands} more command{}", plural(commands)),
        (0, matches) => format!("{part}, with {matches} more dangerous part{}", plural(matches)),
        (commands, matches) => {
            format!("{part}, and {commands} more command{} ({matches} dangerous)", plural(commands))
        }
    })
}

/// A command needs no quotes if it has nothing that separates the parts of a title.
pub(crate) fn command(source: &str, name: fn(&str) -> String) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || " -_./=:@~*+$".contains(c);
    let format = if source.chars().all(is_plain) { exact_line } else { name };
    shorten(source, format)
}

/// Placeholders go first, because they tell an approver nothing.
fn shorten(source: &str, name: fn(&str) -> String) -> String {
    if source.chars().count() <= MAX_COMMAND_CHARS {
        return name(source);
    }
    abbreviate(&shorten_placeholders(source), MAX_COMMAND_CHARS, name)
}
