//! The list of who has approved a request, and who still must.

use approval_api::{
    escape::quoted,
    proto::{self, ApprovalState, Decision},
};
use approval_core::approval::Approval;
use approval_display::{self as display, ActorName, StatusLine, quorum::any_of, subject};
use approval_service::rpc::reader::Reader;

use super::overview::Overview;
use crate::view::{
    approval::{card::Card, colour::is_outdated},
    text::{self, Html, isolated, non_empty, sentence},
};

const READER_NAME: &str = "You";

/// A request's given and missing approvals. Empty for a new request that the reader can
/// approve alone.
#[derive(Default)]
pub(crate) struct Approvers {
    pub(crate) verdicts: Vec<VerdictRow>,
    /// See [`display::quorum::open_places`]. Each is for a [`sentence`], as the notes are.
    pub(crate) open_places: Vec<String>,
    pub(crate) notes: Vec<String>,
    /// Whether the request waits for somebody other than the reader.
    pub(crate) needs_others: bool,
}

/// An approving verdict.
pub(crate) struct VerdictRow {
    /// `You (dba)`.
    pub(crate) name: Html,
    pub(crate) line: StatusLine,
    /// Whether it counts now, or counted when the approval was used.
    pub(crate) counts: bool,
}

impl Approvers {
    /// The note about unbound groups reveals a part of the policy, so it needs `can_list`.
    pub(crate) fn new(
        approval: &Approval,
        card: &Card,
        overview: &Overview,
        reader: &Reader<'_>,
        can_list: bool,
    ) -> Self {
        let summary = &card.summary;
        let mut approvers =
            Self { verdicts: verdict_rows(approval, summary, reader), ..Self::default() };
        let decides_alone = card.buttons.is_mine() && overview.progress.is_none();
        if !card.is_pending || card.is_blocked() || decides_alone {
            return approvers;
        }

        approvers.needs_others = true;
        approvers.open_places = display::quorum::open_places(summary, text::name);
        approvers.notes.extend(non_empty(display::quorum::can_be_approved_by(summary, text::name)));
        if can_list {
            approvers.notes.extend(unbound_groups_note(approval, reader));
        }
        approvers
    }
}

fn verdict_rows(
    approval: &Approval,
    summary: &proto::Approval,
    reader: &Reader<'_>,
) -> Vec<VerdictRow> {
    let counted = approval.counted_approvers(&reader.people_for(approval));
    let counted: Vec<String> = counted.iter().map(ToString::to_string).collect();
    let approving = summary.verdicts.iter().filter(|one| one.decision() == Decision::Approve);

    let mut rows = Vec::new();
    for (verdict, line) in approving.zip(display::approvals(summary)) {
        let name = if verdict.approver == reader.caller().principal().as_str() {
            sentence(&format!("{READER_NAME}{}", groups(verdict)))
        } else if line.by.is_empty() {
            sentence("Someone (erased)")
        } else {
            name(summary, &line.by)
        };

        rows.push(VerdictRow { name, line, counts: counts(verdict, summary, &counted) });
    }
    rows
}

/// See [`VerdictRow::counts`]. `counted` are the approvers who count under the current policy.
fn counts(verdict: &proto::Verdict, summary: &proto::Approval, counted: &[String]) -> bool {
    match summary.state() {
        ApprovalState::Pending | ApprovalState::Approved => {
            !is_outdated(summary) && counted.contains(&verdict.approver)
        }
        // Nothing records which verdicts counted, but all did unless there are spare ones.
        ApprovalState::Consumed => {
            let (_, needed) = display::quorum::given_and_needed(summary);
            summary.verdicts.len() <= needed || counted.contains(&verdict.approver)
        }
        ApprovalState::Denied
        | ApprovalState::Expired
        | ApprovalState::Withdrawn
        | ApprovalState::Revoked
        | ApprovalState::Cancelled
        | ApprovalState::Unspecified => false,
    }
}

/// The name of somebody who has acted on a request, with the groups in their verdict. The principal
/// follows only if the name could mean somebody else.
pub(crate) fn name(summary: &proto::Approval, actor: &ActorName) -> Html {
    let mut html = text::person(actor);
    let mut suffix = String::new();
    if actor.principal == quoted(&summary.requested_by) && actor.alias.is_empty() {
        suffix += &in_parentheses(&text::name(&summary.requester_alias));
    } else if is_ambiguous(summary, actor) {
        suffix += &in_parentheses(&isolated(&actor.principal));
    }
    let verdict = summary.verdicts.iter().find(|one| quoted(&one.approver) == actor.principal);
    suffix.extend(verdict.map(groups));
    html.0 += &sentence(&suffix).0;
    html
}

fn is_ambiguous(summary: &proto::Approval, actor: &ActorName) -> bool {
    let name = lowercase_name(actor);
    name.eq_ignore_ascii_case(READER_NAME)
        || summary
            .verdicts
            .iter()
            .map(|verdict| ActorName::new(&verdict.approver, &verdict.approver_alias))
            .chain([ActorName::new(&summary.requested_by, &summary.requester_alias)])
            .any(|other| other.principal != actor.principal && lowercase_name(&other) == name)
}

fn lowercase_name(ActorName { principal, alias }: &ActorName) -> String {
    let name = if alias.is_empty() { subject(principal) } else { alias };
    name.trim_matches('"').to_lowercase()
}

fn groups(verdict: &proto::Verdict) -> String {
    in_parentheses(&display::verdict_groups(verdict, text::name))
}

fn in_parentheses(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!(" ({text})") }
}

/// Names the missing groups that have no binding here. That is not a warning, because their members
/// may have the role through another group.
fn unbound_groups_note(approval: &Approval, reader: &Reader<'_>) -> Option<String> {
    let policy = reader.caller().policy();
    let (_, bound) = policy.remaining_approvers(approval, reader.path(approval));
    let mut unbound = approval.missing(&reader.people_for(approval)).groups;
    unbound.retain(|group| !bound.contains(group));
    unbound.dedup();
    if unbound.is_empty() {
        return None;
    }

    let names: Vec<String> = unbound.iter().map(|group| text::name(group.subject())).collect();
    Some(format!(
        "The policy does not make the members of {} approvers here. If they cannot open this \
         request, ask the policy's maintainer.",
        any_of(&names)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principal_is_shown_if_an_alias_could_mean_somebody_else() {
        let verdict = proto::Verdict {
            approver: "corp:1".to_owned(),
            approver_alias: "sam".to_owned(),
            ..Default::default()
        };
        let summary = proto::Approval {
            verdicts: vec![verdict],
            requested_by: "tokens:backend".to_owned(),
            ..Default::default()
        };

        for (alias, has_principal) in
            [("kim", false), ("Sam", true), ("backend", true), ("you", true)]
        {
            let html = name(&summary, &ActorName::new("corp:2", alias)).0;
            assert_eq!(html.contains("(<bdi>corp:2</bdi>)"), has_principal, "{html}");
        }
    }
}
