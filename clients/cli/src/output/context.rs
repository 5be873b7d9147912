//! Formats an approval's context for a terminal.

use anstyle::{AnsiColor, Style};
use approval_api::digest::Context;
use approval_display::json::escaped;
use approval_layout::{
    comparison::Comparison,
    parameters::{Change, FieldDiff, Parameters, Row, ValueLine},
};
use serde_json::{Map, Value};

use super::{LABEL, times};

/// Maximum length of a value that a prompt repeats.
const MAX_VALUE_BYTES: usize = 40;

/// Maximum length of a summary. Beyond it, the remaining fields are only counted.
const MAX_SUMMARY_BYTES: usize = 200;

/// How much of the comparison with an earlier request is printed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ComparisonDetail {
    Folded,
    Full,
}

/// Every value after its path. The first two columns of a block hold our marks, so that no line of
/// a value looks like a change or like another value.
pub(super) fn full(Parameters { rows, diff }: &Parameters) -> String {
    let mut lines = Vec::new();
    for Row { name, line, block: value } in rows {
        let flag = if line.is_highlighted { "! " } else { "" };
        let style = style(line);
        let space = if value.is_none() { " " } else { "" };
        lines.push(format!("{style}{flag}{name}:{space}{}{style:#}", line.text));
        lines.extend(value.iter().map(|value| block(&value.lines, false)));
    }
    if let Some(diff) = diff {
        lines.push(diff_heading(diff));
        lines.push(block(&diff.block.lines, diff.is_numbered));
    }
    if lines.is_empty() { "none".to_owned() } else { lines.join("\n") }
}

/// The first changed lines of a long diff. Empty for a short one.
pub(super) fn change_summary(diff: &FieldDiff) -> String {
    let Some(summary) = diff.change_summary() else { return String::new() };
    let mut lines = vec![diff_heading(diff)];
    for excerpt in &summary.excerpts {
        lines.push(format!("{} {}: {}", sign(excerpt.change), excerpt.place, excerpt.text));
    }
    if !summary.rest.is_empty() {
        lines.push(summary.rest);
    }
    lines.join("\n")
}

fn diff_heading(diff: &FieldDiff) -> String {
    format!("{}: {}. {}.", diff.name, diff.block.summary(), diff.note)
}

pub(super) fn comparison(comparison: &Comparison, detail: ComparisonDetail) -> String {
    let Comparison { heading, time, summary, changes, is_collapsed, .. } = comparison;
    let first_line = match time {
        Some(_) => format!("{heading}, {}: {summary}", times::moment(*time)),
        None => format!("{heading}: {summary}"),
    };
    if *is_collapsed && detail == ComparisonDetail::Folded {
        return format!("{first_line} {LABEL}(`show --full` prints the diff){LABEL:#}");
    }
    let mut lines = vec![first_line];
    for section in changes {
        if section.is_folded && detail == ComparisonDetail::Folded {
            let count = section.lines.len();
            lines.push(format!(
                "{LABEL}@@ {count} unchanged lines (`show --full` prints them){LABEL:#}"
            ));
        } else {
            lines.push(block(&section.lines, false));
        }
    }
    lines.join("\n")
}

fn block(lines: &[ValueLine], is_numbered: bool) -> String {
    let width = lines.iter().filter_map(|line| line.number).max().unwrap_or(0).to_string().len();
    let mut printed = Vec::new();
    for line in lines {
        let sign = sign(line.change);
        let flag = if line.is_highlighted { '!' } else { ' ' };
        let number = match line.number {
            Some(number) if is_numbered => format!("{number:>width$} "),
            _ => String::new(),
        };
        let bar = if line.is_verbatim { "| " } else { "" };
        let style = style(line);
        printed.push(format!(
            "{style}{sign}{flag}{number}{}{bar}{}{style:#}",
            line.indent(),
            line.text
        ));
    }
    printed.join("\n")
}

fn sign(change: Change) -> char {
    match change {
        Change::Same => ' ',
        Change::Removed => '-',
        Change::Added => '+',
    }
}

fn style(line: &ValueLine) -> Style {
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
        assert_eq!(full(&Parameters::new(&context, &Default::default())), expected);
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
