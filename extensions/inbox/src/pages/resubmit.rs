//! Shows a failed form again with everything that the person typed, for example if the database was
//! down or the session had expired.

use std::sync::Arc;

use approval_service::proto::links::page_of;
use askama::Template;
use axum::{
    body::{Body, to_bytes},
    extract::Request,
    http::{Method, StatusCode},
    middleware::Next,
    response::{IntoResponse, Response},
};
use uuid::Uuid;

use crate::{
    auth::session::login_path,
    form::{FormFields, MAX_FORM_BYTES, exceeds_limits},
    view::{
        card::MAX_REVIEW_REQUESTS,
        layout::{Layout, Problem, Retry, render},
    },
};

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

/// Buffers a request's form, and shows it again if the request can be retried.
pub(crate) async fn preserve_form(request: Request, next: Next) -> Response {
    if request.method() != Method::POST {
        return next.run(request).await;
    }

    let (parts, body) = request.into_parts();
    let form = match to_bytes(body, MAX_FORM_BYTES).await {
        Ok(form) if !exceeds_limits(&form) => form,
        _ => return StatusCode::PAYLOAD_TOO_LARGE.into_response(),
    };

    let path = parts.uri.path().to_owned();
    let mut response = next.run(Request::from_parts(parts, Body::from(form.clone()))).await;
    let retry = response.extensions_mut().remove::<Retry>();
    let Some(Problem { layout, status, text, next }) =
        retry.and_then(|Retry(problem)| Arc::into_inner(problem))
    else {
        return response;
    };

    let form = FormFields::parse(&form);
    let next = match status {
        StatusCode::UNAUTHORIZED => ("Sign in", login_path(&page_of_form(&form))),
        _ => next,
    };
    let reason_field = match form.get("decision") {
        "approve" => "note",
        "retry" => "question",
        _ => "reason",
    };
    let (reasons, fields): (Vec<_>, Vec<_>) =
        form.into_pairs().partition(|(name, _)| name == reason_field);
    let reason = reasons.into_iter().next().map(|(_, reason)| reason);
    render(status, &ResubmitPage { layout, text, next, path, fields, reason_field, reason })
}

/// The page of the approvals in a form. A decision can need a login for this exact page.
fn page_of_form(form: &FormFields) -> String {
    let id = |one: &str| Uuid::try_parse(one.split(' ').next()?).ok();
    let ids: Vec<Uuid> = form.all("approval").filter_map(id).collect();
    match form.namespace() {
        Ok(namespace) if (1..=MAX_REVIEW_REQUESTS).contains(&ids.len()) => {
            page_of(&namespace, &ids)
        }
        _ => "/".to_owned(),
    }
}
