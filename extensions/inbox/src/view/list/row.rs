//! An approval in a list: the inbox, a group or the history.

use std::sync::Arc;

use approval_api::{escape::prose, proto};
use approval_core::approval::{ApprovalView, Request};
use approval_display::{
    self as display, LATE_SECONDS, RowRequester,
    difference::differences,
    groups::Outlier,
    notices::{is_about_others, is_flag},
    subject,
    summary::Summary,
};
use approval_policy::title::{Description, Style, Title};
use approval_service::{
    proto::{links::group_page, policy::presentation},
    rpc::reader::Reader,
};
use askama::filters::HtmlSafeOutput;
use prost_types::Timestamp;

use crate::{
    position::Position,
    view::{
        approval::card::{Card, as_of, has_request_in_title},
        controls::buttons::Buttons,
        text::{self, Html, non_empty, sentence},
    },
};

/// All strings are safe to display as they are.
pub(crate) struct Row {
    pub(crate) card: Card,
    pub(crate) request: Arc<Request>,
    pub(crate) position: Position,
    pub(crate) title: TitleContents,
    pub(crate) parameters: Summary,
    /// The parameter that best tells apart the list's requests with this title, for a [`sentence`].
    pub(crate) difference: Option<String>,
    /// The first reason.
    pub(crate) reason: Option<String>,
    /// `5 min ago`.
    pub(crate) age: String,
    /// Why a pending request deserves a closer look, apart from its severity.
    pub(crate) flags: Vec<String>,
    /// Set if it is unlike its requester's other requests. The label is then among `flags`.
    pub(crate) outlier: Option<Outlier>,
    /// The labels of its notices about other operations. They don't single out a row in a group.
    pub(crate) shared_labels: Vec<String>,
    /// Who must still approve, for a [`sentence`]. `None` if the reader can approve the request
    /// alone, or if nobody can.
    pub(crate) quorum_badge: Option<String>,
    /// The list of the requester's pending requests for this action.
    pub(crate) group_link: String,
}

/// What a title already says, so that a group need not repeat it.
pub(crate) struct TitleContents {
    /// The title without the workspace's name, so an ellipsis in it means that a value was cut.
    pub(crate) without_name: String,
    /// Whether the title names values of the context, such as a command.
    pub(crate) has_values: bool,
    pub(crate) has_workspace: bool,
    /// The shell fields that a placeholder shows in full.
    pub(crate) whole_commands: Vec<String>,
}

/// The parts of a row that are needed before the list's requests can be compared.
struct Described<'a> {
    approval: &'a ApprovalView,
    card: Card,
    title: TitleContents,
    parameters: Summary,
}

impl Row {
    /// The rows of a list, in the same order.
    pub(crate) fn list(approvals: &[ApprovalView], reader: &Reader<'_>) -> Vec<Self> {
        let described: Vec<_> = approvals.iter().map(|one| describe(one, reader)).collect();

        let requests: Vec<_> =
            described.iter().map(|one| (&one.card.summary, &one.parameters)).collect();
        let differences = differences(&requests, text::isolated);

        described
            .into_iter()
            .zip(differences)
            .map(|(one, difference)| Self::new(one, non_empty(difference), reader))
            .collect()
    }

    fn new(described: Described<'_>, difference: Option<String>, reader: &Reader<'_>) -> Self {
        let Described { approval, card, title, parameters } = described;
        Self {
            request: approval.request.clone(),
            position: Position::of(approval, reader.caller()),
            difference,
            reason: first_reason(approval, &card, reader),
            age: match reader.now().duration_since(approval.request.create_time).as_secs() {
                ..60 => "just now".to_owned(),
                seconds => format!("{} ago", display::format_duration(seconds)),
            },
            flags: labels(&card, |notice| !is_about_others(notice)),
            outlier: None,
            shared_labels: labels(&card, is_about_others),
            quorum_badge: quorum_badge(&card),
            group_link: group_page(&card.summary, &approval.request.namespace),
            card,
            title,
            parameters,
        }
    }

    /// The requester for a row of a list, without a user whom the title has just named. The
    /// stylesheet cuts each part separately, so that none can push out another.
    pub(crate) fn short_requester(&self) -> Html {
        let summary = &self.card.summary;
        if summary.erase_time.is_some() {
            return sentence(display::ERASED_REQUESTER);
        }

        let RowRequester { principal, alias, person } = RowRequester::new(summary);
        let mut html = format!("<span>{}</span>", sentence(&text::name(subject(&principal))));
        if !alias.is_empty() {
            html += &format!(" (<span class=\"alias\">{}</span>)", sentence(&text::name(&alias)));
        }
        if !person.is_empty() && !display::title_names_user(summary) {
            html +=
                &format!(" for <span class=\"person\">{}</span>", sentence(&text::name(&person)));
        }
        HtmlSafeOutput(html)
    }

    /// When the request got its outcome: when its result was reported, or else when it was
    /// approved, used, denied or otherwise closed. `None` if that was soon after it was made.
    pub(crate) fn late_outcome_time(&self) -> Option<Timestamp> {
        let summary = &self.card.summary;
        let report_time =
            summary.consume_time.and(summary.follow_up.as_ref()).and_then(|it| it.time);
        self.if_late(report_time.or(self.card.state.time).or(summary.decide_time)?)
    }

    /// When the approval was used, if that was close to neither the request nor the report.
    pub(crate) fn separate_use_time(&self) -> Option<Timestamp> {
        display::late_report_time(&self.card.summary)?;
        self.if_late(self.card.summary.consume_time?)
    }

    /// Who reported the result in place of the requester.
    pub(crate) fn settled_by(&self) -> Option<display::ActorName> {
        let summary = &self.card.summary;
        let report = summary.follow_up.as_ref().filter(|it| it.actor != summary.consumed_by)?;
        let actor = display::ActorName::of(summary, &report.actor, &report.actor_alias);
        if actor.is_empty() { None } else { Some(actor) }
    }

    fn if_late(&self, time: Timestamp) -> Option<Timestamp> {
        let delay_seconds = time.seconds - self.card.request_time().seconds;
        if delay_seconds > LATE_SECONDS { Some(time) } else { None }
    }

    /// The label of the row's checkbox in the inbox. Equal titles must not have equal labels.
    pub(crate) fn checkbox_label(&self) -> String {
        let mut parts = vec![self.card.title.clone()];
        parts.extend(self.difference.as_deref().map(text::plain));
        parts.push(format!("requested by {}", display::requester(&self.card.summary)));
        format!("Select: {}", parts.join(", "))
    }

    /// Whether "Select all" includes it. A label about another operation rules that out too,
    /// because an agent can file variants before one of them is denied.
    pub(crate) fn is_routine(&self) -> bool {
        !self.is_flagged() && self.shared_labels.is_empty()
    }

    /// Whether it stands out in a group, where it can only be selected by hand.
    pub(crate) fn is_flagged(&self) -> bool {
        self.card.is_severe() || !self.flags.is_empty()
    }
}

fn describe<'a>(approval: &'a ApprovalView, reader: &Reader<'_>) -> Described<'a> {
    let policy = reader.caller().policy();
    let operation = &approval.request.operation;
    let description = policy.describe(operation);
    let summary = as_of(reader.now(), reader.row_summary(approval, &description), approval);
    let buttons = Buttons::of(reader, approval, &summary);
    let rule = presentation(&policy.display_rule(operation));

    Described {
        approval,
        title: title_contents(approval, &description, &summary, reader),
        card: Card::new(approval, &description, summary, buttons, reader),
        parameters: Summary::new(&operation.context, &rule),
    }
}

fn title_contents(
    approval: &ApprovalView,
    description: &Description<'_>,
    summary: &proto::Approval,
    reader: &Reader<'_>,
) -> TitleContents {
    let rule = reader.caller().policy().actions().get(&approval.request.operation.action);
    let title = rule.and_then(|rule| rule.title.as_ref());
    TitleContents {
        without_name: match reader.workspace_name(approval) {
            "" => summary.title.clone(),
            _ => description.title("", Style::PLAIN),
        },
        has_values: title.is_some_and(Title::has_values),
        has_workspace: title.is_none_or(|title| title.as_str().contains("{workspace}")),
        whole_commands: description.whole_commands().cloned().collect(),
    }
}

/// A proxied request's reason starts with the request line, which is left out if the title has it.
fn first_reason(approval: &ApprovalView, card: &Card, reader: &Reader<'_>) -> Option<String> {
    let rule = reader.caller().policy().actions().get(&approval.request.operation.action);
    if rule.is_some_and(has_request_in_title) {
        card.reasons().into_iter().next().and_then(non_empty)
    } else {
        non_empty(prose(&card.summary.reason))
    }
}

fn quorum_badge(card: &Card) -> Option<String> {
    if card.is_blocked() {
        return None;
    }

    let badge = display::quorum::badge(&card.summary, text::name);
    if !badge.is_empty() {
        return Some(badge);
    }

    non_empty(display::quorum::waiting_for_others(&card.summary, text::name))
}

fn labels(card: &Card, is_wanted: fn(&proto::Notice) -> bool) -> Vec<String> {
    if !card.is_pending {
        return Vec::new();
    }

    let notices =
        card.summary.notices().iter().filter(|notice| is_flag(notice) && is_wanted(notice));
    let mut labels: Vec<String> = notices.map(|notice| notice.label.clone()).collect();
    labels.dedup();
    labels
}
