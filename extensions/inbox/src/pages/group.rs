//! The page of a group: one line for each request, and one form that decides many of them.
//!
//! The form carries the id and the hash of each displayed request, never a filter, so it cannot
//! decide a request that arrived later. It names no last run, so it cannot approve a stale one.

use std::collections::{HashMap, HashSet};

use approval_api::{
    ellipsis::{Keep, ellipsize},
    escape::exact,
    proto::ActionPolicy,
};
use approval_core::error::Error;
use approval_display::{
    groups, notices,
    summary::{Fields, Summary, Value},
};
use approval_service::proto::{links::group_page, policy::presentation};
use askama::Template;
use axum::{http::StatusCode, response::Response};

use super::list_query::ListQuery;
use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    view::{
        approval::{notices::Earlier, rejected::RejectedTitles},
        controls::{buttons::Buttons, decision::DecisionControls},
        layout::{Layout, redirect, render},
        list::{
            flags,
            questions::GroupQuestions,
            queue::{Group, MAX_GROUP_LINES, heading_html},
            row::Row,
        },
        text::{self, Html},
    },
};

/// The maximum number of characters of parameters on one line, and in the list of common ones. A
/// request with more is flagged, because the page does not show what it does.
const MAX_LINE_CHARS: usize = 160;
const MAX_COMMON_CHARS: usize = 1_000;

/// The maximum number of characters of one request's reasons. A request with more is flagged too.
const MAX_REASON_CHARS: usize = 300;

/// The links that the page shares with the inbox.
pub(super) struct Links {
    pub(super) current_url: String,
    pub(super) older: Option<String>,
    pub(super) changes: String,
}

struct RequestLine {
    row: Row,
    /// The parameters that are in neither its title nor the common parameters.
    fields: Vec<(String, String)>,
    /// Whether some parameters are too long for `fields`, or too many.
    is_long: bool,
    /// The request's reasons, apart from one that all requests share.
    reasons: Option<String>,
    /// What the group's own flags mean, if no earlier line has said so.
    explanations: Vec<&'static str>,
}

#[derive(Template)]
#[template(path = "group.html", whitespace = "minimize")]
struct GroupPage {
    layout: Layout,
    links: Links,
    heading: Html,
    /// What the action does, from the policy.
    effect: Option<String>,
    /// The parameters that most requests share.
    common: Vec<(String, String)>,
    /// The reason of all requests. `None` if they differ.
    reason: Option<String>,
    /// The flagged ones come first.
    lines: Vec<RequestLine>,
    questions: GroupQuestions,
    /// The notices about other operations.
    earlier: Earlier,
    /// Whether the rows differ in those notices, so that each row must name its own.
    has_different_labels: bool,
    /// How many requests the person can approve.
    decidable: usize,
    /// How many of those "Select anyway" includes, and how many "Select all" does.
    unflagged: usize,
    routine: usize,
    /// How many requests are not displayed.
    omitted: usize,
    /// The link to the whole group, if a search or a filter hides some of it.
    unfiltered: Option<String>,
    /// Whether decisions need a fresh sign-in, which only counts for the review page.
    must_log_in: bool,
    needs_passkey: bool,
    controls: DecisionControls,
}

impl GroupPage {
    /// The lines above the group's notices, which must not push a flagged request off the screen.
    /// Empty if there are no notices.
    fn first_lines(&self) -> &[RequestLine] {
        if self.earlier.is_empty() && self.questions.is_empty() {
            return &[];
        }
        &self.lines[..self.lines.iter().take_while(|line| line.row.is_flagged()).count()]
    }

    fn remaining_lines(&self) -> &[RequestLine] {
        &self.lines[self.first_lines().len()..]
    }
}

/// `mine` are the requests that the person can approve, and `others` the rest. `omitted` counts
/// the requests that were too large to list.
pub(super) async fn render_page(
    inbox: &Inbox,
    user: &CurrentUser,
    query: &ListQuery,
    mut mine: Vec<Row>,
    others: Vec<Row>,
    omitted: usize,
    links: Links,
) -> Result<Response, Error> {
    mine.extend(others);
    let Some(Group { mut rows, .. }) = Group::new(mine) else {
        return Ok(redirect(&user.layout("", "").waiting));
    };

    let heading = heading_html(&groups::heading(&rows[0].card.summary, rows.len(), text::name));
    let title = groups::heading(&rows[0].card.summary, rows.len(), exact);
    let whole_group = group_page(&rows[0].card.summary, &user.namespace);
    let unfiltered = if query.narrowing_fields().is_empty() { None } else { Some(whole_group) };
    let omitted = omitted + rows.len().saturating_sub(MAX_GROUP_LINES);
    rows.truncate(MAX_GROUP_LINES);
    let earlier = read_earlier(inbox, user, &rows).await?;
    let questions = read_questions(inbox, user, &rows).await?;

    let is_reason_shared = rows.iter().all(|row| row.reason == rows[0].reason);
    let reason = if is_reason_shared { rows[0].reason.clone() } else { None };

    let action = user
        .caller
        .policy()
        .actions()
        .iter()
        .find(|(name, _)| name.as_str() == query.action.as_str());
    let in_title: Vec<&str> =
        action.iter().flat_map(|(_, rule)| &rule.title).flat_map(|title| title.fields()).collect();

    let rule = action.map(|(_, rule)| presentation(rule)).unwrap_or_default();
    let all: Vec<&Summary> = rows.iter().map(|row| &row.parameters).collect();
    let mut common = groups::common_fields(&all);
    let shown_common = texts_within(MAX_COMMON_CHARS, common.iter());
    if shown_common.is_none() {
        common.clear();
    }

    let has_different_labels = rows.iter().any(|row| row.shared_labels != rows[0].shared_labels);

    let ambiguous = ambiguous_titles(&rows);
    let lines = rows
        .into_iter()
        .map(|row| RequestLine::new(row, &common, reason.as_deref(), &in_title, &ambiguous, &rule));
    let mut lines: Vec<RequestLine> = lines.collect();
    lines.sort_by_key(|line| (!line.row.card.buttons.is_mine(), !line.row.is_flagged()));
    explain_flags(&mut lines);

    let decidable: Vec<&Row> =
        lines.iter().map(|line| &line.row).filter(|row| row.card.buttons.is_mine()).collect();
    // The list has no fresh sign-in of its own: see `CurrentUser::deciding_on`.
    let needs_confirmation = action
        .is_some_and(|(name, _)| user.caller.policy().confirmation(name).is_some())
        || decidable.iter().any(|row| row.card.buttons == Buttons::Login);

    let page = GroupPage {
        layout: user.layout(title, "/"),
        decidable: decidable.len(),
        unflagged: decidable.iter().filter(|row| !row.is_flagged()).count(),
        routine: decidable.iter().filter(|row| row.is_routine()).count(),
        unfiltered,
        must_log_in: needs_confirmation && !user.has_passkey(),
        needs_passkey: needs_confirmation && user.has_passkey(),
        controls: DecisionControls {
            total: Some(decidable.len()),
            has_selection: true,
            ..DecisionControls::default()
        },
        links,
        heading,
        effect: action.and_then(|(_, rule)| text::non_empty(rule.description.clone())),
        common: shown_common.unwrap_or_default(),
        reason,
        lines,
        questions,
        earlier,
        has_different_labels,
        omitted,
    };
    Ok(render(StatusCode::OK, &page))
}

/// Explains each flag that has no notice, at the first line that has it.
fn explain_flags(lines: &mut [RequestLine]) {
    for (flag, explanation) in flags::GROUP_FLAGS {
        if let Some(line) =
            lines.iter_mut().find(|line| line.row.flags.iter().any(|it| it.starts_with(flag)))
        {
            line.explanations.push(explanation);
        }
    }
}

/// The group's notices about other operations, with the titles of the requests that they quote.
async fn read_earlier(inbox: &Inbox, user: &CurrentUser, rows: &[Row]) -> Result<Earlier, Error> {
    let pending: Vec<_> = rows.iter().map(|row| (&row.card.summary, &row.parameters)).collect();
    let shared = notices::shared(rows.iter().map(|row| &row.card.summary));
    let notices: Vec<_> = shared.iter().map(|one| one.notice).collect();

    let rejected = inbox.service.rejected_requests(&user.caller, &user.namespace, &notices).await?;

    let rejected: Vec<_> = rejected.iter().collect();
    let titles = RejectedTitles::new(&rejected, &pending, user.caller.policy());
    Ok(Earlier::of_group(rows, &titles))
}

/// The questions flag no row, or one of them would disable "Select all" for a whole day.
async fn read_questions(
    inbox: &Inbox,
    user: &CurrentUser,
    rows: &[Row],
) -> Result<GroupQuestions, Error> {
    let requests = rows.iter().map(|row| &row.request);
    let Some(oldest) = requests.min_by_key(|request| request.create_time) else {
        return Ok(GroupQuestions::default());
    };

    let questions = inbox.service.group_questions(&user.caller, oldest).await?;
    Ok(GroupQuestions::new(&questions, oldest, &user.caller))
}

/// A title does not identify its workspace if another one has the same name and shortened id.
fn ambiguous_titles(rows: &[Row]) -> HashSet<String> {
    let mut workspaces: HashMap<String, HashSet<String>> = HashMap::new();
    for Row { card, .. } in rows {
        workspaces.entry(card.title.clone()).or_default().insert(card.summary.workspace_id.clone());
    }
    workspaces.retain(|_, ids| ids.len() > 1);
    workspaces.into_keys().collect()
}

impl RequestLine {
    fn new(
        mut row: Row,
        common: &Fields,
        common_reason: Option<&str>,
        in_title: &[&str],
        ambiguous_titles: &HashSet<String>,
        rule: &ActionPolicy,
    ) -> Self {
        let fields = row.parameters.fields();
        // A field that seems to be missing may only be beyond the summary's limit.
        let has_all_fields = !row.parameters.has_other_fields();
        let missing = common.keys().filter(|name| has_all_fields && !fields.contains_key(*name));
        let missing: Vec<_> = missing.map(|name| (format!("no {name}"), String::new())).collect();

        let title = &row.title.without_name;
        let has_cut_amount = in_title.iter().any(|name| {
            fields.get(*name).is_some_and(|value| groups::is_cut_amount(title, name, value, rule))
        });
        // A title abbreviates long values.
        let is_complete = !has_cut_amount && !title.contains('…');

        let own = fields.iter().filter(|&(name, value)| {
            let is_in_title = is_complete
                && in_title.contains(&name.as_str())
                && !is_shortened_command(&row, name, rule);
            common.get(name) != Some(value) && !is_in_title
        });
        let shown = texts_within(MAX_LINE_CHARS, own)
            .filter(|fields| fields.iter().all(|(_, text)| !text.contains('\n')));
        let is_long = shown.is_none() || !has_all_fields;
        let fields = shown.unwrap_or_default();

        let all_reasons = own_reasons(&row, common_reason);
        let reasons =
            ellipsize(&all_reasons, MAX_REASON_CHARS, Keep::Start(MAX_REASON_CHARS)).into_owned();
        let has_cut_reasons = reasons != all_reasons;

        // Only a request's own page checks that its diff starts from the last approved state.
        let has_diff = !rule.diff.is_empty();
        if is_long || has_cut_amount || has_cut_reasons || has_diff {
            row.flags.push(flags::INCOMPLETE.to_owned());
        }

        let reasons = text::non_empty(reasons);
        let names_workspace =
            row.title.has_workspace && !ambiguous_titles.contains(&row.card.title);
        let workspace =
            (!names_workspace).then(|| ("in".to_owned(), exact(&row.card.summary.workspace_id)));
        let fields = workspace.into_iter().chain(fields).chain(missing).collect();
        Self { fields, is_long, reasons, row, explanations: Vec::new() }
    }

    /// The title and what sets the request apart, because a screen reader reads only this label.
    /// `forms.js` also sends it as the request's title.
    fn checkbox_label(&self) -> String {
        let mut parts = vec![self.row.card.title.clone()];
        for (name, value) in &self.fields {
            parts.push(format!("{name} {value}").trim_end().to_owned());
        }
        if self.is_long {
            parts.extend(self.row.difference.as_deref().map(text::plain));
        }
        format!("Select: {}", parts.join(", "))
    }
}

/// A title may name only one command of a shell field, or shorten the command's placeholders.
fn is_shortened_command(row: &Row, field: &str, rule: &ActionPolicy) -> bool {
    let is_shell = rule.fields.get(field).is_some_and(|kind| kind == "shell");
    is_shell && !row.title.whole_commands.iter().any(|whole| whole == field)
}

/// Joins a request's reasons into one line, including the reasons from retries.
fn own_reasons(row: &Row, common_reason: Option<&str>) -> String {
    let given = row.card.reasons();
    let added = given.iter().filter(|reason| Some(*reason) != row.reason.as_ref());
    let mut reasons: Vec<&str> = row.reason.iter().chain(added).map(String::as_str).collect();
    reasons.retain(|reason| !reason.is_empty() && Some(*reason) != common_reason);
    reasons.join(" · ")
}

/// The names and texts of some fields. `None` if they have more than `max_chars` together.
fn texts_within<'a>(
    max_chars: usize,
    fields: impl Iterator<Item = (&'a String, &'a Value)>,
) -> Option<Vec<(String, String)>> {
    let mut chars_left = max_chars;
    let mut texts = Vec::new();
    for (name, value) in fields {
        let text = value.text()?;
        chars_left = chars_left.checked_sub(name.chars().count() + text.chars().count())?;
        texts.push((name.clone(), text));
    }
    Some(texts)
}
