//! The parts of an approval that only its own page and the review page show.

use std::sync::Arc;

use approval_api::{
    escape::exact,
    proto::{self, Notice, NoticeKind},
};
use approval_core::approval::ApprovalView;
use approval_display::{notices, summary::Summary};
use approval_layout::{
    comparison::Comparison,
    parameters::{HighlightGroup, Parameters, screen_lines},
};
use approval_policy::{
    Policy, Rule,
    title::{Title, words},
};
use approval_service::proto::{convert, policy::presentation};

use super::{
    approvers::Approvers,
    http_request::{self, HttpRequest, RowSection},
    overview::Overview,
    sent_back::{Questions, SentBackRequests},
};
use crate::view::{
    approval::{
        card::{Card, has_request_in_title},
        notices::Earlier,
        rejected::RejectedTitles,
    },
    text::Html,
};

/// A page with more lines below its warnings repeats them above the buttons.
const MAX_SHORT_PAGE_LINES: usize = 15;

/// A request with more lines has a link to its end.
const MAX_SCROLLED_LINES: usize = 1_000;

/// The operation in full: where it is, and its parameters.
pub(crate) struct OperationDetails {
    pub(crate) overview: Overview,
    /// The notices about earlier requests.
    pub(crate) earlier: Earlier,
    /// The names of the workspace and its ancestors, from the root.
    pub(crate) breadcrumbs: Vec<String>,
    pub(crate) parameters: Parameters,
    pub(crate) http_request: Option<HttpRequest>,
    /// The action's name, and the heading that replaces a title which would only repeat the shell
    /// command or the request line.
    pub(crate) introduction: Option<(String, String)>,
    /// The old words of the last approved command, if the parameters mark their differences from
    /// it.
    pub(crate) replaced_words: Option<Vec<String>>,
    pub(crate) highlight_groups: Vec<HighlightGroup>,
    pub(crate) comparison: Option<Comparison>,
    pub(crate) questions: Questions,
    /// The hosts whose addresses are links.
    pub(crate) link_hosts: Vec<String>,
    /// The requesters that the person can stop from here, each with the link to its stop page.
    pub(crate) stops: Vec<(Html, String)>,
    pub(crate) approvers: Approvers,
    /// Whether its buttons open the passkey prompt.
    pub(crate) needs_passkey: bool,
}

impl OperationDetails {
    /// Roughly how many lines a phone needs for everything, including folded lines.
    pub(crate) fn total_screen_lines(&self) -> usize {
        let excerpts = self.highlight_groups.iter().flat_map(|group| &group.excerpts);
        // A mark costs the browser about as much as a line, and one line can have thousands.
        let quoted: usize = excerpts
            .map(|one| screen_lines(&format!("{} {}", one.place, one.text)).max(one.marks.len()))
            .sum();
        let parameters = self.parameters.screen_lines() + self.parameters.additional_marks();
        parameters
            + comparison_screen_lines(self.comparison.as_ref())
            + self.sent_back_screen_lines()
            + quoted
    }

    fn sent_back_screen_lines(&self) -> usize {
        let questions = self.questions.panels.iter().map(|panel| &panel.question);
        questions
            .map(|one| {
                screen_lines(&one.notice.quote) + comparison_screen_lines(one.comparison.as_ref())
            })
            .sum()
    }

    /// Whether the warnings may have left the screen when the reader reaches the buttons.
    pub(crate) fn is_long(&self, card: &Card) -> bool {
        let request_line = self.http_request.iter().map(|request| &request.line);
        let texts: usize =
            card.reasons().iter().chain(request_line).map(|text| screen_lines(text)).sum();
        let compared = match &self.comparison {
            Some(comparison) if !comparison.is_collapsed => {
                comparison_screen_lines(Some(comparison))
            }
            Some(_) | None => 0,
        };
        let approvers = 2 * self.approvers.verdicts.len() + self.approvers.open_places.len();
        let quoted: usize = self.earlier.quoted_texts().into_iter().map(screen_lines).sum();
        texts
            + quoted
            + approvers
            + self.parameters.screen_lines()
            + compared
            + self.sent_back_screen_lines()
            > MAX_SHORT_PAGE_LINES
    }

    /// The comparison, if it has changes and long parameters push it off the screen.
    pub(crate) fn distant_comparison(&self) -> Option<&Comparison> {
        let is_distant = self.parameters.screen_lines() > MAX_SHORT_PAGE_LINES;
        self.comparison.as_ref().filter(|one| is_distant && !one.changes.is_empty())
    }

    /// Whether scrolling to the buttons would take too long for somebody who wants to deny.
    pub(crate) fn needs_skip_link(&self) -> bool {
        self.parameters.screen_lines() > MAX_SCROLLED_LINES
    }

    pub(crate) fn sections(&self) -> Vec<RowSection> {
        http_request::sections(&self.parameters.rows, self.http_request.is_some())
    }

    /// The notices about the request itself, without shell warnings that only repeat the page.
    pub(crate) fn notices<'a>(&self, card: &'a Card) -> Vec<&'a Notice> {
        let mut notices: Vec<&Notice> = card.summary.notices().iter().collect();
        notices
            .retain(|notice| notices::heading(notice).is_none() && !self.questions.replace(notice));
        if self.shows_command_warnings() {
            notices.retain(|notice| notice.kind() != NoticeKind::DangerousCommand);
        }
        notices
    }

    /// Whether the heading and the marked lines already say all that the shell warnings do. Only
    /// the built-in rules mark lines, so a team's warning must still name its command.
    fn shows_command_warnings(&self) -> bool {
        let lines = self.parameters.blocks().flat_map(|(_, block)| &block.lines);
        let marks: Vec<bool> =
            lines.filter(|line| line.is_command).map(|line| line.is_highlighted).collect();
        let is_marked = marks.iter().filter(|mark| **mark).count() >= self.overview.dangerous_lines;
        self.introduction.is_some() && !marks.is_empty() && (is_marked || marks.len() == 1)
    }
}

fn comparison_screen_lines(comparison: Option<&Comparison>) -> usize {
    let sections = comparison.into_iter().flat_map(|comparison| &comparison.changes);
    sections.flat_map(|section| &section.lines).map(|line| line.screen_lines()).sum()
}

/// Everything that was read for a request's page. See [`OperationDetails`] for the fields.
pub(crate) struct FullRequest {
    pub(crate) card: Card,
    pub(crate) overview: Overview,
    pub(crate) approval: ApprovalView,
    /// The request to compare it with.
    pub(crate) earlier: Option<ApprovalView>,
    pub(crate) sent_back: SentBackRequests,
    pub(crate) policy: Arc<Policy>,
    pub(crate) breadcrumbs: Vec<String>,
    /// Whether there are receipts, and the person may see all workspaces that this approval's
    /// receipt names.
    pub(crate) has_receipt: bool,
    pub(crate) stops: Vec<(Html, String)>,
    pub(crate) approvers: Approvers,
    pub(crate) needs_passkey: bool,
}

impl FullRequest {
    /// Lays out the request for its page. `rejected` has the requests that the page's notices
    /// quote. This is slow for a large context, so call it only with a permit of
    /// `Limit::Layouts`.
    pub(crate) fn lay_out(self, rejected: &[ApprovalView]) -> (Card, OperationDetails) {
        let operation = &self.approval.request.operation;
        let rule = self.policy.display_rule(operation);
        let layout_rule = presentation(&rule);
        let mut parameters = Parameters::new(&operation.context, &layout_rule);
        let is_command =
            parameters.blocks().any(|(_, block)| block.lines.iter().any(|it| it.is_command));

        // A command's changes are marked in place. Anything else gets a separate comparison.
        let mut replaced_words = None;
        let mut comparison = None;
        if is_command && layout_rule.diff.is_empty() && self.approval.request.series.is_none() {
            if let Some((marked, words)) = self.mark_changes(&parameters, &layout_rule) {
                parameters = marked;
                replaced_words = Some(words);
            }
        } else {
            comparison = self.compare(&layout_rule);
        }

        let http_request = HttpRequest::take(operation, &mut parameters);
        let heading = if is_command {
            command_heading(&rule, &self.card)
        } else {
            http_request.as_ref().and_then(|request| request_heading(&rule, request))
        };

        let titles = self.rejected_titles(rejected);
        let questions =
            self.sent_back.lay_out((&self.card.summary, &operation.context), &layout_rule);
        let details = OperationDetails {
            earlier: Earlier::of_request(&self.card, &titles, |notice| questions.replace(notice)),
            questions,
            overview: self.overview,
            breadcrumbs: self.breadcrumbs.iter().map(|name| exact(name)).collect(),
            replaced_words,
            highlight_groups: parameters.highlight_groups(),
            parameters,
            http_request,
            introduction: heading.map(|heading| (words(&operation.action), heading)),
            comparison,
            link_hosts: self.policy.link_hosts().to_vec(),
            stops: self.stops,
            approvers: self.approvers,
            needs_passkey: self.needs_passkey,
        };
        (self.card, details)
    }

    pub(crate) fn parameter_summary(&self) -> Summary {
        let operation = &self.approval.request.operation;
        Summary::new(&operation.context, &presentation(&self.policy.display_rule(operation)))
    }

    /// The titles of those requests in `rejected` that this request's own notices quote.
    fn rejected_titles(&self, rejected: &[ApprovalView]) -> RejectedTitles {
        let summary = &self.card.summary;
        let ids: Vec<&str> = summary.notices().iter().filter_map(notices::rejected_id).collect();
        let quoted: Vec<&ApprovalView> =
            rejected.iter().filter(|one| ids.contains(&one.id().to_string().as_str())).collect();
        if quoted.is_empty() {
            return RejectedTitles::default();
        }

        let parameters = self.parameter_summary();
        RejectedTitles::new(&quoted, &[(summary, &parameters)], &self.policy)
    }

    /// The parameters with their differences from the earlier command marked, and the old words.
    fn mark_changes(
        &self,
        parameters: &Parameters,
        rule: &proto::ActionPolicy,
    ) -> Option<(Parameters, Vec<String>)> {
        let earlier = &self.earlier.as_ref()?.request.operation.context;
        if *earlier == self.approval.request.operation.context {
            return None;
        }
        parameters.with_changes_marked(Parameters::new(earlier, rule))
    }

    fn compare(&self, rule: &proto::ActionPolicy) -> Option<Comparison> {
        let operation = &self.approval.request.operation;
        // Both titles must be without the workspace's display name.
        let title = self.policy.title(operation);
        let summary = proto::Approval { title, ..self.card.summary.clone() };

        let earlier_summary = self.earlier.as_ref().map(|one| convert::summary(one, &self.policy));
        let earlier_context = self.earlier.as_ref().map(|one| &one.request.operation.context);
        let earlier = earlier_summary.as_ref().zip(earlier_context);
        Comparison::new((&summary, &operation.context), earlier, rule)
    }
}

/// Whether a title says more than `Run {command} in {workspace}`, so that approvers must read it.
/// `shown` are further words that the page has anyway.
fn title_has_wording(rule: &Rule, shown: &[&str]) -> bool {
    let title = rule.title.as_ref().map_or("", Title::as_str);
    title.split([' ', ',', ':']).any(|word| {
        let field =
            word.strip_prefix('{').and_then(|word| rule.fields.get(word.strip_suffix('}')?));
        field.is_none_or(|kind| kind.as_str() != "shell")
            && !["", "Run", "for", "in", "on", "{workspace}"].contains(&word)
            && !shown.contains(&word)
    })
}

/// The heading that replaces a title which would only repeat the shell command.
fn command_heading(rule: &Rule, card: &Card) -> Option<String> {
    if title_has_wording(rule, &[]) {
        return None;
    }
    Some(card.command_warnings().unwrap_or_else(|| "Runs a shell command.".to_owned()))
}

/// The heading that replaces a title which would only repeat the request line.
fn request_heading(rule: &Rule, request: &HttpRequest) -> Option<String> {
    let backend = request.backend.as_str();
    if !has_request_in_title(rule) || title_has_wording(rule, &["{request}", backend]) {
        return None;
    }
    Some(format!("Sends a request to {backend}."))
}
