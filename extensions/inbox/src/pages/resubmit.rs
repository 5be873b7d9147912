//! Shows a failed form again with everything that the person typed, for example if the database was
//! down or the session had expired.

use std::{sync::Arc, time::Duration};

use approval_service::proto::links::page_of;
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
    auth::login::login_path,
    form::RawFields,
    view::{
        approval::card::MAX_REVIEW_REQUESTS,
        layout::{Layout, Problem, Retry, render},
    },
};

/// The maximum time for a form to arrive after its headers.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(10);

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
    let Problem { layout, status, text, next } = problem;
    let next = match status {
        StatusCode::UNAUTHORIZED => ("Sign in", login_path(&page_of_form(&form))),
        _ => next,
    };

    let reason_field = form.button.map_or("reason", Button::text_field);
    let (reasons, fields): (Vec<_>, Vec<_>) =
        raw.pairs().into_owned().partition(|(name, _)| name == reason_field);
    let reason = reasons.into_iter().next().map(|(_, reason)| reason);
    render(status, &ResubmitPage { layout, text, next, path, fields, reason_field, reason })
}

/// The page of the approvals in a form. A decision can need a login for this exact page.
fn page_of_form(form: &DecisionForm) -> String {
    let ids: Vec<Uuid> = form
        .approvals
        .iter()
        .filter_map(|value| Uuid::try_parse(value.split(' ').next()?).ok())
        .collect();
    match form.namespace.parse() {
        Ok(namespace) if (1..=MAX_REVIEW_REQUESTS).contains(&ids.len()) => {
            page_of(&namespace, &ids)
        }
        _ => "/".to_owned(),
    }
}
