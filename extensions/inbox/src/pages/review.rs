//! The summary page: several requests in full, and one decision for all of them.

use std::sync::Arc;

use approval_core::approval::ApprovalView;
use approval_service::proto::links::{link, page_of};
use askama::Template;
use axum::{extract::State, http::StatusCode, response::Response};
use serde::Deserialize;
use uuid::Uuid;

use super::RefusedForm;
use crate::{
    Inbox,
    auth::{current_user::CurrentUser, login::login_again_path},
    form::Query,
    view::{
        approval::card::{Card, MAX_REVIEW_REQUESTS},
        controls::{buttons::Buttons, decision::DecisionControls},
        layout::{Layout, Problem, redirect, render},
        request::details::{FullRequest, OperationDetails},
    },
};

/// The maximum number of lines on a page with several requests. Twenty of the largest contexts
/// would have over 600,000, which is too much for a phone's browser.
const MAX_SCREEN_LINES: usize = 20_000;

#[derive(Default, Template)]
#[template(path = "review.html", whitespace = "minimize")]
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

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ReviewQuery {
    /// The selected ids. Malformed ones are ignored.
    #[serde(rename = "approval")]
    approvals: Vec<String>,
}

pub(crate) async fn page(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Query { query, .. }: Query<ReviewQuery>,
) -> Result<Response, Problem> {
    let ids: Vec<Uuid> = query.approvals.iter().filter_map(|id| Uuid::try_parse(id).ok()).collect();
    render_page(&inbox, &user, &ids, None).await
}

/// The notice for a selection that does not fit on one page.
fn overflow_notice(selected: usize) -> Option<String> {
    match selected.saturating_sub(MAX_REVIEW_REQUESTS) {
        0 => None,
        rest => Some(format!(
            "You can review {MAX_REVIEW_REQUESTS} requests at a time. Left in your inbox: {rest}."
        )),
    }
}

/// The page, with a notice if the form lacked something or selected too many.
pub(super) async fn render_page(
    inbox: &Inbox,
    user: &CurrentUser,
    ids: &[Uuid],
    refused: Option<RefusedForm>,
) -> Result<Response, Problem> {
    let (notice, reason) = match refused {
        Some(RefusedForm { notice, reason }) => (notice, reason),
        None => (overflow_notice(ids.len()).unwrap_or_default(), String::new()),
    };

    let namespace = &user.namespace;
    let ids = &ids[..ids.len().min(MAX_REVIEW_REQUESTS)];
    let this = page_of(namespace, ids);
    if ids.len() < 2 {
        return Ok(redirect(&if ids.is_empty() { link("/", namespace, &[]) } else { this }));
    }

    let mut requests = Vec::new();
    for (index, id) in ids.iter().enumerate() {
        if !ids[..index].contains(id) {
            requests.push(inbox.read(user, *id).await.map_err(|error| user.problem(&error))?);
        }
    }

    let notices: Vec<_> = requests.iter().flat_map(|one| one.card.summary.notices()).collect();
    let rejected = inbox.service.rejected_requests(&user.caller, namespace, &notices).await;
    let rejected = rejected.map_err(|error| user.problem(&error))?;

    let page = ReviewPage {
        layout: user.layout("", ""),
        controls: DecisionControls { typed: reason, ..DecisionControls::default() },
        notice,
        login: login_again_path(&this),
        ..ReviewPage::default()
    };
    let _permit = inbox.admission.layouts.acquire().await;
    Ok(render(StatusCode::OK, &page.with_requests(requests, &rejected)))
}

impl ReviewPage {
    /// Lays out requests until the page is full.
    fn with_requests(mut self, requests: Vec<FullRequest>, rejected: &[ApprovalView]) -> Self {
        let ids: Vec<Uuid> = requests.iter().map(|request| request.approval.id()).collect();
        let mut screen_lines = 0;
        for (index, request) in requests.into_iter().enumerate() {
            if screen_lines > MAX_SCREEN_LINES {
                let link = page_of(&request.approval.request.namespace, &ids[index..]);
                self.rest = Some((ids.len() - index, link));
                break;
            }
            if !request.card.buttons.is_mine() {
                self.left_out.push(request.card);
                continue;
            }

            let (card, details) = request.lay_out(rejected);
            screen_lines += details.total_screen_lines();
            if self.open.is_empty() || screen_lines <= MAX_SCREEN_LINES {
                self.must_log_in |= card.buttons == Buttons::Login;
                self.needs_passkey |= details.needs_passkey;
                self.open.push((card, details));
            } else {
                self.left_out.push(card);
            }
        }

        self.layout.title = format!("Review {} requests", self.open.len());
        self.controls.total = Some(self.open.len());
        self
    }
}
