//! The summary page: several requests in full, and one decision for all of them.

use std::sync::Arc;

use approval_core::approval::ApprovalView;
use approval_display::{difference::differences, summary::Summary};
use approval_service::{
    extension::limits::Limit,
    proto::links::{link, page_of},
};
use askama::Template;
use axum::{extract::State, http::StatusCode, response::Response};
use serde::Deserialize;
use uuid::Uuid;

use super::RefusedForm;
use crate::{
    Inbox,
    auth::{current_user::CurrentUser, links::login_again_path},
    compression::render_with_parameters,
    form::Query,
    sidebar::Focus,
    view::{
        approval::{
            card::{Card, MAX_REVIEW_REQUESTS},
            status::own_approval_heading,
        },
        controls::{buttons::Buttons, decision::DecisionControls, draft::Draft},
        layout::{Layout, Problem, redirect},
        list::queue::Queue,
        request::details::{FullRequest, OperationDetails},
        text,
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
    open: Vec<(Entry, OperationDetails)>,
    /// The others, each with the reason why the decision excludes it.
    left_out: Vec<(Entry, String)>,
    /// For the flag "Unlike the rest". Empty in a refresh, which keeps the first page's flags.
    queue: Queue,
    /// How many requests follow the first that does not fit, and the link to their page.
    rest: Option<(usize, String)>,
    /// Whether the person must log in again first.
    must_log_in: bool,
    /// Whether the decision opens the passkey prompt.
    needs_passkey: bool,
    notice: String,
    controls: DecisionControls,
    /// What the person typed, if the page no longer has a field for it.
    unsent: Option<Draft>,
    login: String,
    changes: String,
    /// The URL from which the page updates itself. It excludes all that the form lacks.
    refresh_url: String,
}

struct Entry {
    card: Card,
    /// What tells it from the page's other requests with its title, for a [`text::sentence`].
    difference: Option<String>,
}

impl Entry {
    fn plain_title(&self) -> String {
        match &self.difference {
            Some(difference) => format!("{}, {}", self.card.title, text::plain(difference)),
            None => self.card.title.clone(),
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ReviewQuery {
    /// The selected ids. Malformed ones are ignored.
    #[serde(rename = "approval")]
    approvals: Vec<String>,
    /// The ids to keep out of the form, so that an update never adds a request to a decision.
    excluded: Vec<String>,
}

pub(crate) async fn page(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Query { query, .. }: Query<ReviewQuery>,
) -> Result<Response, Problem> {
    let ids: Vec<Uuid> = query.approvals.iter().filter_map(|id| Uuid::try_parse(id).ok()).collect();
    render_page(&inbox, &user, &ids, &query.excluded, None).await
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
    excluded: &[String],
    refused: Option<RefusedForm>,
) -> Result<Response, Problem> {
    let RefusedForm { notice, draft } = refused.unwrap_or_else(|| RefusedForm {
        notice: overflow_notice(ids.len()).unwrap_or_default(),
        draft: Draft::default(),
    });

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
    let focus = Focus::On(ids);
    let queue = if user.is_refresh { Queue::default() } else { inbox.queue(user, focus).await };

    let mut page = ReviewPage {
        layout: user.layout("", ""),
        notice,
        queue,
        login: login_again_path(&this),
        changes: link("/changes", namespace, &[]),
        refresh_url: this,
        ..ReviewPage::default()
    };
    let _permit = inbox.service.limiter().total(Limit::Layouts).acquire().await;
    page.add_requests(requests, excluded, &rejected);
    page.finish(ids, draft);
    Ok(render_with_parameters(StatusCode::OK, &page, user.accepts_gzip))
}

impl ReviewPage {
    /// The requests in the form that are unlike the rest of their groups, with their flags.
    fn unusual(&self) -> Vec<(&Entry, &str)> {
        let entries = self.open.iter().map(|(entry, _)| entry);
        entries
            .filter_map(|entry| Some((entry, self.queue.outlier_label(&entry.card.id)?)))
            .collect()
    }

    /// Whether one of the requests is no longer pending.
    fn has_closed(&self) -> bool {
        self.left_out.iter().any(|(entry, _)| !entry.card.is_pending)
    }

    /// Lays out requests until the page is full.
    fn add_requests(
        &mut self,
        requests: Vec<FullRequest>,
        excluded: &[String],
        rejected: &[ApprovalView],
    ) {
        let ids: Vec<Uuid> = requests.iter().map(|request| request.approval.id()).collect();
        let differences = differences_of(&requests);

        let mut screen_lines = 0;
        for (index, (request, difference)) in requests.into_iter().zip(differences).enumerate() {
            if screen_lines > MAX_SCREEN_LINES {
                let link = page_of(&request.approval.request.namespace, &ids[index..]);
                self.rest = Some((ids.len() - index, link));
                break;
            }
            if !request.card.buttons.is_mine() {
                let why = why_not_decidable(&request.card);
                self.left_out.push((Entry { card: request.card, difference }, why));
                continue;
            }

            let (card, details) = request.lay_out(rejected);
            let entry = Entry { card, difference };
            screen_lines += details.total_screen_lines();
            if !self.open.is_empty() && screen_lines > MAX_SCREEN_LINES {
                let why = "Too long for this page, so open it to decide";
                self.left_out.push((entry, why.to_owned()));
            } else if excluded.contains(&entry.card.id) {
                let why = "Left out when you opened this page, so open it to decide";
                self.left_out.push((entry, why.to_owned()));
            } else {
                self.must_log_in |= entry.card.buttons == Buttons::Login;
                self.needs_passkey |= details.needs_passkey;
                self.open.push((entry, details));
            }
        }
    }

    /// Sets what depends on the requests in the form.
    fn finish(&mut self, ids: &[Uuid], draft: Draft) {
        self.layout.title = match self.open.len() {
            0 => "Nothing left to review".to_owned(),
            1 => "Review 1 request".to_owned(),
            count => format!("Review {count} requests"),
        };

        let has_form = !self.must_log_in && !self.open.is_empty();
        let fields = if has_form { DecisionControls::fields(false) } else { &[] };
        (self.controls.draft, self.unsent) = draft.place(fields);
        self.controls.total = Some(self.open.len());

        for id in ids.iter().map(Uuid::to_string) {
            if self.open.iter().all(|(entry, _)| entry.card.id != id) {
                self.refresh_url += &format!("&excluded={id}");
            }
        }
    }
}

fn differences_of(requests: &[FullRequest]) -> Vec<Option<String>> {
    let parameters: Vec<Summary> = requests.iter().map(FullRequest::parameter_summary).collect();
    let all: Vec<_> = requests.iter().map(|one| &one.card.summary).zip(&parameters).collect();
    differences(&all, text::isolated).into_iter().map(text::non_empty).collect()
}

fn why_not_decidable(card: &Card) -> String {
    if card.buttons.has_approved() {
        own_approval_heading(&card.summary)
    } else if card.is_pending {
        card.buttons.disabled_reason().to_owned()
    } else {
        card.state.word.to_owned()
    }
}
