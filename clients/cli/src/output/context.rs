//! Formats an approval's context for a terminal.

use anstyle::{AnsiColor, Style};
use approval_api::digest::Context;
use approval_client::proto::ActionPolicy;
use approval_display::{
    block::Block,
    parameters::{Change, FieldDiff, Line, Parameters, Row},
};
use serde_json::{Map, Value};

use super::{LABEL, json::escaped};

/// Maximum length of a value that a prompt repeats.
const MAX_VALUE_BYTES: usize = 40;

/// Maximum length of a summary. Beyond it, the remaining fields are only counted.
const MAX_SUMMARY_BYTES: usize = 200;

/// Whether the unchanged lines of diffs are left out. All other values are always printed in full.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unchanged {
    Folded,
    Shown,
}

/// Every value after its path. The first two columns of a block hold our marks, so that no line of
/// a value looks like a change or like another value.
pub(super) fn full(context: &Context, rule: &ActionPolicy, unchanged: Unchanged) -> String {
    let Parameters { rows, diff } = Parameters::new(context, rule);
    let mut lines = Vec::new();
    for Row { name, line, block: value } in &rows {
        let flag = if line.is_highlighted { "! " } else { "" };
        let style = style(line);
        let space = if value.is_none() { " " } else { "" };
        lines.push(format!("{style}{flag}{name}:{space}{}{style:#}", line.text));
        lines.extend(value.iter().map(|value| block(value, Unchanged::Shown)));
    }
    if let Some(FieldDiff { name, note, block: changes }) = &diff {
        lines.push(format!("{name}: {}. {note}.", changes.summary()));
        lines.push(block(changes, unchanged));
    }
    if lines.is_empty() { "none".to_owned() } else { lines.join("\n") }
}

pub(super) fn block(block: &Block, unchanged: Unchanged) -> String {
    let mut lines = Vec::new();
    for section in &block.sections {
        if section.is_folded && unchanged == Unchanged::Folded {
            let label = block.fold_label(section);
            lines.push(format!("{LABEL}@@ {label} (`show --full` prints them){LABEL:#}"));
            continue;
        }
        lines.extend(section.lines.iter().map(|line| {
            let sign = match line.change {
                Change::Same => ' ',
                Change::Removed => '-',
                Change::Added => '+',
            };
            let flag = if line.is_highlighted { '!' } else { ' ' };
            let bar = if line.is_verbatim() { "| " } else { "" };
            let style = style(line);
            format!("{style}{sign}{flag}{}{bar}{}{style:#}", line.indent(), line.text)
        }));
    }
    lines.join("\n")
}

fn style(line: &Line) -> Style {
    let style = match line.change {
        Change::Removed => AnsiColor::Red.on_default(),
        Change::Added => AnsiColor::Green.on_default(),
        Change::Same if line.is_highlighted => AnsiColor::Yellow.on_default(),
        Change::Same => Style::new(),
    };
    if line.is_highlighted { style.bold() } else { style }
}

/// The context in a prompt: short values in full, long ones by their size. Fields that the policy
/// requires come first, so that others cannot push them out. Empty if there are none.
pub(super) fn summary(context: &Context, required: &[String]) -> String {
    // This binary encoded it, so it always parses.
    let context: Map<String, Value> = serde_json::from_str(context.as_str()).unwrap_or_default();
    let mut members = Vec::new();
    let mut length = 0;
    let (first, rest): (Vec<_>, Vec<_>) =
        context.iter().partition(|(name, _)| required.contains(name));
    for (name, value) in first.into_iter().chain(rest) {
        let member = format!("{}: {}", Value::from(name.as_str()), abbreviate(value));
        length += member.len();
        if length > MAX_SUMMARY_BYTES {
            members.push(format!("{} more", context.len() - members.len()));
            break;
        }
        members.push(member);
    }
    if members.is_empty() { String::new() } else { escaped(&format!("{{{}}}", members.join(", "))) }
}

fn abbreviate(value: &Value) -> String {
    let line = value.to_string();
    match value {
        _ if line.len() <= MAX_VALUE_BYTES => line,
        Value::Array(items) => format!("[{} items]", items.len()),
        Value::Object(members) => format!("{{{} fields}}", members.len()),
        _ => {
            let start: String = line.chars().take(MAX_VALUE_BYTES / 2).collect();
            format!("{start}…\" ({} characters)", line.chars().count())
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn context(members: &Value) -> Context {
        Context::from_canonical(&members.to_string())
    }

    #[test]
    fn multiline_string_cannot_imitate_another_field() {
        let sql = "DELETE FROM a\n    WHERE id = 1\u{202e}\nn: 2";
        let context = context(&json!({"n": 1, "sql": sql}));
        let expected = r"n: 1
sql:
  | DELETE FROM a
  |     WHERE id = 1\u{202e}
  | n: 2";
        assert_eq!(full(&context, &ActionPolicy::default(), Unchanged::Shown), expected);
    }

    #[test]
    fn summary_shows_short_values_and_abbreviates_long_ones() {
        assert_eq!(summary(&context(&json!({})), &[]), "");
        let long = json!({
            "ids": vec![1_000_000; 32_000],
            "name": "prod\u{202e}",
            "note": "x".repeat(1_000),
        });
        let expected = format!(
            r#"{{"ids": [32000 items], "name": "prod\u202e", "note": "{}…" (1002 characters)}}"#,
            "x".repeat(19)
        );
        assert_eq!(summary(&context(&long), &[]), expected);
        let many: Map<_, _> =
            (0..1_000).map(|number| (format!("m{number:03}"), json!(true))).collect();
        let summary = summary(&context(&many.into()), &["m700".to_owned()]);
        assert!(summary.starts_with(r#"{"m700": true, "m000": true, "#), "{summary}");
        assert!(summary.ends_with(r#""m014": true, 984 more}"#), "{summary}");
    }
}
