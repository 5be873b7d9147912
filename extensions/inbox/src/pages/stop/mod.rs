//! The pages that stop and resume operations.
//!
//! | module | path | content |
//! |---|---|---|
//! | [`choose`] | `/stop` | what the person can stop |
//! | [`confirm`] | `/stop/check` | the preview, with the only button that stops |
//! | [`result`] | `/stopped` | what was stopped |
//! | [`runs`] | `/stop/runs` | what ran in the hour before |
//! | [`list`] | `/stops` | the active stops, and the [`past`] ones |
//! | [`resume`] | `/resume` | one stop, with the only button that resumes |
//!
//! A page's address says what it is about, and its form has no choice but the reason. So Back, a
//! reload or a new sign-in cannot change what a button does.

use std::collections::BTreeSet;

use approval_api::names::Namespace;
use approval_core::error::Error;
use approval_service::{
    extension::auth::Rpc,
    proto::{grpc_status, links::link},
};
use axum::http::StatusCode;
use uuid::Uuid;

use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    form::RawFields,
    view::{layout::Problem, text},
};

mod advice;
pub(crate) mod choose;
pub(crate) mod confirm;
pub(crate) mod list;
mod past;
mod preview;
pub(crate) mod result;
pub(crate) mod resume;
pub(crate) mod runs;

pub(crate) const CONFIRM_PATH: &str = "/stop/check";

/// The field with a stop's id.
const STOP_FIELD: &str = "stop";

/// How many stops one page is about. More ids would exceed the limit on an address.
const MAX_STOPS_PER_PAGE: usize = 50;

/// The link to a page about some stops.
fn link_to_stops(path: &str, namespace: &Namespace, ids: &[Uuid]) -> String {
    let ids: Vec<String> = ids.iter().take(MAX_STOPS_PER_PAGE).map(Uuid::to_string).collect();
    let fields: Vec<(&str, &str)> = ids.iter().map(|id| (STOP_FIELD, id.as_str())).collect();
    link(path, namespace, &fields)
}

/// The valid ids in a link from [`link_to_stops`].
fn stop_ids(query: &RawFields) -> Vec<Uuid> {
    let values = query.values(STOP_FIELD);
    values.iter().filter_map(|id| Uuid::try_parse(id).ok()).take(MAX_STOPS_PER_PAGE).collect()
}

/// The roots of the subtrees that the person may stop. Empty if they may stop the whole namespace,
/// or nothing.
fn stoppable_roots(user: &CurrentUser) -> Vec<String> {
    let Some(scope) = user.caller.scope_for(Rpc::Stop, &user.namespace) else { return Vec::new() };
    let roots: BTreeSet<_> = scope.roots().unwrap_or_default().iter().collect();
    roots.into_iter().map(ToString::to_string).collect()
}

/// Each workspace with its display name, for a [`text::sentence`].
async fn workspace_labels(inbox: &Inbox, user: &CurrentUser, ids: &[String]) -> Vec<String> {
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    let names = inbox.service.workspace_names(&user.caller, &user.namespace, &ids).await;
    let names = names.unwrap_or_default();
    ids.into_iter().map(|id| text::workspace(id, names.get(id))).collect()
}

/// The notice for a form that has failed.
fn refusal(error: &Error) -> String {
    match error {
        Error::OutcomeUnknown => {
            "The database did not confirm it. Check the banner at the top of the page.".to_owned()
        }
        error => format!("Nothing was changed: {}.", grpc_status::message(error)),
    }
}

fn status(notice: Option<&str>) -> StatusCode {
    if notice.is_none() { StatusCode::OK } else { StatusCode::CONFLICT }
}

/// The error page for a failed read.
fn problem(user: &CurrentUser, error: &Error) -> Problem {
    let Error::StopNotFound = error else { return user.problem(error) };
    Problem {
        layout: Box::new(user.layout("Stop not found", "")),
        status: StatusCode::NOT_FOUND,
        text: "It may be in another namespace, or you may not have access to it.".to_owned(),
        next: ("Show the active stops", link("/stops", &user.namespace, &[])),
        alternative: None,
    }
}
