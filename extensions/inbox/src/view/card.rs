//! One approval as a page shows it.

use approval_api::{
    escape::{exact, prose},
    proto::{self, ApprovalState, Notice, NoticeKind},
};
use approval_core::approval::{Approval, ApprovalView};
use approval_display as display;
use approval_display::{
    RowRequester, StatusLine,
    notices::{is_blocked, no_longer_gated},
    subject,
    summary::Summary,
};
use approval_policy::{
    Rule,
    title::{Style, Title},
};
use approval_service::{
    extension::auth::Rpc,
    proto::{
        links::{group_page, page_of},
        policy::presentation,
    },
    rpc::reader::Reader,
};
use askama::filters::HtmlSafeOutput;
use jiff::{SignedDuration, Timestamp};
use prost_types::Timestamp as ProtoTimestamp;

use super::{
    buttons::Buttons,
    colour::{colour, is_outdated},
    http_request,
    text::{self, Html, sentence},
};

/// A request's remaining time is highlighted when it is below this.
const EXPIRY_WARNING_THRESHOLD: SignedDuration = SignedDuration::from_mins(30);

/// One approval for a page. All strings are safe to display as they are, except the reasons in its
/// lines.
pub(crate) struct Card {
    pub(crate) id: String,
    pub(crate) hash: String,
    /// The link to its page.
    pub(crate) link: String,
    /// The plain title, for window titles and labels.
    pub(crate) title: String,
    /// The title without the workspace's name, so an ellipsis in it means that a value was cut.
    pub(crate) title_without_name: String,
    /// Whether the title names values of the context, such as a command.
    pub(crate) title_has_values: bool,
    pub(crate) title_has_workspace: bool,
    pub(crate) heading: Html,
    /// How many lines of its commands match a rule.
    pub(crate) dangerous_lines: usize,
    /// The messages of those rules. Empty if none matches.
    pub(crate) command_warnings: String,
    /// The shell fields that a placeholder shows in full.
    pub(crate) whole_commands: Vec<String>,
    /// The first parameter that differs among the requests of a list with this title, or empty.
    pub(crate) difference: Html,
    /// What the action does, from the policy.
    pub(crate) effect: String,
    pub(crate) requester: Html,
    /// The first reason. Empty if there is none.
    pub(crate) reason: String,
    pub(crate) reasons: Vec<String>,
    pub(crate) request_time: ProtoTimestamp,
    /// The id of the run that the notices show. Empty if there is none.
    pub(crate) last_run_id: String,
    pub(crate) identifiers: Vec<(&'static str, String)>,
    pub(crate) approvals: Vec<StatusLine>,
    pub(crate) state: StatusLine,
    /// The time that is left, while it is pending.
    pub(crate) time_left: String,
    /// The remaining time if it is short, otherwise empty.
    pub(crate) expiry_warning: String,
    /// `5 min ago`.
    pub(crate) age: String,
    /// See [`display::quorum::sentences`].
    pub(crate) progress: Html,
    /// See [`super::quorum::other_approvers`]. Only lists set it, if it waits for others.
    pub(crate) other_approvers: Vec<String>,
    pub(crate) is_severe: bool,
    /// Why a pending request deserves a closer look, apart from its severity.
    pub(crate) flags: Vec<String>,
    /// The list of its requester's pending requests for this action.
    pub(crate) group_link: String,
    pub(crate) summary: proto::Approval,
    pub(crate) parameters: Summary,
    /// How long the approval can be used.
    pub(crate) usable: String,
    pub(crate) is_pending: bool,
    /// Whether it is approved, but the gate would not use it under the current policy.
    pub(crate) is_unusable: bool,
    /// The state's class in the stylesheet.
    pub(crate) colour: &'static str,
    pub(crate) buttons: Buttons,
    /// Whether the person has approved this pending request, and may still revoke it.
    pub(crate) can_revoke_pending: bool,
}

impl Card {
    /// The approval as a person sees it.
    pub(crate) fn new(approval: &ApprovalView, reader: &Reader<'_>) -> Self {
        let policy = reader.caller().policy();
        let now = reader.now();
        let request = &approval.request;
        let expire_time = approval.status.expire_time;
        let description = policy.describe(&request.operation);
        let summary = as_of(now, reader.described(approval, &description), approval);
        let buttons = Buttons::of(reader, approval, &summary);
        let rule = policy.actions().get(&request.operation.action);

        let is_pending = summary.state() == ApprovalState::Pending;
        let is_unusable = summary.state() == ApprovalState::Approved
            && (is_outdated(&summary) || approval.missing(policy.people()).people > 0);
        let expires_soon = is_pending && expire_time.duration_since(now) < EXPIRY_WARNING_THRESHOLD;
        let time_left = display::time_left(&summary, now);

        let mut identifiers = display::identifiers(&summary);
        if summary.erase_time.is_none() {
            identifiers.splice(0..0, principals(&summary));
        }
        let requester =
            display::requester_with_alias(&summary, subject(&summary.requested_by), text::name);
        let reasons = Vec::from_iter(http_request::given_reasons(&summary).into_iter().map(prose));
        let title_has_request = rule.is_some_and(has_request_in_title);

        Self {
            link: page_of(&request.namespace, &[request.id]),
            effect: rule.map(|rule| rule.description.clone()).unwrap_or_default(),
            requester: sentence(&requester),
            title_has_values: rule
                .and_then(|rule| rule.title.as_ref())
                .is_some_and(Title::has_values),
            title_has_workspace: rule
                .and_then(|rule| rule.title.as_ref())
                .is_none_or(|title| title.as_str().contains("{workspace}")),
            heading: text::title(&description, reader.workspace_name(approval)),
            dangerous_lines: description.dangerous_lines(),
            command_warnings: command_warnings(&summary),
            whole_commands: description.whole_commands().cloned().collect(),
            difference: sentence(""),
            reason: if title_has_request {
                reasons.first().cloned().unwrap_or_default()
            } else {
                prose(&summary.reason)
            },
            reasons,
            request_time: summary.create_time.unwrap_or_default(),
            other_approvers: Vec::new(),
            last_run_id: summary.last_run().map(|run| run.id.clone()).unwrap_or_default(),
            identifiers,
            approvals: display::approvals(&summary).collect(),
            state: display::state(&summary, now),
            expiry_warning: if expires_soon { time_left.clone() } else { String::new() },
            time_left,
            age: match now.duration_since(request.create_time).as_secs() {
                ..60 => "just now".to_owned(),
                seconds => format!("{} ago", display::format_duration(seconds)),
            },
            progress: sentence(&display::quorum::sentences(&summary, text::name)),
            is_severe: summary.has_high_severity(),
            flags: if is_pending { labels(&summary) } else { Vec::new() },
            group_link: group_page(&summary, &request.namespace),
            parameters: Summary::new(
                &request.operation.context,
                &presentation(&policy.display_rule(&request.operation)),
            ),
            usable: match request.approved_ttl.as_secs() {
                3_600 => "an hour".to_owned(),
                seconds => display::format_duration(seconds),
            },
            is_pending,
            colour: colour(&summary, is_unusable),
            is_unusable,
            can_revoke_pending: is_pending
                && display::is_approved_by(&summary, reader.caller().principal().as_str())
                && reader.may_call(Rpc::RevokeApproval, approval),
            id: summary.id.clone(),
            hash: summary.request_hash.clone(),
            title: summary.title.clone(),
            title_without_name: match reader.workspace_name(approval) {
                "" => summary.title.clone(),
                _ => description.title("", Style::PLAIN),
            },
            summary,
            buttons,
        }
    }

    /// The requester for a row of a list, without a user whom the title has just named. The
    /// stylesheet cuts each part separately, so that none can push out another.
    pub(crate) fn short_requester(&self) -> Html {
        if self.summary.erase_time.is_some() {
            return sentence(display::ERASED_REQUESTER);
        }

        let RowRequester { principal, alias, person } = RowRequester::new(&self.summary);
        let mut html = format!("<span>{}</span>", sentence(&text::name(subject(&principal))));
        if !alias.is_empty() {
            html += &format!(" (<span class=\"alias\">{}</span>)", sentence(&text::name(&alias)));
        }
        if !person.is_empty() && !display::title_names_user(&self.summary) {
            html +=
                &format!(" for <span class=\"person\">{}</span>", sentence(&text::name(&person)));
        }
        HtmlSafeOutput(html)
    }

    /// The link to the earlier request that a notice is about.
    pub(crate) fn link_to(&self, notice: &Notice) -> String {
        self.link.replacen(&self.id, &notice.approval_id, 1)
    }

    pub(crate) fn has_workspace_name(&self) -> bool {
        !self.summary.workspace_name().is_empty()
    }

    /// Whether nobody can approve it under the current policy.
    pub(crate) fn is_blocked(&self) -> bool {
        is_blocked(&self.summary)
    }

    /// Who must still approve a pending request, for a [`sentence`] in a row's badge. Empty if the
    /// reader can approve it alone, or if nobody can.
    pub(crate) fn quorum_badge(&self) -> String {
        if self.is_blocked() {
            return String::new();
        }
        let badge = display::quorum::badge(&self.summary, text::name);
        match self.other_approvers.as_slice() {
            _ if !badge.is_empty() => badge,
            [] => String::new(),
            [first, _, _, ..] => format!("Waiting for {first} or others"),
            names => format!("Waiting for {}", display::quorum::any_of(names)),
        }
    }

    /// Whether the operation still needs its approval.
    pub(crate) fn is_gated(&self) -> bool {
        no_longer_gated(&self.summary).is_none()
    }

    /// The request's warnings, for a row of a group and above the buttons. Those about commands
    /// are in `command_warnings`, because the title already has the command.
    pub(crate) fn row_warnings(&self) -> impl Iterator<Item = &Notice> {
        let notices = self.summary.notices().iter();
        notices.filter(|notice| notice.warning && notice.kind() != NoticeKind::DangerousCommand)
    }

    /// Whether "Select all" skips it.
    pub(crate) fn is_flagged(&self) -> bool {
        self.is_severe || !self.flags.is_empty()
    }
}

/// Everybody's principal for the technical details, because the rest of the page uses aliases.
fn principals(summary: &proto::Approval) -> Vec<(&'static str, String)> {
    let mut principals = vec![("requester", exact(&summary.requested_by))];
    if !summary.on_behalf_of.is_empty() {
        principals.push(("on behalf of", exact(&summary.on_behalf_of)));
    }
    for verdict in &summary.verdicts {
        let approver = display::Actor::of(summary, &verdict.approver, &verdict.approver_alias);
        principals.push(("approver", approver.name_and_principal()));
    }
    if !summary.closed_by.is_empty() {
        principals.push(("closed by", exact(&summary.closed_by)));
    }
    if let Some(line) = display::follow_up(summary) {
        principals.push(("last changed by", line.by.name_and_principal()));
    }
    principals
}

fn labels(summary: &proto::Approval) -> Vec<String> {
    let mut labels: Vec<String> =
        summary.notices().iter().map(|notice| notice.label.clone()).collect();
    labels.retain(|label| !label.is_empty());
    labels.dedup();
    labels
}

/// An approval's summary as it stands at a time.
pub(crate) fn as_of(
    now: Timestamp,
    mut summary: proto::Approval,
    approval: &Approval,
) -> proto::Approval {
    if approval.has_expired(now) {
        // The server records the expiry slightly later.
        summary.set_state(ApprovalState::Expired);
        summary.close_time = summary.expire_time;
        summary.reader_view.get_or_insert_default().notices.retain(|notice| !notice.warning);
    }
    summary
}

/// The maximum number of requests on a summary page. The approver has to read them all.
pub(crate) const MAX_REVIEW_REQUESTS: usize = 20;

pub(super) fn has_request_in_title(rule: &Rule) -> bool {
    rule.title.as_ref().is_some_and(|title| title.as_str().contains("{request}"))
}

/// The message of every rule that matches.
pub(super) fn command_warnings(summary: &proto::Approval) -> String {
    let warnings = summary.display_hints.iter().flat_map(|hints| &hints.shell_warnings);
    let messages: Vec<String> = warnings.map(|warning| format!("{}.", warning.message)).collect();
    messages.join(" ")
}
