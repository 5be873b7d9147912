//! A form that could not be handled comes back with all that the person wrote: the database was
//! away, or the session had ended.

use std::sync::Arc;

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
    inbox::{
        auth::session::login_path,
        form::{FormFields, MAX_FORM_BYTES},
        view::{
            card::MAX_REVIEW_REQUESTS,
            layout::{Layout, Problem, Retry, render},
        },
    },
    proto::links::page_of,
};

#[derive(Template)]
#[template(path = "resubmit.html")]
struct ResubmitPage {
    layout: Box<Layout>,
    /// The error message.
    text: String,
    /// The remedy.
    next: (&'static str, String),
    /// Where the form goes.
    path: String,
    /// All fields but the reason.
    fields: Vec<(String, String)>,
    reason: Option<String>,
}

/// Keeps the form of a request, and shows it again if need be.
pub(in crate::inbox) async fn preserve_form(request: Request, next: Next) -> Response {
    if request.method() != Method::POST {
        return next.run(request).await;
    }
    let (parts, body) = request.into_parts();
    let Ok(form) = to_bytes(body, MAX_FORM_BYTES).await else {
        return StatusCode::PAYLOAD_TOO_LARGE.into_response();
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
    let (reasons, fields): (Vec<_>, Vec<_>) =
        form.into_pairs().partition(|(name, _)| name == "reason");
    let reason = reasons.into_iter().next().map(|(_, reason)| reason);
    render(status, &ResubmitPage { layout, text, next, path, fields, reason })
}

/// The page of the approvals in a form. A decision can need a login for this very page.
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
