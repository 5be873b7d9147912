//! What a request's page says around the parameters. Lists don't need any of it.

use approval_api::{escape::exact, proto};
use approval_core::approval::ApprovalView;
use approval_display as display;
use approval_policy::title::Description;
use approval_service::{extension::auth::Rpc, rpc::reader::Reader};

use crate::view::{
    approval::card::Card,
    text::{self, Html, non_empty, sentence},
};

/// All strings are safe to display as they are.
pub(crate) struct Overview {
    /// What the action does, from the policy.
    pub(crate) effect: Option<String>,
    /// How many lines of the request's commands match a rule.
    pub(crate) dangerous_lines: usize,
    /// The time that is left, while the request is pending.
    pub(crate) time_left: String,
    /// See [`display::quorum::sentences`].
    pub(crate) progress: Option<Html>,
    /// How long the approval can be used.
    pub(crate) usable: String,
    /// Whether the person has approved this pending request, and may still revoke it.
    pub(crate) can_revoke_pending: bool,
    /// The labels and values of the technical details.
    pub(crate) identifiers: Vec<(&'static str, String)>,
}

impl Overview {
    pub(crate) fn new(
        approval: &ApprovalView,
        description: &Description<'_>,
        card: &Card,
        reader: &Reader<'_>,
    ) -> Self {
        let summary = &card.summary;
        let rule = reader.caller().policy().actions().get(&approval.request.operation.action);
        let progress = non_empty(display::quorum::sentences(summary, text::name));

        let mut identifiers = display::identifiers(summary);
        if summary.erase_time.is_none() {
            identifiers.splice(0..0, principals(summary));
        }

        Self {
            effect: rule.and_then(|rule| non_empty(rule.description.clone())),
            dangerous_lines: description.dangerous_lines(),
            time_left: display::time_left(summary, reader.now()),
            progress: progress.as_deref().map(sentence),
            usable: match approval.request.approved_ttl.as_secs() {
                3_600 => "an hour".to_owned(),
                seconds => display::format_duration(seconds),
            },
            can_revoke_pending: card.is_pending
                && display::is_approved_by(summary, reader.caller().principal().as_str())
                && reader.may_call(Rpc::RevokeApproval, approval),
            identifiers,
        }
    }
}

/// Everybody's principal for the technical details, because the rest of the page uses aliases.
fn principals(summary: &proto::Approval) -> Vec<(&'static str, String)> {
    let mut principals = vec![("requester", exact(&summary.requested_by))];
    if !summary.on_behalf_of.is_empty() {
        principals.push(("on behalf of", exact(&summary.on_behalf_of)));
    }
    for verdict in &summary.verdicts {
        let approver = display::ActorName::of(summary, &verdict.approver, &verdict.approver_alias);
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
