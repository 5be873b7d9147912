//! The content of notifications: who wants what, where and why, how much time is left, and where to
//! decide. Neither a message nor opening its link decides anything.

use std::{collections::HashSet, sync::Arc};

use approval_api::{
    escape::quoted,
    names::{Alias, Namespace, Principal, Text},
    proto::{ActionPolicy, Approval, ApprovalState, OperationResult},
    selector::Selector,
};
use approval_core::approval::{self, Annotations, CancelCause, Event, EventKind, stop::StopEvent};
use approval_display as display;
use approval_display::{
    capitalised, groups,
    notices::{BLOCKED_LABEL, is_blocked},
    summary::Summary,
};
use approval_policy::Policy;
use approval_service::{
    extension::logins::PasskeyRecord,
    proto::{
        convert,
        links::{group_page, link, page_of},
        notices::{Background, add_notices},
    },
    urls::PublicUrl,
};
use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use super::escape::{escape, escape_lines};

/// A request that escalates later than this was not decided by its first approvers.
const STILL_WAITING_THRESHOLD: SignedDuration = SignedDuration::from_mins(1);

/// How many titles or namespaces one list in a message has.
const MAX_LIST_ITEMS: usize = 3;

const WARNING_LABEL: &str = "Warning";

/// One message to a channel of people.
#[derive(Clone, Debug)]
pub struct Message {
    /// The first line.
    pub(crate) subject: String,
    /// The subject without requester input.
    fixed_subject: String,
    /// Details that do not belong to an approval.
    details: LabeledFields,
    /// One for each approval or group, by [`Priority`] and then by age.
    pub(crate) notices: Vec<Notice>,
    /// What became of the requests of earlier messages. Empty if there is no news.
    decisions: String,
    /// The page with all of them. `None` if there is no inbox page.
    pub(crate) link: Option<String>,
    /// Whether it is about a request of high severity, and should ring loudest.
    pub(crate) is_severe: bool,
    /// Identifies it, so that it can be cleared later. Set if it only asks for decisions.
    pub(crate) sequence_id: Option<Uuid>,
}

/// The notice about one approval. Its strings have passed [`escape`], but not the receiver's own
/// escaping.
#[derive(Clone, Debug)]
pub(crate) struct Notice {
    /// Such as "Approval wanted: Delete workspace w1".
    heading: String,
    details: LabeledFields,
    /// Whether the request has high severity and is still undecided.
    pub(crate) is_severe: bool,
    /// Without its context.
    approval: Approval,
    /// For finding the outliers in a group. `None` if it is not pending, or the digest had no room.
    parameters: Option<Arc<Summary>>,
    /// How many requests it stands for.
    size: usize,
    /// Its page.
    link: Option<String>,
    namespace: Namespace,
}

/// The order of a message's notices. A message that is too long loses the last ones.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    HighSeverity,
    Pending,
    Failure,
    Other,
    Success,
}

type LabeledFields = Vec<(&'static str, String)>;

/// How text is formatted for one kind of receiver.
pub(crate) struct Style {
    /// Escapes requester input, and truncates it to the given number of bytes.
    pub(crate) escape: fn(&str, usize) -> String,
    /// Formats a link. Returns `None` if the message body has no links.
    pub(crate) link: fn(&str) -> Option<String>,
    /// Whether the receiver accepts a message of this length.
    pub(crate) is_within_limit: fn(&str) -> bool,
    /// Says when an approval expires, given the current time.
    pub(crate) expiry: fn(&Approval, Timestamp) -> String,
}

/// Byte limits for each value in a message. If the message is too long for its receiver, the next
/// smaller limit applies. The page shows the complete values.
const TRUNCATION_LIMITS: [usize; 4] = [400, 200, 100, 50];

impl Style {
    /// A line by itself, such as the subject.
    pub(crate) fn line(&self, text: &str) -> String {
        (self.escape)(text, TRUNCATION_LIMITS[0])
    }
}

/// An approval as a message may show it.
fn summary(
    approval: &approval::Approval,
    annotations: &Annotations,
    background: &Background<'_>,
    workspace_name: &str,
    policy: &Policy,
) -> Approval {
    let description = policy.describe(&approval.request.operation);
    let mut summary = convert::described(approval, annotations, policy, &description);
    summary.title = description.message_title(workspace_name);
    summary.reader_view.get_or_insert_default().workspace_display_name = workspace_name.to_owned();
    // A command can contain a secret that the hook did not recognise.
    let shown = summary.display_hints.iter_mut().flat_map(|hints| &mut hints.shell_warnings);
    for (shown, warning) in shown.zip(description.shell_warnings()) {
        shown.command.clone_from(&warning.words);
    }
    add_notices(&mut summary, approval, background, policy);
    summary
}

/// A line for each of the approval's warnings and notes.
fn warnings_and_notes(approval: &Approval) -> LabeledFields {
    let mut lines = Vec::new();
    for notice in approval.notices() {
        lines.push((if notice.warning { WARNING_LABEL } else { "Note" }, escape(&notice.message)));
    }
    lines
}

/// A long line is truncated. So after an alias, which the requester may have chosen, the person
/// for whom it asks gets a separate line.
fn requester_and_person(approval: &Approval) -> (String, String) {
    let Approval { requested_by, requester_alias, on_behalf_of, .. } = approval;
    if requester_alias.is_empty() {
        return (display::requester(approval), String::new());
    }
    (display::join_names(requested_by, requester_alias, "", quoted), quoted(on_behalf_of))
}

/// Who caused an event. A request is approved by its whole quorum, not only by the last approver.
fn actors(event: &Event, approval: &Approval) -> String {
    if event.kind == EventKind::Approved {
        return display::approvers(approval);
    }
    // The stop's own message names the person.
    if display::was_stopped(approval) {
        return String::new();
    }
    let principal = event.actor.as_ref().map_or("", Principal::as_str);
    display::Actor::of(approval, principal).name().to_owned()
}

impl Notice {
    /// The notice for an event. `breadcrumbs` has the names of the workspace and its ancestors,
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
        let severity = if is_severe { " (high severity)" } else { "" };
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

    /// A short notice for the approvers that a request was decided or closed.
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
        details.push(("By", escape(&actors(event, &approval))));
        details.push(("Request", display::short_id(&approval.id).into()));
        Self {
            heading: format!("{}: {}", heading(event, &approval), escape(&approval.title)),
            details,
            is_severe: false,
            approval,
            parameters: None,
            size: 1,
            link: None,
            namespace: event.approval.request.namespace.clone(),
        }
    }

    /// One notice for a [group](groups::group), which names the requests that are unlike the rest.
    /// Requests with a warning keep their own notices, which follow it.
    fn of_group(notices: Vec<Self>, public_url: Option<&PublicUrl>) -> Vec<Self> {
        let [first, _, ..] = &notices[..] else { return notices };
        let mut common = first.details.clone();
        common.retain(|detail| notices.iter().all(|one| one.details.contains(detail)));
        let mut details = group_titles(&notices);
        if notices.iter().any(|one| one.approval.requester_alias != first.approval.requester_alias)
        {
            details.push(("Requested by", escape(&quoted(&first.approval.requested_by))));
        }
        details.extend(common.iter().cloned());
        if public_url.is_none() {
            let Approval { namespace, action, .. } = &first.approval;
            let command =
                display::suggested_command(namespace, &format!("pending --action {action}"));
            details.push(("More", command));
        }
        let has_own_warning = |one: &&Self| {
            // The details start with a line for each of the approval's notices.
            let mut lines = one.approval.notices().iter().zip(&one.details);
            lines.any(|(notice, line)| {
                (notice.warning || !notice.label.is_empty()) && !common.contains(line)
            })
        };
        let warned: Vec<Self> = notices.iter().filter(has_own_warning).cloned().collect();
        let group = Self {
            heading: escape(&groups::heading(&first.approval, notices.len(), quoted)),
            details,
            size: notices.len() - warned.len(),
            link: public_url.map(|url| url.join(&group_page(&first.approval, &first.namespace))),
            ..first.clone()
        };
        [vec![group], warned].concat()
    }

    pub(crate) fn approval_id(&self) -> &str {
        &self.approval.id
    }

    pub(crate) fn parameter_bytes(&self) -> usize {
        self.parameters.as_deref().map_or(0, Summary::bytes)
    }

    pub(crate) fn forget_parameters(&mut self) {
        self.parameters = None;
    }

    fn priority(&self) -> Priority {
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

    fn text(&self, with_heading: bool, now: Timestamp, style: &Style, max_bytes: usize) -> String {
        let mut lines = Vec::new();
        if with_heading {
            lines.push((style.escape)(&self.heading, max_bytes));
        }
        lines.extend(detail_lines(&self.details, style, max_bytes));
        let expiry = (style.expiry)(&self.approval, now);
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
fn group_titles(notices: &[Notice]) -> LabeledFields {
    let mut compared = Vec::new();
    let mut too_large = Vec::new();
    for Notice { approval, parameters, .. } in notices {
        match parameters.as_deref() {
            Some(parameters) => compared.push((approval, parameters)),
            None => too_large.push(escape(&approval.title)),
        }
    }
    let marks = groups::unusual(compared.iter().copied());
    let mut unusual = Vec::new();
    let mut ordinary = Vec::new();
    for ((approval, _), is_unusual) in compared.into_iter().zip(marks) {
        let titles = if is_unusual { &mut unusual } else { &mut ordinary };
        titles.push(escape(&approval.title));
    }
    vec![
        (groups::UNUSUAL, abridged(unusual)),
        ("Too large to compare", abridged(too_large)),
        ("Requests", abridged(ordinary)),
    ]
}

/// The first items, one on each line, and the number of the others.
fn abridged(mut items: Vec<String>) -> String {
    if items.len() > MAX_LIST_ITEMS {
        let others = items.split_off(MAX_LIST_ITEMS).len();
        items.push(format!("and {others} more"));
    }
    items.join("\n")
}

fn detail_lines(details: &LabeledFields, style: &Style, max_bytes: usize) -> Vec<String> {
    let mut lines = Vec::new();
    for (label, text) in details.iter().filter(|(_, text)| !text.is_empty()) {
        if !text.contains('\n') {
            lines.push(format!("{label}: {}", (style.escape)(text, max_bytes)));
            continue;
        }
        // Each line gets a quote mark, so that none can be mistaken for ours.
        lines.push(format!("{label}:"));
        lines.extend(text.lines().map(|line| format!("> {}", (style.escape)(line, max_bytes))));
    }
    lines
}

/// The heading that describes an event to its recipients.
fn heading(event: &Event, approval: &Approval) -> String {
    let age = event.time.duration_since(event.approval.request.create_time);
    match event.kind {
        EventKind::Escalated if age > STILL_WAITING_THRESHOLD => {
            "Still waiting for approval".to_owned()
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

impl Message {
    /// A message about some approvals, at least one. The most important come first.
    pub(crate) fn about(mut notices: Vec<Notice>, public_url: Option<&PublicUrl>) -> Self {
        notices.sort_by_key(Notice::priority);
        let waiting = notices.iter().filter(|notice| notice.is_pending()).count();
        let fixed_subject = match (waiting, notices.len()) {
            (0, 1) => "1 approval has changed".to_owned(),
            (0, all) => format!("{all} approvals have changed"),
            (1, _) => "1 request is waiting for a decision".to_owned(),
            (waiting, _) => format!("{waiting} requests are waiting for a decision"),
        };
        let subject = match &notices[..] {
            [one] => one.heading.clone(),
            _ => fixed_subject.clone(),
        };
        let link = match &notices[..] {
            [one] => one.link.clone(),
            [first, ..] => public_url.map(|url| url.join(&link("/", &first.namespace, &[]))),
            [] => None,
        };
        let severe = notices.iter().filter(|notice| notice.is_severe).count();
        let subject = match notices.len() {
            2.. if severe > 0 => format!("{subject}, {severe} of high severity"),
            _ => subject,
        };
        let sequence_id = (waiting == notices.len()).then(Uuid::new_v4);
        let groups = groups::group(notices, |notice| &notice.approval).into_iter();
        let notices = groups.flat_map(|group| Notice::of_group(group, public_url)).collect();
        Self {
            subject,
            fixed_subject,
            details: Vec::new(),
            decisions: String::new(),
            notices,
            link,
            is_severe: severe > 0,
            sequence_id,
        }
    }

    /// A message about some approvals that also says what became of earlier requests. It leaves out
    /// those with the title or the operation of a new request, which would seem to be decided.
    /// Revocations always stay, and come first, because the chat may last have read "Approved".
    pub(crate) fn with_decisions(
        notices: Vec<Notice>,
        decisions: &[Notice],
        public_url: Option<&PublicUrl>,
    ) -> Self {
        let titles: HashSet<&String> = notices.iter().map(|new| &new.approval.title).collect();
        let hashes: HashSet<_> = notices.iter().map(|new| &new.approval.request_hash).collect();
        let mut revocations = Vec::new();
        let mut others = Vec::new();
        for Notice { approval, heading, .. } in decisions {
            // A request of an earlier message may have the same title, and still be waiting.
            let id = display::short_id(&approval.id);
            if approval.state() == ApprovalState::Revoked {
                revocations
                    .push(format!("Earlier request {id} revoked: {}", escape(&approval.title)));
            } else if !titles.contains(&approval.title) && !hashes.contains(&approval.request_hash)
            {
                others.push(format!("{id} {heading}"));
            }
        }
        let decisions = abridged([revocations, others].concat());
        Self { decisions, ..Self::about(notices, public_url) }
    }

    /// Shorter versions for a receiver that rejects it: without earlier requests, without requester
    /// input, and then also without the link, which contains a namespace's name.
    pub(crate) fn fallbacks(&self) -> Vec<Self> {
        let fixed = Self {
            subject: self.fixed_subject.clone(),
            details: Vec::new(),
            decisions: String::new(),
            notices: Vec::new(),
            ..self.clone()
        };
        let alone =
            (!self.decisions.is_empty()).then(|| Self { decisions: String::new(), ..self.clone() });
        let without_link = self.link.as_ref().map(|_| Self { link: None, ..fixed.clone() });
        alone.into_iter().chain([fixed]).chain(without_link).collect()
    }

    /// A test message.
    pub(crate) fn test(endpoint: &str) -> Self {
        let subject = format!("Test: approvals will be announced here ({endpoint})");
        let fixed_subject = subject.clone();
        Self {
            subject,
            fixed_subject,
            details: Vec::new(),
            decisions: String::new(),
            notices: Vec::new(),
            link: None,
            is_severe: false,
            sequence_id: None,
        }
    }

    /// Announces that an invitation was used.
    pub(crate) fn of_passkey(key: &PasskeyRecord) -> Self {
        let time = key.register_time.unwrap_or_default().strftime("%-d %b %Y, %H:%M UTC");
        let details = vec![
            ("Registered", time.to_string()),
            ("If this is unexpected", format!("approval-authority passkeys remove {}", key.id)),
        ];
        Self {
            subject: format!("New passkey for {}", escape(key.principal.subject())),
            fixed_subject: "New passkey".to_owned(),
            details,
            decisions: String::new(),
            notices: Vec::new(),
            link: None,
            is_severe: false,
            sequence_id: None,
        }
    }

    /// Announces a stop or a resume that is the same in each of the namespaces. `followed` are all
    /// namespaces of the endpoint.
    pub(crate) fn of_stop(
        event: &StopEvent,
        namespaces: &[Namespace],
        followed: &Selector<Namespace>,
        public_url: Option<&PublicUrl>,
    ) -> Self {
        let stop = convert::stop_of_event(&Namespace::default_namespace(), event);
        let namespace = match namespaces {
            [only] if followed.selects_other_than(only) => Some(only.as_str()),
            _ => None,
        };
        let what = display::StopScope { namespace, ..display::StopScope::of(&stop) }.to_string();
        let (word, fixed_subject) = if event.resumes {
            // Another stop may still cover the same operations.
            ("One stop ended", "One stop ended")
        } else {
            ("Stopped", "Operations are stopped")
        };
        let (scope, names, link) = match namespaces {
            [namespace] => {
                let is_default = *namespace == Namespace::default_namespace();
                let name = if is_default { String::new() } else { escape(namespace.as_str()) };
                let link = public_url.map(|url| url.join(&link("/stop", namespace, &[])));
                (String::new(), ("Namespace", name), link)
            }
            many => {
                let names = many.iter().map(|namespace| escape(namespace.as_str())).collect();
                (format!(" in {} namespaces", many.len()), ("Namespaces", abridged(names)), None)
            }
        };
        let alias = event.actor_alias.as_ref().map_or("", Alias::as_str);
        let actor = display::Actor::new(event.actor.as_str(), alias);
        let details =
            vec![names, ("By", escape(actor.name())), ("Why", escape_lines(event.reason.as_str()))];
        let subject = format!("{word}{scope}: {}", escape(&what));
        let fixed_subject = format!("{fixed_subject}{scope}");
        Self {
            subject,
            fixed_subject,
            details,
            decisions: String::new(),
            notices: Vec::new(),
            link,
            is_severe: false,
            sequence_id: None,
        }
    }

    /// The text below the subject. It has as many approvals as fit, then the number of the others
    /// and a link to all.
    pub(crate) fn text(&self, now: Timestamp, style: &Style) -> String {
        let mut texts =
            TRUNCATION_LIMITS.iter().map(|max_bytes| self.truncated_text(now, style, *max_bytes));
        texts.find(|text| (style.is_within_limit)(text)).unwrap_or_default()
    }

    fn truncated_text(&self, now: Timestamp, style: &Style, max_bytes: usize) -> String {
        let size = |notices: &[Notice]| notices.iter().map(|notice| notice.size).sum::<usize>();
        let several = size(&self.notices) > 1;
        let link = self.link.as_deref().and_then(style.link);
        let mut lines = detail_lines(&self.details, style, max_bytes);
        lines.extend(link.clone().filter(|_| self.notices.is_empty()));
        let mut text = lines.join("\n");
        for (shown, notice) in self.notices.iter().enumerate() {
            let next = notice.text(several, now, style, max_bytes);
            if shown > 0 {
                text.push_str("\n\n");
                let mut rest = format!("and {} more", size(&self.notices[shown..]));
                if let Some(link) = &link {
                    rest = rest + "\n" + link;
                }
                if !(style.is_within_limit)(&format!("{text}{next}\n\n{rest}")) {
                    text.push_str(&rest);
                    break;
                }
            }
            text.push_str(&next);
        }
        let decisions = vec![("Earlier requests", self.decisions.clone())];
        let decisions = detail_lines(&decisions, style, max_bytes).join("\n");
        let both = format!("{text}\n\n{decisions}");
        if !decisions.is_empty() && (style.is_within_limit)(&both) { both } else { text }
    }
}
