//! Shows a failed form again with everything that the person typed, for example if the database was
//! down or the session had expired.

use std::{borrow::Cow, sync::Arc, time::Duration};

use approval_service::proto::links::{link, page_of};
use askama::Template;
use axum::{
    body::Body,
    extract::Request,
    http::{Method, StatusCode},
    middleware::Next,
    response::{IntoResponse, Response},
};
use tokio::time::timeout;
use uuid::Uuid;

use super::decision_form::{Button, DecisionForm};
use crate::{
    auth::links::{login_again_path, login_path},
    form::{RawFields, SIGNED_IN_FIELD},
    view::{
        approval::card::MAX_REVIEW_REQUESTS,
        controls::change::ChangeButton,
        layout::{Layout, Problem, Retry, render},
    },
};

/// The maximum time for a form to arrive after its headers.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The field with which `passkeys.js` marks a form that needs a confirmation.
const PROMPT_FIELD: &str = "prompt";

#[derive(Template)]
#[template(path = "resubmit.html", whitespace = "minimize")]
struct ResubmitPage {
    layout: Box<Layout>,
    /// The error message.
    text: String,
    /// The remedy.
    next: (&'static str, String),
    /// The form's action path.
    path: String,
    /// All fields but the reason.
    fields: Vec<(String, String)>,
    /// An approval has a note in place of a reason, and a request for a change has a question.
    reason_field: &'static str,
    reason: Option<String>,
    /// What the form does: `deny 3 requests`. Empty if it is no decision or change.
    intent: String,
    /// What the form's page called its requests. Without a session, they cannot be read again.
    titles: Vec<String>,
    /// The label of a stop's or a resumption's button, which is offered again.
    summary: Option<String>,
    /// Whether the button opens the passkey prompt, as the original form's did.
    needs_passkey: bool,
    watched: Option<WatchedRequests>,
}

/// How `inbox.js` notices that a request of the form is no longer pending.
struct WatchedRequests {
    changes: String,
    /// The page with exactly these requests, which has `data-closed` if one is not pending.
    page: String,
}

impl WatchedRequests {
    /// `None` unless the form is a decision, the person has an inbox, and one page shows all of the
    /// form's requests.
    fn of(form: &DecisionForm, layout: &Layout) -> Option<Self> {
        let namespace = form.namespace.parse().ok()?;
        let ids = selected_ids(form);
        let has_page = (1..=MAX_REVIEW_REQUESTS).contains(&ids.len());
        if form.button.is_none() || layout.waiting.is_empty() || !has_page {
            return None;
        }
        Some(Self { changes: link("/changes", &namespace, &[]), page: page_of(&namespace, &ids) })
    }
}

/// Reads a request's form for the handler, and shows it again if the request can be retried.
pub(crate) async fn preserve_form(request: Request, next: Next) -> Response {
    if request.method() != Method::POST {
        return next.run(request).await;
    }

    let (mut parts, body) = request.into_parts();
    let raw = match timeout(RECEIVE_TIMEOUT, RawFields::read(body)).await {
        Ok(Ok(raw)) => raw,
        Ok(Err(status)) => return status.into_response(),
        Err(_) => return StatusCode::REQUEST_TIMEOUT.into_response(),
    };
    parts.extensions.insert(raw.clone());
    let path = parts.uri.path().to_owned();

    let mut response = next.run(Request::from_parts(parts, Body::empty())).await;

    let retry = response.extensions_mut().remove::<Retry>();
    match retry.and_then(|Retry(problem)| Arc::into_inner(problem)) {
        Some(problem) => render_page(problem, path, &raw),
        None => response,
    }
}

fn render_page(problem: Problem, path: String, raw: &RawFields) -> Response {
    // The other forms use the same names for their namespace and approval, and have no decision.
    let form: DecisionForm = raw.parse().unwrap_or_default();
    let Problem { layout, status, text, next, .. } = problem;
    let next = match status {
        StatusCode::UNAUTHORIZED if layout.who.is_empty() => {
            ("Sign in", login_path(&page_of_form(&path, &form, raw)))
        }
        StatusCode::UNAUTHORIZED => ("Sign in", login_again_path(&page_of_form(&path, &form, raw))),
        _ => next,
    };

    let reason_field = form.button.map_or("reason", Button::text_field);
    let (reasons, mut fields): (Vec<_>, Vec<_>) =
        raw.pairs().into_owned().partition(|(name, _)| name == reason_field);

    // A passkey's answer works once, and `passkeys.js` adds these fields again.
    let needs_passkey = !raw.values(PROMPT_FIELD).is_empty();
    if needs_passkey {
        fields.retain(|(name, _)| ![PROMPT_FIELD, "challenge", "credential"].contains(&&**name));
    }
    // Only a form without a name gets the current one, which the error has just stated.
    if raw.values(SIGNED_IN_FIELD).is_empty() && !layout.principal.is_empty() {
        fields.push((SIGNED_IN_FIELD.to_owned(), layout.principal.clone()));
    }

    let page = ResubmitPage {
        intent: intent(&form, raw),
        titles: raw.values("title").into_iter().map(Cow::into_owned).collect(),
        summary: raw.values("summary").pop().map(Cow::into_owned),
        reason: reasons.into_iter().next().map(|(_, reason)| reason),
        watched: WatchedRequests::of(&form, &layout),
        layout,
        text,
        next,
        path,
        fields,
        reason_field,
        needs_passkey,
    };
    render(status, &page)
}

fn intent(form: &DecisionForm, raw: &RawFields) -> String {
    let (verb, preposition) = match form.button {
        Some(Button::Approve) => ("approve", ""),
        Some(Button::Deny | Button::DenyAll) => ("deny", ""),
        Some(Button::AskForChange) => ("ask for a change", " to"),
        None => {
            let button = raw.values("change").first().and_then(|value| ChangeButton::parse(value));
            return button.map(ChangeButton::intent).unwrap_or_default().to_owned();
        }
    };
    match form.selected().len() {
        ..=1 => verb.to_owned(),
        count => format!("{verb}{preposition} {count} requests"),
    }
}

/// The page to which a form belongs. A decision can need a login for this exact page.
fn page_of_form(path: &str, form: &DecisionForm, raw: &RawFields) -> String {
    let Ok(namespace) = form.namespace.parse() else { return "/".to_owned() };
    if let ("/resume", [stop]) = (path, &raw.values("stop")[..]) {
        return link("/resume", &namespace, &[("stop", stop)]);
    }
    if path.starts_with("/stop") {
        return link("/stop", &namespace, &[]);
    }

    let ids = selected_ids(form);
    match ids.len() {
        1..=MAX_REVIEW_REQUESTS => page_of(&namespace, &ids),
        _ => link("/", &namespace, &[]),
    }
}

fn selected_ids(form: &DecisionForm) -> Vec<Uuid> {
    let values = form.selected().iter();
    values.filter_map(|value| Uuid::try_parse(value.split(' ').next()?).ok()).collect()
}
