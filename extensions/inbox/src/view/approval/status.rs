//! Where a request stands, as the first line below its title says it.

use approval_api::proto::{Approval, ApprovalState, CancellationCause, OperationResult};
use approval_display::{self as display, StatusLine, capitalised};
use prost_types::Timestamp;

use super::{
    card::Card,
    colour::{has_lost_commits, is_outdated},
};

/// Every state has the same layout: a heading, and then details.
pub(crate) struct Status {
    /// `You approved. Waiting for 2 more`, or the outcome: `Failed`.
    pub(crate) heading: String,
    /// When it was closed. `None` for a result, which is later than the use.
    pub(crate) time: Option<Timestamp>,
    /// One or two sentences without the final period. May be empty.
    pub(crate) explanation: String,
    /// Whether the heading continues with whoever closed the request: `Denied by bob`.
    pub(crate) names_actor: bool,
    /// What happened after the decision: the use, the result's report or the end of a denial.
    pub(crate) events: Vec<StatusLine>,
}

impl Status {
    pub(crate) fn of(card: &Card) -> Self {
        let summary = &card.summary;
        let mut status = Self {
            heading: outcome_heading(summary, &card.state, card.is_unusable),
            explanation: capitalised(&card.state.note),
            time: card.state.time,
            names_actor: false,
            events: display::follow_up(summary).into_iter().collect(),
        };

        match summary.state() {
            ApprovalState::Pending => (status.heading, status.explanation) = pending(card),
            ApprovalState::Approved if card.is_unusable => {
                if !is_outdated(summary) && !has_lost_commits(summary) {
                    status.explanation = "Too few of its approvals still count".to_owned();
                }
            }
            ApprovalState::Approved => {
                status.explanation.insert_str(0, "Waiting for the requester. ");
            }
            ApprovalState::Consumed => {
                status.time = None;
                status.explanation = result_advice(summary.result()).to_owned();
                // After the report, so that the evidence stays next to the result.
                status.events.push(StatusLine { word: "approval used", ..card.state.clone() });
            }
            ApprovalState::Denied
            | ApprovalState::Expired
            | ApprovalState::Withdrawn
            | ApprovalState::Revoked
            | ApprovalState::Cancelled
            | ApprovalState::Unspecified => status.names_actor = !card.state.by.is_empty(),
        }

        if summary.cancellation.iter().any(|it| it.cause() == CancellationCause::Restore) {
            status.explanation += ". The operation may have run before that";
        } else if display::was_stopped(summary) {
            status.explanation = "An emergency stop cancelled it before it was used".to_owned();
        } else if summary.state() == ApprovalState::Revoked {
            status.explanation =
                "It was never used, and none of its approvals counts now".to_owned();
        } else if summary.state() == ApprovalState::Cancelled && !status.explanation.is_empty() {
            status.explanation += ". This request was never used";
        }
        status
    }
}

/// The heading for a request that is no longer pending. The search finds a row by it, too.
pub(crate) fn outcome_heading(summary: &Approval, state: &StatusLine, is_unusable: bool) -> String {
    let word = capitalised(state.word);
    match summary.state() {
        ApprovalState::Approved if is_unusable => format!("{word}, but cannot be used"),
        ApprovalState::Approved => format!("{word}, not used yet"),
        ApprovalState::Consumed => display::result_heading(summary),
        _ => word,
    }
}

fn result_advice(result: OperationResult) -> &'static str {
    match result {
        OperationResult::Succeeded => "",
        OperationResult::Failed => "It may have had effects. A retry needs a new approval",
        OperationResult::Unknown => "It may have taken effect, so somebody should check",
        OperationResult::Unspecified => {
            "It was allowed to run. The requester has not said how it ended"
        }
    }
}

/// The state of a pending request that the reader has approved.
pub(crate) fn own_approval_heading(approval: &Approval) -> String {
    let (given, needed) = display::quorum::given_and_needed(approval);
    format!("You approved. Waiting for {} more", needed - given)
}

/// The heading and the explanation for a pending request.
fn pending(card: &Card) -> (String, String) {
    if card.is_blocked() {
        // A warning gives the cause.
        return ("Cannot be approved".to_owned(), String::new());
    }
    if let Some(why) = display::quorum::why_unconfirmed(&card.summary) {
        return ("One approver must approve again".to_owned(), why.to_owned());
    }

    let (given, needed) = display::quorum::given_and_needed(&card.summary);
    let missing = needed - given;
    if card.buttons.has_approved() {
        return (own_approval_heading(&card.summary), String::new());
    }

    let more = if given > 0 { " more" } else { "" };
    let heading = match missing {
        _ if card.buttons.is_mine() => "Waiting for your decision".to_owned(),
        1 => format!("Waiting for 1{more} approval"),
        _ => format!("Waiting for {missing}{more} approvals"),
    };
    (heading, card.buttons.disabled_reason().to_owned())
}
