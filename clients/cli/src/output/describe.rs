//! Formats an approval for a terminal. Nothing of the request itself is left out.

use std::{collections::HashMap, fmt::Write, io, os::fd::AsFd};

use approval_api::{
    digest::{Context, RequestHash},
    ellipsis::{Keep, ellipsize},
    escape::{Visible, prose, quoted},
    names::{Action, WorkspaceId},
};
use approval_client::proto::{self, ActionPolicy, Approval, ApprovalState, Eligibility, Notice};
use approval_display as display;
use approval_display::{StatusLine, ineligible, requester, short_id};
use approval_layout::{comparison::Comparison, parameters::Parameters, question::Question};
use jiff::{Timestamp, tz::TimeZone};

use super::{
    LABEL, TITLE, colour,
    context::{self, ComparisonDetail},
    page, times,
    wrap::{INDENT, wrapped},
};
use crate::exit::{CommandFailure, Exit};

/// The length of a reason in a list: two lines.
const MAX_REASON_CHARS: usize = 130;

/// What the earlier requests add to the notices that quote them.
#[derive(Default)]
pub(crate) struct Rejected {
    /// Escaped lines such as `Denied: Delete payments-prod in ops`, by the ids of their requests.
    pub(super) titles: HashMap<String, String>,
    /// The questions with which approvers sent the closest requests back.
    pub(super) questions: Vec<Question>,
    /// The ids of the other requests that were sent back.
    pub(super) other_sent_back: Vec<String>,
}

/// An approval as `show` and `approve` print it.
pub(crate) struct Description {
    body: String,
    /// The summary of a long diff.
    footer: String,
}

impl Description {
    /// The footer follows the pager, so that a reader who skips the rest still sees it.
    pub(crate) fn print(&self, stream: impl AsFd, mut out: impl io::Write) -> io::Result<()> {
        page::print(&self.body, &stream, &mut out)?;
        out.write_all(wrapped(&self.footer, &stream).as_bytes())?;
        out.flush()
    }
}

/// Compares an approval with the earlier one, if there is one.
pub(crate) fn compare(
    approval: &Approval,
    earlier: Option<&Approval>,
    rule: &ActionPolicy,
) -> Result<Option<Comparison>, CommandFailure> {
    let earlier_context = earlier.map(canonical).transpose()?;
    let earlier = earlier.zip(earlier_context.as_ref());
    Ok(Comparison::new((approval, &canonical(approval)?), earlier, rule))
}

/// The question with which an approver sent a request back, and what `approval` has changed.
pub(super) fn question_about(
    approval: &Approval,
    sent_back: &Approval,
    rule: &ActionPolicy,
) -> Result<Question, CommandFailure> {
    Ok(Question::new(
        (approval, &canonical(approval)?),
        (sent_back, &canonical(sent_back)?),
        rule,
        None,
    ))
}

/// The complete approval, and the policy's description of its action. The most important comes
/// first: for an open approval the operation, and for a closed one its outcome.
pub(crate) fn full(
    approval: &Approval,
    rule: &ActionPolicy,
    rejected: &Rejected,
    comparison: Option<&Comparison>,
    detail: ComparisonDetail,
) -> Result<Description, CommandFailure> {
    // The approval's own list also covers an unlisted action, whose rule is unknown here.
    let highlight = approval.highlights().iter().map(|found| found.pattern.clone()).collect();
    let rule = &ActionPolicy { highlight, ..display::context::rule_for(approval, rule) };
    let context = canonical(approval)?;
    let parameters = Parameters::new(&context, rule);
    let is_open = matches!(approval.state(), ApprovalState::Pending | ApprovalState::Approved);

    let mut lines = Lines(format!("{}\n\n", heading(approval)));
    lines.add_notices(approval.notices(), rejected, detail);
    if !is_open {
        lines.add_state(approval);
    }

    lines.add("effect", &Visible(&rule.description).to_string());
    let time = times::moment(approval.create_time);
    lines.add("requester", &format!("{}, {time}", requester(approval)));
    if approval.self_approval && !approval.on_behalf_of.is_empty() {
        lines.add("note", "the policy allows self-approval");
    }
    for reason in display::reasons(approval) {
        lines.add("reason", &prose(reason));
    }
    lines.add("note", reader_note(approval));

    if approval.erase_time.is_some() {
        lines.add("context", display::ERASED);
    } else {
        lines.add("context", &context::full(&parameters));
    }
    if let Some(comparison) = comparison {
        lines.add("history", &context::comparison(comparison, detail));
    }
    if is_open {
        lines.add_state(approval);
    }

    lines.0.push('\n');
    for (label, name) in display::identifiers(approval) {
        lines.add(label, &name);
    }

    let mut footer = Lines(String::new());
    if let Some(diff) = &parameters.diff {
        footer.add("changes", &context::change_summary(diff));
    }
    Ok(Description { body: lines.0, footer: after("\n", &footer.0) })
}

/// Why the reader cannot approve a pending request. Empty if they can, or if one of the request's
/// warnings says why.
fn reader_note(approval: &Approval) -> &'static str {
    let Some(view) = &approval.reader_view else { return "" };
    match view.approve() {
        Eligibility::NotPending | Eligibility::TermsOutdated | Eligibility::Refused => "",
        eligibility => ineligible(eligibility),
    }
}

/// The [`reader_note`] for a list, unless it is about the reader's roles or groups, and would
/// repeat in every row.
pub(crate) fn row_note(approval: &Approval) -> &'static str {
    match approval.reader_view.as_ref().map(|view| view.approve()) {
        Some(Eligibility::NotAnApprover | Eligibility::GroupRequired) => "",
        _ => reader_note(approval),
    }
}

/// The sentences that an approver must read first.
pub(crate) fn notices(approval: &Approval) -> Vec<String> {
    approval.notices().iter().map(sentence).collect()
}

/// A notice's message, in the reader's time zone.
pub(crate) fn sentence(notice: &Notice) -> String {
    display::notices::local_message(notice, TimeZone::system())
}

/// The part of a line after its first word: `by tokens:alice, today 14:05: as discussed`. The
/// name and the reason must be escaped.
pub(crate) fn statement(by: &str, time: &str, note: &str, reason: &str) -> String {
    let by = if by.is_empty() { String::new() } else { format!("by {by}, ") };
    format!("{by}{time}{}{}", after("; ", note), after(": ", reason))
}

/// Prefixes a string with a separator, unless it is empty.
pub(crate) fn after(separator: &str, text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("{separator}{text}") }
}

/// The operation in the policy's words.
pub fn title(approval: &Approval) -> String {
    display::title_line(&approval.title)
}

/// The title in bold, after the severity.
pub(crate) fn heading(approval: &Approval) -> String {
    format!("{TITLE}{}{}{TITLE:#}", severity(approval), title(approval))
}

fn severity(approval: &Approval) -> &'static str {
    if approval.has_high_severity() { "[HIGH SEVERITY] " } else { "" }
}

/// An operation after its approval's short id.
pub(crate) fn operation(approval: &Approval) -> String {
    format!("{}  {}{}", short_id(&approval.id), severity(approval), title(approval))
}

/// An operation after its approval's full id. A requester needs that, because it may not list
/// approvals to look up a short one.
pub(crate) fn operation_for_requester(approval: &Approval) -> String {
    format!("{}  {}{}", Visible(&approval.id), severity(approval), title(approval))
}

/// The confirmation prompt for an approval. It repeats the important values, since the text above
/// may have scrolled away.
pub(crate) fn question(approval: &Approval, rule: &ActionPolicy) -> Result<String, CommandFailure> {
    let context = match context::summary(&canonical(approval)?, &rule.required_context) {
        summary if summary.is_empty() => ", ".to_owned(),
        summary => format!("\n{INDENT}with {summary}\n{INDENT}"),
    };
    let severity = severity(approval);
    Ok(format!("{severity}{}{context}requested by {}", title(approval), requester(approval)))
}

/// A reason in quotes, if there is one. A long reason is shortened; `show` prints all of it.
pub(crate) fn abbreviate(reason: &str) -> String {
    if reason.is_empty() {
        return String::new();
    }
    format!("\"{}\"", shorten(&Visible(reason).to_string()).replace('"', "\\\""))
}

/// Truncates a string to the maximum length for a list.
pub(crate) fn shorten(text: &str) -> String {
    ellipsize(text, MAX_REASON_CHARS, Keep::Start(MAX_REASON_CHARS)).into_owned()
}

/// Checks that the hash, which the decision is bound to, matches the text that is shown.
pub(crate) fn verify_hash(approval: &Approval) -> Result<(), CommandFailure> {
    // Erasure removes both. Only a pending request can be decided, and that is never erased.
    if approval.erase_time.is_some() && approval.state() != ApprovalState::Pending {
        return Ok(());
    }
    let context = canonical(approval)?;
    match request_hash(approval, &context) {
        Some(hash) if hash.to_string() == approval.request_hash => Ok(()),
        _ => Err(CommandFailure::new(
            Exit::Failure,
            "its hash does not match its contents. Do not decide it; report this to the \
             authority's operator",
        )),
    }
}

/// `None` if the approval's workspace or action is not a valid name.
fn request_hash(approval: &Approval, context: &Context) -> Option<RequestHash> {
    let workspace = WorkspaceId::parse(&approval.workspace_id).ok()?;
    let action = Action::parse(&approval.action).ok()?;
    Some(RequestHash::of(&workspace, &action, context))
}

fn status_text(approval: &Approval, line: &StatusLine, time: &str) -> String {
    statement(
        &name_with_groups(approval, &line.by),
        time,
        &line.note,
        &Visible(&line.reason).to_string(),
    )
}

fn canonical(approval: &Approval) -> Result<Context, CommandFailure> {
    let context = approval.context.as_ref().map(proto::context::context).transpose();
    let context =
        context.map_err(|why| CommandFailure::new(Exit::Failure, format!("its context {why}")))?;
    Ok(context.unwrap_or_else(|| Context::from_canonical("{}")))
}

/// `sam@corp.example (corp:00u1abcd) in dba`, with the groups that are stored in Sam's verdict.
fn name_with_groups(approval: &Approval, actor: &display::ActorName) -> String {
    let verdict = approval.verdicts.iter().find(|one| quoted(&one.approver) == actor.principal);
    let groups = verdict.map(|verdict| display::verdict_groups(verdict, quoted));
    actor.name_and_principal() + &after(" in ", &groups.unwrap_or_default())
}

/// Labels with values.
pub(crate) struct Lines(pub(crate) String);

impl Lines {
    /// Adds the notices. Those about earlier requests form a paragraph with headings.
    fn add_notices(&mut self, notices: &[Notice], rejected: &Rejected, detail: ComparisonDetail) {
        let is_question =
            |notice: &Notice| rejected.questions.iter().any(|one| one.replaces(notice));
        let (about_request, earlier): (Vec<_>, Vec<_>) = notices
            .iter()
            .filter(|notice| !is_question(notice))
            .partition(|notice| display::notices::heading(notice).is_none());

        for notice in about_request {
            self.add_notice(notice, rejected);
        }
        for question in &rejected.questions {
            self.add_question(question, rejected, detail);
        }
        self.add("sent back", &rejected.other_sent_back.join("\n"));

        let mut heading = None;
        for notice in earlier {
            if display::notices::heading(notice) != heading {
                heading = display::notices::heading(notice);
                self.end_paragraph();
                self.0.extend(heading.map(|text| format!("{LABEL}{text}{LABEL:#}\n")));
            }
            self.add_notice(notice, rejected);
        }

        if heading.is_some() {
            self.end_paragraph();
        }
    }

    fn add_notice(&mut self, notice: &Notice, rejected: &Rejected) {
        let label = if notice.warning { "warning" } else { "note" };
        let style = if notice.emphasized { TITLE } else { anstyle::Style::new() };
        let title =
            after("\n", rejected.titles.get(&notice.approval_id).map_or("", String::as_str));
        self.add(label, &format!("{style}{}{style:#}{title}", sentence(notice)));

        let quote = after(": ", &Visible(&notice.quote).to_string());
        self.add("see", &format!("{}{quote}", Visible(&notice.approval_id)));
    }

    fn add_question(&mut self, question: &Question, rejected: &Rejected, detail: ComparisonDetail) {
        self.add_notice(&question.notice, rejected);

        if let Some(unchanged) = &question.unchanged {
            self.add("changed", unchanged);
            for reason in &question.new_reasons {
                self.add("changed", &format!("New reason: {reason}"));
            }
        }
        if let Some([old, new]) = &question.workspaces {
            self.add("changed", &format!("The workspace, from {old} to {new}"));
        }
        if let Some(changes) = &question.comparison {
            self.add("changed", &context::comparison(changes, detail));
        }
    }

    fn end_paragraph(&mut self) {
        if !self.0.ends_with("\n\n") {
            self.0.push('\n');
        }
    }

    /// Adds the state and the approvals.
    fn add_state(&mut self, approval: &Approval) {
        let state = display::state(approval, Timestamp::now());
        let style = colour(approval);
        let time = match state.time {
            None => format!("until {}", times::moment(approval.expire_time)),
            time => times::moment(time),
        };
        let word = state.word;
        let rest = status_text(approval, &state, &time);
        self.add("state", &format!("{style}{word} {rest}{style:#}"));
        if let Some(end) = display::cooldown_end(approval) {
            self.add("cooldown", &format!("until {}", times::moment(Some(end))));
        }
        self.add("note", display::quorum::why_unconfirmed(approval).unwrap_or_default());
        self.add("approvers", &display::quorum::can_be_approved_by(approval, quoted));

        // A result's evidence belongs directly below the result.
        for line in display::follow_up(approval).into_iter().chain(display::approvals(approval)) {
            self.add(line.word, &status_text(approval, &line, &times::moment(line.time)));
        }
    }

    /// Adds a value, unless it is empty. All its lines are indented, so that none looks like ours.
    pub(crate) fn add(&mut self, label: &str, value: &str) {
        if !value.is_empty() {
            let width = INDENT.len();
            let value = value.replace('\n', &format!("\n{INDENT}"));
            // Writing to a String cannot fail.
            let _ = writeln!(self.0, "{LABEL}{label:width$}{LABEL:#}{value}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(approval: &Approval) -> String {
        let rule = ActionPolicy::default();
        full(approval, &rule, &Rejected::default(), None, ComparisonDetail::Folded).unwrap().body
    }

    #[test]
    fn an_approver_sees_whether_the_user_may_approve_too() {
        for self_approval in [false, true] {
            let on_behalf_of = "sam".to_owned();
            let approval = Approval { self_approval, on_behalf_of, ..Default::default() };
            let shown = body(&approval);
            assert_eq!(shown.contains("allows self-approval"), self_approval);
        }
    }

    #[test]
    fn notice_of_an_unknown_kind_is_shown_and_escaped() {
        let notice = Notice {
            kind: 999,
            message: "New\u{1b}".into(),
            quote: "no\u{1b}".into(),
            ..Notice::default()
        };
        let view = proto::ReaderView { notices: vec![notice], ..Default::default() };
        let approval = Approval { reader_view: Some(view), ..Default::default() };
        let shown = body(&approval);
        assert!(shown.contains(r"New\u{1b}") && shown.contains(r"no\u{1b}"), "{shown}");
    }

    #[test]
    fn requester_input_is_escaped_in_the_prompt() {
        let asked = |title: &str, on_behalf_of: &str| {
            let approval = Approval {
                title: title.to_owned(),
                requested_by: "tokens:backend".to_owned(),
                on_behalf_of: on_behalf_of.to_owned(),
                ..Default::default()
            };
            question(&approval, &ActionPolicy::default()).unwrap()
        };

        let delete = "Delete workspace w1";
        assert_eq!(asked(delete, ""), "Delete workspace w1, requested by tokens:backend");

        for (name, shown) in [("sam", "sam"), ("Sam S", r#""Sam S""#), ("a\"?\n", r#""a\"?↵""#)] {
            let expected = format!("Delete workspace w1, requested by tokens:backend for {shown}");
            assert_eq!(asked(delete, name), expected);
        }

        assert!(asked("Delete \u{1b}[2J", "").starts_with(r"Delete \u{1b}[2J, requested"));
    }

    #[test]
    fn a_long_reason_is_cut_short_in_quotes() {
        assert_eq!(abbreviate(""), "");
        assert_eq!(abbreviate("so \"it\" is\n"), r#""so \"it\" is\n""#);
        assert_eq!(abbreviate(&"é".repeat(131)), format!("\"{}…\"", "é".repeat(130)));
        assert_eq!(abbreviate(&"\"".repeat(131)), format!("\"{}…\"", "\\\"".repeat(130)));
    }
}
