//! Routine requests: those that a person may approve in a chat's dialog. A dialog has only plain
//! text, is read in passing, and passes through the chat's servers.

use approval_api::{
    digest::Context,
    json::{Children, Lists, Tree},
    proto::{ActionPolicy, Approval},
};
use approval_shell::field;

use super::parameters::{Parameters, Row};

const MAX_LINES: usize = 40;

/// Below the 3,000 characters that Slack allows in a text.
pub const MAX_CHARS: usize = 2_800;

/// A larger context is not even laid out. JSON needs at most six bytes for a character.
const MAX_CONTEXT_BYTES: usize = 6 * MAX_CHARS;

/// Why a request needs its own page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotRoutine {
    HighSeverity,
    /// It has a warning or a label, as those that "Select all" leaves out.
    Flagged,
    /// Plain text cannot mark the changes.
    Diff,
    /// A command can hold a secret under any name, so it must not leave the service.
    ShellCommand,
    /// The same goes for the query of a proxied request.
    Query,
    TooLong,
}

impl NotRoutine {
    /// Continues a sentence after "because".
    pub fn cause(self) -> &'static str {
        match self {
            Self::HighSeverity => "it has high severity",
            Self::Flagged => "it has a warning or a flag",
            Self::Diff => "it has a diff",
            Self::ShellCommand => "it runs a shell command",
            Self::Query => "its URL has a query",
            Self::TooLong => "it is too long to show here in full",
        }
    }
}

/// All parameters of a routine request, escaped, with a line for each value. Empty if it has none.
/// `approval` must have the reader's notices.
pub fn parameters(
    approval: &Approval,
    context: &Context,
    rule: &ActionPolicy,
) -> Result<String, NotRoutine> {
    if approval.has_high_severity() {
        return Err(NotRoutine::HighSeverity);
    }
    if approval.notices().iter().any(|notice| notice.warning || !notice.label.is_empty()) {
        return Err(NotRoutine::Flagged);
    }
    if !rule.diff.is_empty() {
        return Err(NotRoutine::Diff);
    }
    if rule.fields.values().any(|kind| kind == field::FIELD_TYPE) {
        return Err(NotRoutine::ShellCommand);
    }
    if context.as_str().len() > MAX_CONTEXT_BYTES {
        return Err(NotRoutine::TooLong);
    }
    if has_query(context) {
        return Err(NotRoutine::Query);
    }

    let text = plain_text(&Parameters::new(context, rule).rows);
    if is_short(&text) { Ok(text) } else { Err(NotRoutine::TooLong) }
}

/// Whether a text has at most 40 lines and [`MAX_CHARS`].
pub fn is_short(text: &str) -> bool {
    text.lines().count() <= MAX_LINES && text.chars().count() <= MAX_CHARS
}

fn has_query(context: &Context) -> bool {
    let Children::Fields(fields) = Tree::of_context(context, Lists::Skip).children else {
        return false;
    };
    match fields.get("request").map(|request| &request.children) {
        Some(Children::Fields(request)) => request.contains_key("query"),
        Some(Children::Items(_) | Children::None) | None => false,
    }
}

/// The lines of a block are indented, and those of a string have a bar, so that none looks like
/// another parameter.
fn plain_text(rows: &[Row]) -> String {
    let mut lines = Vec::new();
    for Row { name, line, block } in rows {
        let Some(block) = block else {
            lines.push(format!("{name}: {}", line.text));
            continue;
        };

        lines.push(format!("{name}:"));
        for line in &block.lines {
            let bar = if line.is_verbatim { "| " } else { "" };
            lines.push(format!("  {}{bar}{}", line.indent(), line.text));
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use approval_api::proto::{Notice, ReaderView};
    use serde_json::{Value, json};

    use super::*;

    fn shown(context: &Value) -> Result<String, NotRoutine> {
        let context = Context::from_canonical(&context.to_string());
        parameters(&Approval::default(), &context, &ActionPolicy::default())
    }

    #[test]
    fn routine_string_cannot_imitate_another_parameter() {
        let context = json!({"n": 1, "sql": "DELETE FROM a\u{202e}\nn: 2"});
        assert_eq!(shown(&context).unwrap(), "n: 1\nsql:\n  | DELETE FROM a\\u{202e}\n  | n: 2");
    }

    #[test]
    fn routine_parameters_have_at_most_40_lines_and_2800_characters() {
        let fields = |count: usize| (0..count).map(|n| (format!("f{n}"), n)).collect::<Value>();
        assert_eq!(shown(&fields(40)).unwrap().lines().count(), 40);
        assert_eq!(shown(&fields(41)), Err(NotRoutine::TooLong));

        assert_eq!(shown(&json!({"a": "é".repeat(2_797)})).unwrap().chars().count(), 2_800);
        assert_eq!(shown(&json!({"a": "é".repeat(2_798)})), Err(NotRoutine::TooLong));
        assert_eq!(shown(&json!({"a": "\u{202e}".repeat(400)})), Err(NotRoutine::TooLong));
    }

    #[test]
    fn only_the_query_of_a_url_is_not_routine() {
        assert_eq!(shown(&json!({"request": {"query": "a=b"}})), Err(NotRoutine::Query));
        assert_eq!(shown(&json!({"query": "SELECT 1"})).unwrap(), "query: SELECT 1");
    }

    #[test]
    fn notice_without_a_warning_or_a_label_is_routine() {
        for (warning, label, expected) in [
            (false, "", Ok(String::new())),
            (true, "", Err(NotRoutine::Flagged)),
            (false, "Raw values", Err(NotRoutine::Flagged)),
        ] {
            let notices = vec![Notice { warning, label: label.to_owned(), ..Notice::default() }];
            let reader_view = Some(ReaderView { notices, ..ReaderView::default() });
            let approval = Approval { reader_view, ..Approval::default() };

            let context = Context::from_canonical("{}");
            assert_eq!(parameters(&approval, &context, &ActionPolicy::default()), expected);
        }
    }
}
