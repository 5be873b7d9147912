//! What a message says about one request, or about one group of requests.

use std::sync::Arc;

use approval_api::{
    escape::quoted,
    names::{Alias, Namespace, Principal, Text},
    proto::{ActionPolicy, Approval, ApprovalState, Notice, OperationResult},
};
use approval_core::approval::{self, Annotations, CancelCause, Event, EventKind};
use approval_display::{
    self as display, capitalised, groups,
    notices::{self, BLOCKED_LABEL, is_about_others, is_blocked},
    summary::Summary,
};
use approval_policy::{Policy, title::workspace_label};
use approval_service::{
    proto::{
        chat::ChatApproval,
        convert,
        links::{group_page, page_of},
        notices::{Background, add_notices},
    },
    urls::PublicUrl,
};
use jiff::SignedDuration;

use super::{
    LabeledFields, Style, abridged, detail_lines,
    escape::{escape, escape_lines},
};

/// A request that escalates later than this was not decided by its first approvers.
const UNDECIDED_THRESHOLD: SignedDuration = SignedDuration::from_mins(1);

const HIGH_SEVERITY: &str = " (high severity)";

const WARNING_LABEL: &str = "Warning";

/// How many notices about other operations a group lists. It can have some for each of hundreds of
/// workspaces, and a text that is too long cannot be sent.
const MAX_SHARED_NOTICES: usize = 5;

/// Its strings have passed [`escape`], but not the receiver's own escaping.
#[derive(Clone, Debug)]
pub(crate) struct RequestText {
    /// A heading such as "Approval requested: Delete workspace w1".
    pub(super) heading: String,
    details: LabeledFields,
    /// Whether the request has high severity and is still undecided.
    pub(crate) is_severe: bool,
    pub(super) approval: ChatApproval,
    /// A summary of the context, for finding the outliers in a group. `None` if it is not pending,
    /// or the digest had no room.
    parameters: Option<Arc<Summary>>,
    /// How many requests it stands for.
    pub(super) size: usize,
    /// The URL of the request's page.
    pub(super) link: Option<String>,
    pub(super) namespace: Namespace,
}

/// The order of the requests in a message. A message that is too long loses the last ones.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    HighSeverity,
    Pending,
    Failure,
    Other,
    Success,
}

/// An approval as a message may show it.
pub(super) fn summary(
    approval: &approval::Approval,
    annotations: &Annotations,
    background: &Background<'_>,
    workspace_name: &str,
    policy: &Policy,
) -> ChatApproval {
    let description = policy.describe(&approval.request.operation);
    let mut summary = convert::described(approval, annotations, policy, &description);
    summary.reader_view.get_or_insert_default().workspace_display_name = workspace_name.to_owned();
    add_notices(&mut summary, approval, background, policy);
    ChatApproval::new(summary, &description)
}

/// A line for each of the approval's warnings and notes.
fn warnings_and_notes(approval: &Approval) -> LabeledFields {
    approval.notices().iter().map(notice_line).collect()
}

fn notice_line(notice: &Notice) -> (&'static str, String) {
    (if notice.warning { WARNING_LABEL } else { "Note" }, escape(&notice.message))
}

/// Removes the lines about other operations from a group's requests, and returns each once.
fn take_shared_notices(requests: &mut [RequestText]) -> LabeledFields {
    for RequestText { approval, details, .. } in requests.iter_mut() {
        for notice in approval.notices().iter().filter(|notice| is_about_others(notice)) {
            let line = notice_line(notice);
            details.retain(|detail| *detail != line);
        }
    }

    let shared = notices::shared(requests.iter().map(|request| &*request.approval));
    let mut lines = Vec::new();
    for one in shared.iter().take(MAX_SHARED_NOTICES) {
        let (label, message) = notice_line(one.notice);
        let applies_to = one.applies_to(|id, name| workspace_label(id, name, quoted));
        lines.push((label, format!("{message} {}", escape(&applies_to))));
    }
    if shared.len() > MAX_SHARED_NOTICES {
        let omitted = shared.len() - MAX_SHARED_NOTICES;
        lines.push(("More notices about other operations", omitted.to_string()));
    }
    lines
}

/// A long line is truncated. So after an alias, which the requester may have chosen, the person
/// for whom it asks gets a separate line.
fn requester_and_person(approval: &Approval) -> (String, String) {
    let Approval { requested_by, requester_alias, on_behalf_of, .. } = approval;
    let subject = display::subject(requested_by);
    if requester_alias.is_empty() {
        return (display::requester_with_alias(approval, subject, quoted), String::new());
    }
    (display::join_names(subject, requester_alias, "", quoted), quoted(on_behalf_of))
}

/// Who caused an event. A request is approved by its whole quorum, not only by the last approver.
fn actors(event: &Event, approval: &Approval) -> String {
    if event.kind == EventKind::Approved {
        return approvers(approval);
    }
    // The stop's own message names the person.
    if display::was_stopped(approval) {
        return String::new();
    }
    let principal = event.actor.as_ref().map_or("", Principal::as_str);
    let alias = event.alias().map_or("", Alias::as_str);
    display::ActorName::of(approval, principal, alias).short_name()
}

fn approvers(approval: &Approval) -> String {
    let named = display::approvals(approval).filter(|line| !line.by.is_empty());
    named.map(|line| line.by.short_name()).collect::<Vec<_>>().join(", ")
}

/// Who has brought a request to its state, after its latest event.
fn deciders(event: &Event, approval: &Approval) -> (&'static str, String) {
    match approval.state() {
        ApprovalState::Pending => ("By", String::new()),
        ApprovalState::Consumed => ("Approved by", escape(&approvers(approval))),
        _ => ("By", escape(&actors(event, approval))),
    }
}

impl RequestText {
    /// The text for an event. `breadcrumbs` has the names of the workspace and its ancestors,
    /// from the root.
    pub(crate) fn new(
        event: &Event,
        annotations: &Annotations,
        background: &Background<'_>,
        breadcrumbs: &[String],
        policy: &Policy,
        public_url: Option<&PublicUrl>,
    ) -> Self {
        let request = &event.approval.request;
        let workspace_name = breadcrumbs.last().map_or("", String::as_str);
        let approval = summary(&event.approval, annotations, background, workspace_name, policy);
        let link = public_url.map(|url| url.join(&page_of(&request.namespace, &[request.id])));

        // Until it is decided, the requester's reason matters.
        let (by, why) = match approval.state() {
            ApprovalState::Pending => (String::new(), Some(&request.reason)),
            _ => (actors(event, &approval), event.reason()),
        };
        let more = match link {
            Some(_) => String::new(),
            None => {
                display::suggested_command(&approval.namespace, &format!("show {}", request.id))
            }
        };
        let (requester, person) = requester_and_person(&approval);
        let mut details = warnings_and_notes(&approval);
        details.extend([
            ("Requested by", escape(&requester)),
            ("For", escape(&person)),
            ("Where", escape(&breadcrumbs.join(" / "))),
            ("Namespace", escape(display::namespace(&approval))),
            ("By", escape(&by)),
            ("Why", escape_lines(why.map_or("", Text::as_str))),
            ("Progress", escape(&display::quorum::sentences(&approval, quoted))),
            ("More", more),
        ]);

        let is_severe = approval.state() == ApprovalState::Pending && approval.has_high_severity();
        let severity = if is_severe { HIGH_SEVERITY } else { "" };
        let heading = if is_blocked(&approval) {
            BLOCKED_LABEL.to_owned()
        } else {
            heading(event, &approval)
        };

        let parameters = match approval.state() {
            ApprovalState::Pending => {
                Some(Summary::new(&request.operation.context, &ActionPolicy::default()))
            }
            _ => None,
        };

        Self {
            heading: format!("{heading}{severity}: {}", escape(&approval.title)),
            details,
            is_severe,
            approval,
            parameters: parameters.map(Arc::new),
            size: 1,
            link,
            namespace: request.namespace.clone(),
        }
    }

    /// A short text that tells the approvers what became of a request.
    pub(crate) fn of_decision(
        event: &Event,
        annotations: &Annotations,
        workspace_name: &str,
        policy: &Policy,
    ) -> Self {
        let approval =
            summary(&event.approval, annotations, &Background::default(), workspace_name, policy);
        let mut details = warnings_and_notes(&approval);
        details.retain(|(label, _)| *label == WARNING_LABEL);
        details.push(deciders(event, &approval));
        details.push(("Request", display::short_id(&approval.id).into()));
        Self {
            heading: format!("{}: {}", current_state(event, &approval), escape(&approval.title)),
            details,
            is_severe: false,
            approval,
            parameters: None,
            size: 1,
            link: None,
            namespace: event.approval.request.namespace.clone(),
        }
    }

    /// Turns the text for a request's latest event into one about the request as it is now.
    /// Like a follow-up, it has neither an approver's reason nor the detail of a result.
    pub(super) fn into_current_state(mut self, event: &Event) -> Self {
        if !is_blocked(&self.approval) {
            let severity = if self.is_severe { HIGH_SEVERITY } else { "" };
            let state = current_state(event, &self.approval);
            self.heading = format!("{state}{severity}: {}", escape(&self.approval.title));
        }
        for detail in &mut self.details {
            match detail.0 {
                "By" => *detail = deciders(event, &self.approval),
                "Why" => detail.1 = escape_lines(event.approval.request.reason.as_str()),
                _ => {}
            }
        }
        self
    }

    /// One text for a [group](groups::group), which names the requests that are unlike the rest.
    /// Requests with a warning of their own keep their texts, which follow it.
    pub(super) fn of_group(mut requests: Vec<Self>, public_url: Option<&PublicUrl>) -> Vec<Self> {
        if requests.len() < 2 {
            return requests;
        }

        let shared_notices = take_shared_notices(&mut requests);
        let first = &requests[0];
        let mut common = first.details.clone();
        common.retain(|detail| requests.iter().all(|one| one.details.contains(detail)));

        let mut details = group_titles(&requests);
        if requests.iter().any(|one| one.approval.requester_alias != first.approval.requester_alias)
        {
            details.push(("Requested by", escape(&quoted(&first.approval.requested_by))));
        }
        // The requests' own notices lead the common details, and must stay first.
        let notice_count =
            warnings_and_notes(&first.approval).iter().filter(|line| common.contains(line)).count();
        let (common_notices, other_details) = common.split_at(notice_count);
        details.extend([common_notices, shared_notices.as_slice(), other_details].concat());
        if public_url.is_none() {
            let Approval { namespace, action, .. } = &*first.approval;
            // A name with a dot could be defanged, and the command would then fail.
            let filter =
                if action.contains('.') { String::new() } else { format!(" --action {action}") };
            let command = display::suggested_command(namespace, &format!("pending{filter}"));
            details.push(("More", command));
        }

        let warned: Vec<Self> =
            requests.iter().filter(|one| one.has_own_warning(&common)).cloned().collect();

        let group = Self {
            heading: escape(&groups::heading(&first.approval, requests.len(), quoted)),
            details,
            size: requests.len() - warned.len(),
            link: public_url.map(|url| url.join(&group_page(&first.approval, &first.namespace))),
            ..first.clone()
        };
        [vec![group], warned].concat()
    }

    /// Whether it has a warning or a flag that is not among the `common` details.
    fn has_own_warning(&self, common: &LabeledFields) -> bool {
        self.approval.notices().iter().filter(|notice| !is_about_others(notice)).any(|notice| {
            notices::is_flag_or_warning(notice) && !common.contains(&notice_line(notice))
        })
    }

    /// The part of the heading that has no requester input.
    pub(super) fn heading_without_title(&self) -> &str {
        self.heading.split_once(": ").map_or(self.heading.as_str(), |(start, _)| start)
    }

    pub(crate) fn parameter_bytes(&self) -> usize {
        self.parameters.as_deref().map_or(0, Summary::bytes)
    }

    pub(crate) fn forget_parameters(&mut self) {
        self.parameters = None;
    }

    pub(super) fn priority(&self) -> Priority {
        match self.approval.result() {
            _ if self.is_severe => Priority::HighSeverity,
            _ if self.is_pending() => Priority::Pending,
            OperationResult::Failed | OperationResult::Unknown => Priority::Failure,
            OperationResult::Unspecified => Priority::Other,
            OperationResult::Succeeded => Priority::Success,
        }
    }

    /// Whether it asks for a decision.
    pub(crate) fn is_pending(&self) -> bool {
        self.approval.state() == ApprovalState::Pending
    }

    pub(super) fn text(&self, with_heading: bool, style: &Style, max_bytes: usize) -> String {
        let mut lines = Vec::new();
        if with_heading {
            lines.push((style.escape)(&self.heading, max_bytes));
        }
        lines.extend(detail_lines(&self.details, style, max_bytes));

        // A message may be read days later, so the time is absolute.
        let expiry = display::deadline(&self.approval);
        // The details have a pending request's progress, whose group names need escaping.
        let state = if self.is_pending() {
            capitalised(&expiry)
        } else {
            capitalised(&display::state_with_expiry(&self.approval, expiry).note)
        };
        lines.extend(Some(state).filter(|state| !state.is_empty()));
        lines.extend(self.link.as_deref().and_then(style.link));
        lines.join("\n")
    }
}

/// The titles of a group's requests, with the outliers first.
fn group_titles(requests: &[RequestText]) -> LabeledFields {
    let mut compared = Vec::new();
    let mut too_large = Vec::new();
    for RequestText { approval, parameters, .. } in requests {
        match parameters.as_deref() {
            Some(parameters) => compared.push((&**approval, parameters)),
            None => too_large.push(escape(&approval.title)),
        }
    }

    let rarities = groups::unusual(compared.iter().copied());
    let mut ranked: Vec<_> = compared.into_iter().zip(rarities).collect();
    ranked.sort_by_key(|(_, rarity)| *rarity);

    let mut unusual = Vec::new();
    let mut ordinary = Vec::new();
    for ((approval, _), rarity) in ranked {
        let titles = if rarity.is_unusual() { &mut unusual } else { &mut ordinary };
        titles.push(escape(&approval.title));
    }

    vec![
        (groups::UNUSUAL, abridged(unusual)),
        ("Too large to compare", abridged(too_large)),
        ("Requests", abridged(ordinary)),
    ]
}

/// The heading that describes an event to its recipients.
fn heading(event: &Event, approval: &Approval) -> String {
    let age = event.time.duration_since(event.approval.request.create_time);
    match event.kind {
        EventKind::Escalated if age > UNDECIDED_THRESHOLD => {
            format!("Undecided after {}", display::format_duration(age.as_secs()))
        }
        EventKind::Denied => capitalised(display::outcome_word(approval)),
        EventKind::ResultReported => display::result_heading(approval),
        EventKind::Cancelled
            if matches!(event.approval.cancellation(), Some(CancelCause::Stop(_))) =>
        {
            "Cancelled by a stop".to_owned()
        }
        kind => kind.heading().to_owned(),
    }
}

/// The heading for a request as it is after its latest event.
pub(super) fn current_state(event: &Event, approval: &Approval) -> String {
    // A restore or a failover may have lost the record of the approval's use.
    let may_have_run = matches!(event.approval.cancellation(), Some(CancelCause::Restore));
    let is_unused = approval.decide_time.is_some() && !may_have_run;

    match approval.state() {
        ApprovalState::Pending => "Approval needed".to_owned(),
        ApprovalState::Consumed if event.kind == EventKind::Consumed => {
            "Approved and used".to_owned()
        }
        ApprovalState::Expired
        | ApprovalState::Withdrawn
        | ApprovalState::Revoked
        | ApprovalState::Cancelled
            if is_unused =>
        {
            // The operation may still have run, if the policy stopped gating it in the meantime.
            format!("Not used (approval {})", heading(event, approval).to_lowercase())
        }
        _ => heading(event, approval),
    }
}
