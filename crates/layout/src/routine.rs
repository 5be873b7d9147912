//! Routine requests: those that a person may approve in a chat's dialog. A dialog has only plain
//! text, is read in passing, and passes through the chat's servers.

use approval_api::{
    digest::Context,
    json::{Children, Lists, Tree},
    proto::{ActionPolicy, Approval, Notice, NoticeKind},
};
use approval_display::notices::{is_about_others, is_sent_back};
use approval_shell::field;
use unicode_bidi::{BidiClass, bidi_class};

use super::{
    comparison::Comparison,
    parameters::{Change, Parameters, Row, ValueLine},
    question::Question,
};

const MAX_LINES: usize = 40;

/// Below the 3,000 characters that Slack allows in a text.
pub const MAX_CHARS: usize = 2_800;

/// A larger context is not even laid out. JSON needs at most six bytes for a character.
const MAX_CONTEXT_BYTES: usize = 6 * MAX_CHARS;

/// A longer line may wrap on a phone.
const MAX_UNWRAPPED_BYTES: usize = 30;

/// Why a request needs its own page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotRoutine {
    HighSeverity,
    /// It has a notice that takes more than a dialog to judge.
    Notice,
    SeveralQuestions,
    /// It follows a request that was sent back, and that one is not routine.
    SentBackRequest,
    /// Plain text cannot mark the changes.
    Diff,
    /// A command can hold a secret under any name, so it must not leave the service.
    ShellCommand,
    /// The same goes for the query of a proxied request.
    Query,
    TooLong,
    /// The end of a wrapped line could look like another parameter.
    Ambiguous,
    /// Plain text cannot isolate it, so it would reorder the numbers and words around it.
    RightToLeft,
}

impl NotRoutine {
    /// Continues a sentence after "because".
    pub fn cause(self) -> &'static str {
        match self {
            Self::HighSeverity => "it has high severity",
            Self::Notice => "it has a warning that needs a closer look",
            Self::SeveralQuestions => "it follows several requests that were sent back",
            Self::SentBackRequest => "it follows a request that cannot be shown here",
            Self::Diff => "it has a diff",
            Self::ShellCommand => "it runs a shell command",
            Self::Query => "its URL has a query",
            Self::TooLong => "it is too long to show here in full",
            Self::Ambiguous => "part of a value could be mistaken for another parameter",
            Self::RightToLeft => "it has right-to-left text, which could appear out of order",
        }
    }
}

/// All parameters of a routine request, escaped, with a line for each value. Empty if it has none.
/// `approval` must have the reader's notices. `question` is one that the dialog shows, with its
/// [answer].
pub fn parameters(
    approval: &Approval,
    context: &Context,
    rule: &ActionPolicy,
    question: Option<&Question>,
) -> Result<String, NotRoutine> {
    if approval.has_high_severity() {
        return Err(NotRoutine::HighSeverity);
    }
    let is_allowed = |notice: &Notice| {
        is_routine(notice) || is_sent_back(notice) && question.is_some_and(|it| it.replaces(notice))
    };
    if !approval.notices().iter().all(is_allowed) {
        return Err(NotRoutine::Notice);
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

    checked(plain_text(&Parameters::new(context, rule).rows)?)
}

/// Whether a dialog may show *Approve* beside a notice. A dialog is for reading one request, so
/// this allows more than "Select all" does.
fn is_routine(notice: &Notice) -> bool {
    match notice.kind() {
        // It is emphasized if the run has failed, or its result is unknown.
        NoticeKind::AlreadyRan => !notice.emphasized,
        NoticeKind::DenialLifted | NoticeKind::LastRun | NoticeKind::WorkspaceUnregistered => true,

        // Some of these can also be about the operation itself.
        NoticeKind::RecentDenials
        | NoticeKind::RecentRevocation
        | NoticeKind::ActionChangeRequested
        | NoticeKind::EarlierRunFailed
        | NoticeKind::VariantRan => is_about_others(notice),

        _ => false,
    }
}

/// How a routine request differs from the last run of its series: a heading, and the lines of a
/// diff, which may be empty. The parameters alone would not show that a field was removed. `None`
/// if nothing has run.
pub fn changes(
    request: (&Approval, &Context),
    earlier: Option<(&Approval, &Context)>,
    rule: &ActionPolicy,
) -> Result<Option<(String, String)>, NotRoutine> {
    if request.0.last_run().is_none() {
        return Ok(None);
    }
    match earlier {
        Some((_, context)) if context.as_str().len() > MAX_CONTEXT_BYTES => {
            return Err(NotRoutine::TooLong);
        }
        Some((_, context)) if has_query(context) => return Err(NotRoutine::Query),
        Some(_) | None => {}
    }
    let Some(comparison) = Comparison::new(request, earlier, rule) else { return Ok(None) };
    diff(&comparison).map(Some)
}

/// What a request has changed since an approver's question, as headings with the lines of a diff.
/// `earlier` is the request that was sent back, and must be routine too, because the diff shows its
/// values.
pub fn answer(
    question: &Question,
    (earlier, earlier_context): (&Approval, &Context),
    earlier_rule: &ActionPolicy,
) -> Result<Vec<(String, String)>, NotRoutine> {
    // The approver's objection still applies.
    if question.unchanged.is_some() {
        return Err(NotRoutine::Notice);
    }
    parameters(earlier, earlier_context, earlier_rule, None)
        .map_err(|_| NotRoutine::SentBackRequest)?;

    let mut diffs = Vec::new();
    if let Some([old, new]) = &question.workspaces {
        let lines = checked(format!("- {old}\n+ {new}"))?;
        diffs.push(("The workspace has changed".to_owned(), lines));
    }
    if let Some(comparison) = &question.comparison {
        diffs.push(diff(comparison)?);
    }
    Ok(diffs)
}

fn diff(comparison: &Comparison) -> Result<(String, String), NotRoutine> {
    let mut lines = Vec::new();
    for line in comparison.changes.iter().flat_map(|section| &section.lines) {
        let sign = match line.change {
            Change::Same => "  ",
            Change::Removed => "- ",
            Change::Added => "+ ",
        };
        lines.push(block_line(sign, line)?);
    }

    let heading = format!("{}: {}", comparison.heading, comparison.summary);
    Ok((heading, checked(lines.join("\n"))?))
}

/// Refuses a text that a dialog cannot show in full and in order.
pub fn checked(text: String) -> Result<String, NotRoutine> {
    if !is_short(&text) {
        return Err(NotRoutine::TooLong);
    }
    if text.chars().any(|c| matches!(bidi_class(c), BidiClass::R | BidiClass::AL | BidiClass::AN)) {
        return Err(NotRoutine::RightToLeft);
    }
    Ok(text)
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
fn plain_text(rows: &[Row]) -> Result<String, NotRoutine> {
    let mut lines = Vec::new();
    for Row { name, line, block } in rows {
        let Some(block) = block else {
            lines.push(unambiguous(format!("{name}: {}", line.text), 1)?);
            continue;
        };

        lines.push(unambiguous(format!("{name}:"), 0)?);
        for line in &block.lines {
            lines.push(block_line("  ", line)?);
        }
    }
    Ok(lines.join("\n"))
}

fn block_line(prefix: &str, line: &ValueLine) -> Result<String, NotRoutine> {
    let bar = if line.is_verbatim { "| " } else { "" };
    let names = usize::from(!line.is_verbatim && !line.text.starts_with('"'));
    unambiguous(format!("{prefix}{}{bar}{}", line.indent(), line.text), names)
}

/// Refuses a line that may wrap and has more than `names` places that look like `name: value`.
fn unambiguous(line: String, names: usize) -> Result<String, NotRoutine> {
    if line.len() > MAX_UNWRAPPED_BYTES && line.matches(": ").count() > names {
        return Err(NotRoutine::Ambiguous);
    }
    Ok(line)
}

#[cfg(test)]
mod tests {
    use approval_api::proto::{NoticeScope, ReaderView};
    use serde_json::{Value, json};

    use super::*;

    fn shown(context: &Value) -> Result<String, NotRoutine> {
        let context = Context::from_canonical(&context.to_string());
        parameters(&Approval::default(), &context, &ActionPolicy::default(), None)
    }

    #[test]
    fn routine_string_cannot_imitate_another_parameter() {
        let context = json!({"n": 1, "sql": "DELETE FROM a\u{202e}\nn: 2"});
        assert_eq!(shown(&context).unwrap(), "n: 1\nsql:\n  | DELETE FROM a\\u{202e}\n  | n: 2");
    }

    #[test]
    fn line_that_may_wrap_into_another_parameter_is_not_routine() {
        let padded = "x".repeat(30) + " amount: 5";

        for context in [
            json!({"note": padded}),
            json!({"note": format!("a\n{padded}")}),
            json!({"notes": [padded, padded, padded, padded]}),
            json!({"items": [{"note": padded}]}),
            json!({padded.clone(): 1}),
        ] {
            assert_eq!(shown(&context), Err(NotRoutine::Ambiguous), "{context}");
        }
        assert!(shown(&json!({"note": "Re: order 5"})).is_ok());
        assert!(shown(&json!({"url": "https://shop.example/orders/1234567890"})).is_ok());
    }

    #[test]
    fn right_to_left_text_is_not_routine() {
        assert_eq!(shown(&json!({"move": "א 100 - 200"})), Err(NotRoutine::RightToLeft));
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
    fn only_the_listed_notices_leave_a_request_routine() {
        let notice = |kind: NoticeKind, scope: NoticeScope| Notice {
            kind: kind.into(),
            scope: scope.into(),
            ..Notice::default()
        };
        let ran = notice(NoticeKind::AlreadyRan, NoticeScope::Operation);
        let future_kind =
            Notice { kind: 999, ..notice(NoticeKind::Unspecified, NoticeScope::Action) };

        for (notice, expected) in [
            (Notice { warning: true, ..ran.clone() }, true),
            (Notice { emphasized: true, ..ran }, false),
            (notice(NoticeKind::DenialLifted, NoticeScope::Operation), true),
            (notice(NoticeKind::DeniedBefore, NoticeScope::Operation), false),
            (notice(NoticeKind::EarlierRunFailed, NoticeScope::Action), true),
            (notice(NoticeKind::EarlierRunFailed, NoticeScope::Operation), false),
            (notice(NoticeKind::RawValues, NoticeScope::Request), false),
            (future_kind, false),
        ] {
            let notices = vec![notice.clone()];
            let reader_view = Some(ReaderView { notices, ..ReaderView::default() });
            let approval = Approval { reader_view, ..Approval::default() };

            let shown =
                parameters(&approval, &Context::from_canonical("{}"), &Default::default(), None);
            assert_eq!(shown.is_ok(), expected, "{notice:?}");
        }
    }
}
