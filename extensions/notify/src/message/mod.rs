//! The content of notifications: who wants what, where and why, until when, and where to
//! decide. Neither a message nor opening its link decides anything.

use approval_api::{
    names::{Alias, Namespace},
    selector::Selector,
};
use approval_core::approval::{stop::StopEvent, stop_match::StopMatch};
use approval_display::{self as display, groups};
use approval_service::{
    extension::logins::PasskeyRecord,
    proto::{convert, links::link},
    urls::PublicUrl,
};
use approval_slack_api::ReviewTarget;
use uuid::Uuid;

use self::escape::{escape, escape_lines};
pub(crate) use self::{follow_ups::FollowUps, request_text::RequestText};

pub(crate) mod escape;
mod follow_ups;
mod request_text;
mod single_request;

/// How many titles or namespaces one list in a message has.
const MAX_LIST_ITEMS: usize = 3;

/// Follow-ups must leave most of a message to the requests that it is about.
const MAX_FOLLOW_UP_BYTES: usize = 120;

/// One message to a channel of people.
#[derive(Clone, Debug, Default)]
pub struct Message {
    /// The first line.
    pub(crate) subject: String,
    /// The subject without requester input.
    fixed_subject: String,
    /// Details that do not belong to an approval.
    details: LabeledFields,
    /// One for each approval or group, by priority and then by age.
    pub(crate) requests: Vec<RequestText>,
    /// What became of the requests of earlier messages. Empty if there is no news.
    follow_ups: String,
    /// The page with all of them. `None` if there is no inbox page.
    pub(crate) link: Option<String>,
    /// Whether it is about a request of high severity, and should ring loudest.
    pub(crate) is_severe: bool,
    /// For ntfy: identifies it, so that it can be cleared later.
    pub(crate) sequence_id: Option<Uuid>,
    /// For the Slack app: the request that its *Review* button opens.
    pub(crate) review: Option<ReviewTarget>,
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

/// The first items, one on each line, and the number of the others.
fn abridged(mut items: Vec<String>) -> String {
    if items.len() > MAX_LIST_ITEMS {
        let others = items.split_off(MAX_LIST_ITEMS).len();
        items.push(format!("and {others} more"));
    }
    items.join("\n")
}

fn request_count(requests: &[RequestText]) -> usize {
    requests.iter().map(|request| request.size).sum()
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

/// The signs that a stop may have missed its target.
#[derive(Clone, Copy)]
pub(crate) struct StopFindings {
    /// Whether its workspace is missing from the tree.
    pub(crate) is_unregistered: bool,
    /// `None` if it has no name to check.
    pub(crate) matched: Option<StopMatch>,
}

impl Message {
    /// A message about some approvals. The most important come first.
    pub(crate) fn about(mut requests: Vec<RequestText>, public_url: Option<&PublicUrl>) -> Self {
        requests.sort_by_key(RequestText::priority);

        let waiting = requests.iter().filter(|request| request.is_pending()).count();
        let fixed_subject = match (waiting, requests.len()) {
            (0, all) => Self::changes_subject(all),
            (1, _) => "1 request for approval".to_owned(),
            (waiting, _) => format!("{waiting} requests for approval"),
        };
        let subject = match &requests[..] {
            [one] => one.heading.clone(),
            _ => fixed_subject.clone(),
        };

        let link = match &requests[..] {
            [one] => one.link.clone(),
            [first, ..] => public_url.map(|url| url.join(&link("/", &first.namespace, &[]))),
            [] => None,
        };

        let severe = requests.iter().filter(|request| request.is_severe).count();
        let subject = match requests.len() {
            2.. if severe > 0 => format!("{subject}, {severe} of high severity"),
            _ => subject,
        };

        let groups = groups::group(requests, |request| &*request.approval).into_iter();
        let requests = groups.flat_map(|group| RequestText::of_group(group, public_url)).collect();
        Self {
            subject,
            fixed_subject,
            details: Vec::new(),
            follow_ups: String::new(),
            requests,
            link,
            is_severe: severe > 0,
            sequence_id: None,
            review: None,
        }
    }

    fn changes_subject(count: usize) -> String {
        match count {
            1 => "1 approval has changed".to_owned(),
            _ => format!("{count} approvals have changed"),
        }
    }

    /// Shorter versions for a receiver that rejects it: without earlier requests, without requester
    /// input, and then also without the link, which contains a namespace's name.
    pub(crate) fn fallbacks(&self) -> Vec<Self> {
        let fixed = Self {
            subject: self.fixed_subject.clone(),
            details: Vec::new(),
            follow_ups: String::new(),
            requests: Vec::new(),
            // The button names the namespace, as the link does.
            review: self.review.clone().filter(|_| self.link.is_some()),
            ..self.clone()
        };
        let alone = (!self.follow_ups.is_empty())
            .then(|| Self { follow_ups: String::new(), ..self.clone() });
        let without_link =
            self.link.as_ref().map(|_| Self { link: None, review: None, ..fixed.clone() });
        alone.into_iter().chain([fixed]).chain(without_link).collect()
    }

    /// A test message.
    pub(crate) fn test(endpoint: &str) -> Self {
        let subject = format!("Test: approvals will be announced here ({endpoint})");
        Self { fixed_subject: subject.clone(), subject, ..Self::default() }
    }

    /// Says that an invitation was used.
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
            ..Self::default()
        }
    }

    /// About a stop or a resume that is the same in each of the namespaces. `followed` are all
    /// namespaces of the endpoint.
    pub(crate) fn of_stop(
        event: &StopEvent,
        findings: StopFindings,
        namespaces: &[Namespace],
        followed: &Selector<Namespace>,
        public_url: Option<&PublicUrl>,
    ) -> Self {
        let stop = convert::stop_of_event(&Namespace::default_namespace(), event);
        let namespace = match namespaces {
            [only] if followed.selects_other_than(only) => Some(only.as_str()),
            _ => None,
        };
        let what = display::StopScope {
            namespace,
            workspace_unregistered: findings.is_unregistered,
            ..display::StopScope::of(&stop)
        }
        .to_string();

        let (word, fixed_subject) = if event.resumes {
            // Another stop may still cover the same operations.
            ("One stop ended".to_owned(), "One stop ended")
        } else if findings.matched.is_some_and(StopMatch::is_nobody) {
            (display::capitalised(display::MATCHES_NOBODY), "A stop matches nobody so far")
        } else if findings.matched == Some(StopMatch::Unchecked) {
            (
                display::capitalised(display::NOT_CHECKED),
                "A stop was not checked against the known names",
            )
        } else {
            ("Stopped".to_owned(), "Operations are stopped")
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
        let actor = display::ActorName::new(event.actor.as_str(), alias);
        let details = vec![
            names,
            ("By", escape(&actor.short_name())),
            ("Why", escape_lines(event.reason.as_str())),
        ];
        let subject = format!("{word}{scope}: {}", escape(&what));
        let fixed_subject = format!("{fixed_subject}{scope}");
        Self { subject, fixed_subject, details, link, ..Self::default() }
    }

    /// The text below the subject. It has as many approvals as fit, then the number of the others
    /// and a link to all, and then the follow-ups.
    pub(crate) fn text(&self, style: &Style) -> String {
        // A request matters more than the follow-ups.
        let alone = || self.fitting_text(style, "");
        self.fitting_text(style, &self.follow_ups).or_else(alone).unwrap_or_default()
    }

    /// Whether [`Self::text`] leaves out the follow-ups, because they don't fit.
    pub(crate) fn omits_follow_ups(&self, style: &Style) -> bool {
        !self.follow_ups.is_empty() && self.fitting_text(style, &self.follow_ups).is_none()
    }

    /// The least truncated text that the receiver accepts, if there is one.
    fn fitting_text(&self, style: &Style, follow_ups: &str) -> Option<String> {
        let follow_ups = vec![("Earlier requests", follow_ups.to_owned())];
        let mut texts = TRUNCATION_LIMITS.iter().map(|&max_bytes| {
            let lines = detail_lines(&follow_ups, style, max_bytes.min(MAX_FOLLOW_UP_BYTES));
            let end =
                if lines.is_empty() { String::new() } else { format!("\n\n{}", lines.join("\n")) };
            self.truncated_text(style, max_bytes, &end)
        });
        texts.find(|text| (style.is_within_limit)(text))
    }

    fn truncated_text(&self, style: &Style, max_bytes: usize, end: &str) -> String {
        let several = request_count(&self.requests) > 1;
        let link = self.link.as_deref().and_then(style.link);
        let mut lines = detail_lines(&self.details, style, max_bytes);
        if self.requests.is_empty() {
            lines.extend(link.clone());
        }
        let mut text = lines.join("\n");

        for (shown, request) in self.requests.iter().enumerate() {
            let next = request.text(several, style, max_bytes);
            if shown > 0 {
                text.push_str("\n\n");
                let omitted = &self.requests[shown..];
                let mut rest = format!("and {} more", request_count(omitted));
                // No later message says what became of them.
                if !self.requests.iter().any(RequestText::is_pending) {
                    let outcomes = omitted.iter().map(RequestText::heading_without_title);
                    rest = format!("{rest}: {}", follow_ups::count_outcomes(outcomes));
                }
                if let Some(link) = &link {
                    rest = rest + "\n" + link;
                }
                if !(style.is_within_limit)(&format!("{text}{next}\n\n{rest}{end}")) {
                    text.push_str(&rest);
                    break;
                }
            }
            text.push_str(&next);
        }
        text + end
    }
}
