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
        card::{Card, MAX_REVIEW_REQUESTS},
        decision::DecisionControls,
        details::OperationDetails,
        layout::{Layout, Problem, redirect, render},
    },
};

/// The maximum number of lines on a page with several requests. Twenty of the largest contexts
/// would have over 600,000, which is too much for a phone's browser.
const MAX_SCREEN_LINES: usize = 20_000;

#[derive(Template)]
#[template(path = "review.html")]
struct ReviewPage {
    layout: Layout,
    /// The requests that the person can decide.
    open: Vec<(Card, OperationDetails)>,
    /// The others, and the first that does not fit on this page. The decision excludes them.
    left_out: Vec<Card>,
    /// How many requests follow that one, and the link to their page.
    rest: Option<(usize, String)>,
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
    let mut screen_lines = 0;
    let mut rest = None;
    for (index, id) in ids.iter().enumerate() {
        if screen_lines > MAX_SCREEN_LINES {
            rest = Some((ids.len() - index, page_of(namespace, &ids[index..])));
            break;
        }
        if ids[..index].contains(id) {
            continue;
        }
        let read = inbox.read(user, *id).await;
        let (card, details) = read.map_err(|error| user.problem(&error))?;
        screen_lines += details.total_screen_lines();
        if card.buttons.is_mine() && (open.is_empty() || screen_lines <= MAX_SCREEN_LINES) {
            open.push((card, details));
        } else {
            left_out.push(card);
        }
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
        rest,
        notice,
        login: login_again_path(&this),
    };
    Ok(render(StatusCode::OK, &page))
}
