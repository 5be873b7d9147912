//! The summary page: several requests in full, and one decision for all of them.

use std::sync::Arc;

use approval_service::proto::links::{link, page_of};
use askama::Template;
use axum::{extract::State, http::StatusCode, response::Response};
use uuid::Uuid;

use crate::{
    Inbox,
    auth::session::{CurrentUser, login_again_path},
    form::FormFields,
    view::{
        buttons::Buttons,
        card::{Card, MAX_REVIEW_REQUESTS, OperationDetails},
        decision::DecisionControls,
        layout::{Layout, Problem, redirect, render},
    },
};

#[derive(Template)]
#[template(path = "review.html")]
struct ReviewPage {
    layout: Layout,
    /// The requests that the person can decide.
    open: Vec<(Card, OperationDetails)>,
    /// The others, which the decision excludes.
    left_out: Vec<Card>,
    /// Whether the person must log in again first.
    must_log_in: bool,
    /// Whether the decision opens the passkey prompt.
    needs_passkey: bool,
    notice: String,
    controls: DecisionControls,
    login: String,
}

pub(crate) async fn page(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    query: FormFields,
) -> Result<Response, Problem> {
    let ids: Vec<Uuid> = query.all("approval").filter_map(|id| Uuid::try_parse(id).ok()).collect();
    let notice = match ids.len().saturating_sub(MAX_REVIEW_REQUESTS) {
        0 => String::new(),
        rest => {
            format!(
                "You can review {MAX_REVIEW_REQUESTS} requests at a time. Left in your inbox: {rest}."
            )
        }
    };
    render_page(&inbox, &user, &ids, notice, String::new()).await
}

/// The page, with a notice if the form lacked something or selected too many.
pub(crate) async fn render_page(
    inbox: &Inbox,
    user: &CurrentUser,
    ids: &[Uuid],
    notice: String,
    reason: String,
) -> Result<Response, Problem> {
    let namespace = &user.namespace;
    let ids = &ids[..ids.len().min(MAX_REVIEW_REQUESTS)];
    let this = page_of(namespace, ids);
    if ids.len() < 2 {
        return Ok(redirect(&if ids.is_empty() { link("/", namespace, &[]) } else { this }));
    }
    let mut open = Vec::new();
    let mut left_out = Vec::new();
    for id in ids {
        let read = inbox.read(user, *id).await;
        let (card, details) = read.map_err(|error| user.problem(&error))?;
        if card.buttons.is_mine() { open.push((card, details)) } else { left_out.push(card) }
    }
    let page = ReviewPage {
        layout: user.layout(format!("Review {} requests", open.len()), ""),
        must_log_in: open.iter().any(|(card, _)| card.buttons == Buttons::Login),
        needs_passkey: open.iter().any(|(_, details)| details.needs_passkey),
        controls: DecisionControls {
            total: Some(open.len()),
            typed: reason,
            ..DecisionControls::default()
        },
        open,
        left_out,
        notice,
        login: login_again_path(&this),
    };
    Ok(render(StatusCode::OK, &page))
}
