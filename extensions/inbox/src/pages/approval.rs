//! The page of one approval: the request, everything relevant to it, and the approve and deny
//! buttons.

use std::sync::Arc;

use approval_api::proto;
use approval_core::error::Error;
use approval_service::{
    extension::limits::Limit,
    proto::links::{link, page_of},
};
use askama::Template;
use axum::{
    extract::{Path, State},
    http::StatusCode,
    response::Response,
};
use uuid::Uuid;

use super::RefusedForm;
use crate::{
    Inbox,
    auth::{
        current_user::{CurrentUser, SignedIn},
        links::login_again_path,
    },
    compression::render_with_parameters,
    sidebar::Focus,
    view::{
        approval::card::Card,
        controls::{
            buttons::Buttons, change::ApprovalChange, decision::DecisionControls, draft::Draft,
        },
        layout::{Layout, Problem, render},
        list::queue::{ListRow, Queue},
        request::{
            beneficiary::BeneficiaryView,
            details::{FullRequest, OperationDetails},
        },
    },
};

/// How long after a decision the page offers the next request.
const RECENT_DECISION_SECONDS: i64 = 120;

#[derive(Template)]
#[template(path = "approval.html", whitespace = "minimize")]
struct ApprovalPage {
    layout: Layout,
    card: Card,
    details: OperationDetails,
    /// Why the last decision was not recorded. `None` if it was, or if there was none.
    notice: Option<String>,
    /// What the person typed, if the page no longer has a field for it.
    unsent: Option<Draft>,
    controls: DecisionControls,
    /// The link that logs the person in again for this decision.
    login: String,
    changes: String,
    /// The link to the receipt, if there is one for this person.
    receipt: Option<String>,
    /// The list beside the request. A refresh leaves it as it is, so that no row moves.
    queue: Queue,
    offers_next: bool,
}

/// The page for the person on whose behalf the operation was requested, if they have no role that
/// shows approvals.
#[derive(Template)]
#[template(path = "for_you.html", whitespace = "minimize")]
struct BeneficiaryPage {
    layout: Layout,
    request: BeneficiaryView,
}

pub(crate) async fn page(
    State(inbox): State<Arc<Inbox>>,
    SignedIn(user): SignedIn,
    Path(id): Path<String>,
) -> Result<Response, Problem> {
    let id = Uuid::try_parse(&id).map_err(|_| user.problem(&Error::ApprovalNotFound))?;
    let response = render_page(&inbox, &user, id, None).await;
    if !matches!(&response, Err(problem) if problem.status == StatusCode::NOT_FOUND) {
        return response;
    }

    match inbox.read_as_beneficiary(&user, id).await.map_err(|error| user.problem(&error))? {
        Some(request) => {
            let layout = Layout::without_links(request.title.clone(), &user.caller);
            Ok(render(StatusCode::OK, &BeneficiaryPage { layout, request }))
        }
        None if user.caller.has_any_role() => response,
        None => Err(inbox.no_role(&user.caller, &page_of(&user.namespace, &[id]))),
    }
}

/// The page, with a notice if a decision was refused.
pub(super) async fn render_page(
    inbox: &Inbox,
    user: &CurrentUser,
    id: Uuid,
    refused: Option<RefusedForm>,
) -> Result<Response, Problem> {
    let namespace = &user.namespace;
    let this = page_of(namespace, &[id]);
    let request = inbox.read(user, id).await.map_err(|error| user.problem(&error))?;

    let card = &request.card;
    let status = if refused.is_some() { StatusCode::CONFLICT } else { StatusCode::OK };
    let notice = refused.as_ref().map(|form| form.notice.clone());
    let (draft, unsent) = refused.unwrap_or_default().draft.place(&text_fields(&request));
    let receipt = if request.has_receipt && !card.is_pending {
        Some(link(&format!("/approvals/{id}/receipt"), namespace, &[]))
    } else {
        None
    };
    let offers_next = has_just_decided(user, &card.summary) && !card.buttons.is_mine();
    let layout = user.layout(card.title.clone(), if card.is_pending { "/" } else { "" });
    let controls = DecisionControls {
        can_only_deny: card.buttons != Buttons::Decide,
        usable: card.is_gated().then(|| request.overview.usable.clone()),
        draft,
        ..DecisionControls::default()
    };
    let login = login_again_path(&this);
    let changes = link("/changes", namespace, &[]);
    let notices: Vec<_> = card.summary.notices().iter().collect();
    let rejected = inbox.service.rejected_requests(&user.caller, namespace, &notices).await;
    let rejected = rejected.map_err(|error| user.problem(&error))?;
    let focus = if offers_next { Focus::After(&request.approval) } else { Focus::On(&[id]) };
    let queue = if user.is_refresh { Queue::default() } else { inbox.queue(user, focus).await };

    let _permit = inbox.service.limiter().total(Limit::Layouts).acquire().await;
    let (card, details) = request.lay_out(&rejected);
    let page = ApprovalPage {
        offers_next,
        layout,
        card,
        details,
        notice,
        unsent,
        controls,
        login,
        changes,
        receipt,
        queue,
    };
    Ok(render_with_parameters(status, &page, user.accepts_gzip))
}

/// The [purposes](Draft::purpose) of the page's text fields.
fn text_fields(request: &FullRequest) -> Vec<&'static str> {
    let mut fields = match request.card.buttons {
        Buttons::Decide => DecisionControls::fields(false).to_vec(),
        Buttons::Deny(_) => DecisionControls::fields(true).to_vec(),
        Buttons::Change(change) => vec![change.purpose()],
        Buttons::Login
        | Buttons::LoginToDeny(_)
        | Buttons::LoginToChange(_)
        | Buttons::Nothing(_) => Vec::new(),
    };
    if request.overview.can_revoke_pending {
        fields.push(ApprovalChange::RevokePending.purpose());
    }
    fields
}

/// Whether the person has just approved, denied or revoked the request, or lifted its denial.
/// Anybody else came to read the parameters, which the "Next request" link would cover.
fn has_just_decided(user: &CurrentUser, approval: &proto::Approval) -> bool {
    let verdicts = approval.verdicts.iter().map(|verdict| (&verdict.approver, verdict.time));
    let follow_up = approval.follow_up.iter().map(|change| (&change.actor, change.time));
    verdicts
        .chain([(&approval.closed_by, approval.close_time)])
        .chain(follow_up)
        .filter(|(actor, _)| *actor == user.caller.principal().as_str())
        .filter_map(|(_, time)| time)
        .any(|time| user.now.as_second() - time.seconds < RECENT_DECISION_SECONDS)
}
