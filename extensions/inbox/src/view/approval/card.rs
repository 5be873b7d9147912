//! What every view of an approval shows. A list adds a [`Row`](crate::view::list::row::Row), and a
//! request's page adds [`OperationDetails`](crate::view::request::details::OperationDetails).

use approval_api::{
    escape::prose,
    proto::{self, ApprovalState, Notice, NoticeKind},
};
use approval_core::approval::{Approval, ApprovalView};
use approval_display::{
    self as display, StatusLine,
    notices::{is_about_others, is_blocked, is_flag, no_longer_gated},
    subject,
};
use approval_policy::{Rule, title::Description};
use approval_service::{proto::links::page_of, rpc::reader::Reader};
use jiff::{SignedDuration, Timestamp};
use prost_types::Timestamp as ProtoTimestamp;

use super::colour::{colour, has_lost_commits, is_outdated};
use crate::view::{
    controls::buttons::Buttons,
    request::http_request,
    text::{self, Html, non_empty, sentence},
};

/// A request's remaining time is highlighted when it is below this.
const EXPIRY_WARNING_THRESHOLD: SignedDuration = SignedDuration::from_mins(30);

/// An approval as a person sees it. All strings are safe to display as they are, except the reasons
/// in status lines.
pub(crate) struct Card {
    pub(crate) id: String,
    pub(crate) hash: String,
    /// The link to its page.
    pub(crate) link: String,
    /// The plain title, for window titles and labels.
    pub(crate) title: String,
    pub(crate) heading: Html,
    pub(crate) summary: proto::Approval,
    pub(crate) state: StatusLine,
    pub(crate) is_pending: bool,
    /// Whether it is approved, but the gate would not use it now.
    pub(crate) is_unusable: bool,
    /// The end of a denial's cooldown, after the words that introduce it.
    pub(crate) cooldown: Option<(&'static str, ProtoTimestamp)>,
    /// The remaining time, if it is short.
    pub(crate) expiry_warning: Option<String>,
    pub(crate) buttons: Buttons,
}

impl Card {
    /// `summary` is the reader's summary of the approval, [as of](as_of) now.
    pub(crate) fn new(
        approval: &ApprovalView,
        description: &Description<'_>,
        summary: proto::Approval,
        buttons: Buttons,
        reader: &Reader<'_>,
    ) -> Self {
        let now = reader.now();
        let is_pending = summary.state() == ApprovalState::Pending;
        let is_unusable = is_unusable(approval, &summary, reader);

        let time_left = approval.status.expire_time.duration_since(now);
        let expiry_warning = if is_pending && time_left < EXPIRY_WARNING_THRESHOLD {
            Some(display::time_left(&summary, now))
        } else {
            None
        };

        let cooldown = display::cooldown_end(&summary).map(|end| {
            if end.seconds > now.as_second() {
                ("The same operation is refused until", end)
            } else {
                ("The same operation was refused until", end)
            }
        });

        Self {
            id: summary.id.clone(),
            hash: summary.request_hash.clone(),
            link: page_of(&approval.request.namespace, &[approval.request.id]),
            title: summary.title.clone(),
            heading: text::title(description, reader.workspace_name(approval)),
            state: display::state(&summary, now),
            summary,
            is_pending,
            is_unusable,
            cooldown,
            expiry_warning,
            buttons,
        }
    }

    pub(crate) fn requester(&self) -> Html {
        let principal = subject(&self.summary.requested_by);
        sentence(&display::requester_with_alias(&self.summary, principal, text::name))
    }

    pub(crate) fn request_time(&self) -> ProtoTimestamp {
        self.summary.create_time.unwrap_or_default()
    }

    /// The requester's reasons, including those from retries.
    pub(crate) fn reasons(&self) -> Vec<String> {
        http_request::given_reasons(&self.summary).into_iter().map(prose).collect()
    }

    pub(crate) fn approvals(&self) -> Vec<StatusLine> {
        display::approvals(&self.summary).collect()
    }

    /// The id of the run that the notices show.
    pub(crate) fn last_run_id(&self) -> Option<String> {
        non_empty(self.summary.last_run()?.id.clone())
    }

    pub(crate) fn is_severe(&self) -> bool {
        self.summary.has_high_severity()
    }

    /// The state's class in the stylesheet.
    pub(crate) fn colour(&self) -> &'static str {
        colour(&self.summary, self.is_unusable)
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

    /// Whether the operation still needs its approval.
    pub(crate) fn is_gated(&self) -> bool {
        no_longer_gated(&self.summary).is_none()
    }

    /// The request's warnings, for repeating above the buttons. Those about commands are in
    /// `command_warnings`, because the title already has the command.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = &Notice> {
        let notices = self.summary.notices().iter();
        notices.filter(|notice| notice.warning && notice.kind() != NoticeKind::DangerousCommand)
    }

    /// The notices for a row of a group: its warnings, and whatever explains one of its flags. The
    /// group says those about other operations only once.
    pub(crate) fn row_warnings(&self) -> impl Iterator<Item = &Notice> {
        let notes = self.summary.notices().iter().filter(|it| !it.warning && is_flag(it));
        self.warnings().chain(notes).filter(|notice| !is_about_others(notice))
    }

    /// The message of every shell rule that matches the request's commands.
    pub(crate) fn command_warnings(&self) -> Option<String> {
        let warnings = self.summary.display_hints.iter().flat_map(|hints| &hints.shell_warnings);
        let messages: Vec<_> = warnings.map(|warning| format!("{}.", warning.message)).collect();
        non_empty(messages.join(" "))
    }
}

/// See [`Card::is_unusable`]. An [outline](Reader::outline) cannot stand in for `summary`, because
/// it does not say how the policy has changed.
pub(crate) fn is_unusable(
    approval: &Approval,
    summary: &proto::Approval,
    reader: &Reader<'_>,
) -> bool {
    summary.state() == ApprovalState::Approved
        && (is_outdated(summary)
            || has_lost_commits(summary)
            || approval.missing(&reader.people_for(approval)).people > 0)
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

pub(in crate::view) fn has_request_in_title(rule: &Rule) -> bool {
    rule.title.as_ref().is_some_and(|title| title.as_str().contains("{request}"))
}
