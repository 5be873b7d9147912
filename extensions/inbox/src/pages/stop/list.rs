//! All active stops with their complete reasons, and then the past ones.

use std::sync::Arc;

use approval_core::error::Error;
use approval_service::{extension::auth::Rpc, proto::links::link};
use askama::Template;
use axum::{extract::State, http::StatusCode, response::Response};
use serde::Deserialize;
use uuid::Uuid;

use super::{
    MAX_STOPS_PER_PAGE, link_to_stops,
    past::{PastStops, cancelled_link},
    resume, runs,
};
use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    form::{Query, Trimmed},
    view::{
        layout::{Layout, Problem, render},
        stops::{StopLine, in_namespace},
    },
};

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct StopsQuery {
    /// How many active stops the earlier pages have.
    skip: Trimmed,
    /// The page token of older past stops.
    older: Trimmed,
}

#[derive(Template)]
#[template(path = "stops.html", whitespace = "minimize")]
struct StopsPage {
    layout: Layout,
    changes: String,
    /// See [`in_namespace`].
    place: String,
    /// `None` on a page of older past stops.
    active: Option<ActiveStops>,
    /// `None` on a later page of active stops.
    past: Option<PastStops>,
    first_page: String,
}

struct ActiveStops {
    entries: Vec<Entry>,
    next: Option<String>,
}

struct Entry {
    line: StopLine,
    /// The link to the page that resumes it, or why the person may not.
    resume: Result<String, &'static str>,
    cancelled: String,
    runs: String,
}

pub(crate) async fn page(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Query { query, .. }: Query<StopsQuery>,
) -> Result<Response, Problem> {
    let page = read(&inbox, &user, &query).await;
    Ok(render(StatusCode::OK, &page.map_err(|error| user.problem(&error))?))
}

async fn read(inbox: &Inbox, user: &CurrentUser, query: &StopsQuery) -> Result<StopsPage, Error> {
    let CurrentUser { caller, namespace, .. } = user;
    caller.scope_for(Rpc::ListStops, namespace).ok_or(Error::RoleMissing)?;

    let skip = query.skip.parse().unwrap_or(0);
    let active = match query.older.as_str() {
        "" => Some(read_active(inbox, user, skip).await?),
        _ => None,
    };
    let past = match skip {
        0 => Some(PastStops::read(inbox, user, &query.older).await?),
        _ => None,
    };

    Ok(StopsPage {
        layout: user.layout("Stops", ""),
        changes: link("/changes", namespace, &[]),
        place: in_namespace(caller, namespace),
        active,
        past,
        first_page: link("/stops", namespace, &[]),
    })
}

async fn read_active(inbox: &Inbox, user: &CurrentUser, skip: usize) -> Result<ActiveStops, Error> {
    let CurrentUser { caller, namespace, .. } = user;
    let active = inbox.active_stops(caller, namespace).await;
    let listed = active.iter().skip(skip).take(MAX_STOPS_PER_PAGE);
    let ids: Vec<Uuid> = listed.filter_map(|stop| stop.id.parse().ok()).collect();

    // This fails if the stops cannot be read, so the page never wrongly says that there are none.
    let mut details = inbox.service.stop_details(caller, namespace, &ids).await?;
    details.retain(|one| one.is_active);
    details.sort_by_key(|one| ids.iter().position(|id| *id == one.id));
    let stops = details.iter().map(|one| one.stop.clone()).collect();
    let lines = inbox.stop_lines(caller, namespace, stops).await;

    let entries = details.iter().zip(lines).map(|(details, line)| Entry {
        cancelled: cancelled_link(namespace, &line),
        line,
        resume: match resume::obstacle(details) {
            Some(why) => Err(why),
            None => Ok(resume::link_to(namespace, details.id)),
        },
        runs: link_to_stops(runs::PATH, namespace, &[details.id]),
    });
    let mut entries: Vec<Entry> = entries.collect();
    entries.sort_by_key(|entry| entry.line.matches_nobody);

    let end = skip.saturating_add(MAX_STOPS_PER_PAGE);
    Ok(ActiveStops {
        entries,
        next: (end < active.len())
            .then(|| link("/stops", namespace, &[("skip", &end.to_string())])),
    })
}
