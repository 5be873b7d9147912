//! The pages for a visitor who cannot be admitted.

use approval_api::names::Principal;
use approval_service::{extension::StoreError, proto::grpc_status};
use axum::{
    http::{Method, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};

use super::{
    login::{login_again_path, login_path},
    request_checks::is_navigation,
};
use crate::view::layout::Problem;

/// The error page for a database failure.
pub(crate) fn database_problem(failure: StoreError) -> Problem {
    let text = grpc_status::message(&failure.into());
    let next = ("Back to inbox", "/".to_owned());
    Problem { next, ..Problem::new(StatusCode::SERVICE_UNAVAILABLE, "Something went wrong", text) }
}

pub(crate) fn database_response(failure: StoreError) -> Response {
    database_problem(failure).into_response()
}

/// The error page for a user without a role.
pub(crate) fn no_role(principal: &Principal, missing_groups_reason: Option<&str>) -> Problem {
    let explanation =
        missing_groups_reason.map(|why| format!(" Your sign-in has no groups: {why}."));
    let text = format!(
        "You are signed in as {principal}, and the policy gives this name no role.{} Ask your administrator for one.",
        explanation.unwrap_or_default()
    );
    let next = ("Sign in with another account", login_again_path("/"));
    Problem { next, ..Problem::new(StatusCode::FORBIDDEN, "You don't have access", text) }
}

/// Pages redirect to the login and back. Forms that change something, and scripts, get an error.
pub(crate) fn sign_in_first(parts: &Parts) -> Response {
    // For a form, `resubmit` knows the page.
    let back = match parts.method {
        Method::GET => parts.uri.path_and_query().map(|path| path.as_str()),
        _ => None,
    };
    let login = login_path(back.unwrap_or("/"));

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
