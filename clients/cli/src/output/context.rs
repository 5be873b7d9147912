//! Formats an approval's context for a terminal.

use approval_api::{
    digest::Context,
    display::parameters::{Row, rows},
};
use serde_json::{Map, Value};

use super::json::escaped;

/// The longest value that a question repeats.
const MAX_VALUE_BYTES: usize = 40;

/// The longest summary. Beyond this length it only counts members.
const MAX_SUMMARY_BYTES: usize = 200;

/// Every value after its path. Each line of a text with several has a mark, so that none looks like
/// another value.
pub(super) fn full(context: &Context, required: &[String]) -> String {
    let line = |Row { name, value, .. }: Row| match value.contains('\n') {
        true => format!("{name}:\n  | {}", value.replace('\n', "\n  | ")),
        false => format!("{name}: {value}"),
    };
    let lines: Vec<String> = rows(context, None, required).into_iter().map(line).collect();
    if lines.is_empty() { "none".to_owned() } else { lines.join("\n") }
}

/// The context in a question: short values in full, long ones by their size. Members that the
/// policy requires come first, so that others cannot push them out. Empty if there are none.
pub(super) fn summary(context: &Context, required: &[String]) -> String {
    // It was encoded by this program, so it can be read.
    let context: Map<String, Value> = serde_json::from_str(context.as_str()).unwrap_or_default();
    let (mut members, mut length) = (Vec::new(), 0);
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
        Value::Object(members) => format!("{{{} members}}", members.len()),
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
        assert_eq!(full(&context, &[]), expected);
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
