//! What ran in the scope of some stops, from an hour before them. The history's filters cannot
//! select this, because they take whole days, and their person also matches approvers.

use std::sync::Arc;

use approval_core::error::Error;
use askama::Template;
use axum::{extract::State, http::StatusCode, response::Response};
use serde::Deserialize;
use uuid::Uuid;

use super::{link_to_stops, problem, stop_ids};
use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    form::{Query, Trimmed},
    pages::history::{Day, HistoryRow, by_day, history_rows},
    view::{
        layout::{Layout, Problem, render},
        stops::all_of,
    },
};

pub(crate) const PATH: &str = "/stop/runs";

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct RunsQuery {
    /// The list starts below this id.
    before: Trimmed,
}

#[derive(Template)]
#[template(path = "stop_runs.html", whitespace = "minimize")]
struct RunsPage {
    layout: Layout,
    /// What is stopped, for a [`sentence`](crate::view::text::sentence).
    target: String,
    days: Vec<Day>,
    older: Option<String>,
}

pub(crate) async fn page(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Query { query, raw }: Query<RunsQuery>,
) -> Result<Response, Problem> {
    let before = Uuid::try_parse(&query.before).ok();
    let page = read(&inbox, &user, &stop_ids(&raw), before).await;
    Ok(render(StatusCode::OK, &page.map_err(|error| problem(&user, &error))?))
}

async fn read(
    inbox: &Inbox,
    user: &CurrentUser,
    ids: &[Uuid],
    before: Option<Uuid>,
) -> Result<RunsPage, Error> {
    let CurrentUser { caller, namespace, .. } = user;
    let runs = inbox.service.runs_before_stops(caller, namespace, ids, before).await?;
    let stops = inbox.service.stops_by_id(caller, namespace, ids).await?;
    let lines = inbox.stop_lines(caller, namespace, stops).await;
    let targets: Vec<String> = lines.into_iter().map(|line| line.target).collect();

    Ok(RunsPage {
        layout: user.layout("What ran before the stop", ""),
        target: all_of(&targets),
        days: by_day(history_rows(inbox, user, &runs).await?),
        older: runs
            .rest
            .map(|last| format!("{}&before={last}", link_to_stops(PATH, namespace, ids))),
    })
}
