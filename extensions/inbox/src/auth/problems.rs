//! The pages for a visitor who cannot be admitted.

use approval_api::escape::Visible;
use approval_service::{
    extension::{StoreError, auth::Caller},
    proto::grpc_status,
};
use axum::{
    http::{Method, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};

use super::links::login_path;
use crate::{
    form::{RawFields, SIGNED_IN_FIELD},
    view::layout::{Layout, Problem, display_name},
};

/// The error page for a database failure.
pub(crate) fn database_problem(failure: StoreError) -> Problem {
    let text = grpc_status::message(&failure.into());
    let next = ("Back to inbox", "/".to_owned());
    Problem { next, ..Problem::new(StatusCode::SERVICE_UNAVAILABLE, "Something went wrong", text) }
}

pub(crate) fn database_response(failure: StoreError) -> Response {
    database_problem(failure).into_response()
}

/// Refuses a form unless its page showed the name of the person who is signed in now. Tabs share
/// one cookie, so somebody else may have signed in since.
pub(crate) fn check_shown_name(form: &RawFields, caller: &Caller) -> Result<(), Problem> {
    let name = Visible(display_name(caller));
    let text = match &form.values(SIGNED_IN_FIELD)[..] {
        [shown] if shown == caller.principal().as_str() => return Ok(()),
        [shown] => format!(
            "Nothing was changed. This form was opened as {}, but this browser is now signed in \
             as {name}.",
            Visible(shown)
        ),
        _ => format!(
            "Nothing was changed, because this form does not say who opened it. You are signed \
             in as {name}."
        ),
    };
    let layout = Box::new(Layout::without_links("Check who is signed in", caller));
    Err(Problem { layout, ..Problem::new(StatusCode::UNAUTHORIZED, "", text) })
}

/// Pages redirect to the login and back. Forms that change something, and scripts, get an error.
pub(crate) fn sign_in_first(parts: &Parts) -> Response {
    let login = login_path(return_path(parts));

    if parts.method == Method::GET && is_navigation(parts) {
        // Not a redirect, because the content security policy blocks redirects to another site
        // after a form, such as the one that selects requests.
        let refresh = [(header::REFRESH, format!("0;url={login}"))];
        let next = ("Sign in", login);
        let page = Problem { next, ..Problem::new(StatusCode::OK, "Sign in first", "") };
        return (refresh, page).into_response();
    }

    let text = "Your session has expired, and nothing was changed.";
    let next = ("Sign in", login);
    Problem { next, ..Problem::new(StatusCode::UNAUTHORIZED, "Sign in again", text) }
        .into_response()
}

/// The page to return to after a login. For a form, `resubmit` knows a better one.
pub(super) fn return_path(parts: &Parts) -> &str {
    match parts.uri.path_and_query() {
        Some(path) if parts.method == Method::GET => path.as_str(),
        Some(_) | None => "/",
    }
}

/// Whether a person follows a link or sends a form, according to the browser's Fetch Metadata
/// headers.
pub(crate) fn is_navigation(parts: &Parts) -> bool {
    parts.headers.get("sec-fetch-mode").is_none_or(|mode| mode == "navigate")
}
