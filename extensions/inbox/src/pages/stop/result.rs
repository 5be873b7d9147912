//! The page after a stop. It updates itself if somebody resumes.

use std::sync::Arc;

use approval_core::{approval::stop_match::StopMatch, error::Error};
use approval_display::{self as display, stop_input::StopInput};
use approval_service::proto::links::link;
use askama::Template;
use axum::{extract::State, http::StatusCode, response::Response};
use serde::de::IgnoredAny;
use uuid::Uuid;

use super::{
    advice::{Advice, Choice},
    link_to_stops,
    past::PastStop,
    resume, runs, stop_ids,
};
use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    form::Query,
    view::{
        layout::{Layout, Problem, render},
        stops::{StopLine, all_of, not_covered},
        text,
    },
};

/// The sentences are for a [`text::sentence`].
#[derive(Template)]
#[template(path = "stop_result.html", whitespace = "minimize")]
struct ResultPage {
    layout: Layout,
    changes: String,
    heading: String,
    /// Set if none of the active stops matches anybody.
    advice: Option<Advice>,
    paragraphs: Vec<String>,
    /// The stops that were resumed, unless retention has deleted their ends.
    past: Vec<PastStop>,
    /// The links that resume the stops of a mistyped name, if the person may.
    resume_links: Vec<Choice>,
    may_have_hooks: bool,
    has_several_stops: bool,
    runs: String,
}

pub(crate) async fn page(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Query { raw, .. }: Query<IgnoredAny>,
) -> Result<Response, Problem> {
    let page = read(&inbox, &user, &stop_ids(&raw))
        .await
        .map_err(|error| super::problem(&user, &error))?;
    Ok(render(StatusCode::OK, &page))
}

async fn read(inbox: &Inbox, user: &CurrentUser, ids: &[Uuid]) -> Result<ResultPage, Error> {
    let CurrentUser { caller, namespace, .. } = user;
    let details = inbox.service.stop_details(caller, namespace, ids).await?;
    let stops = details.iter().map(|one| one.stop.clone()).collect();
    let lines = inbox.stop_lines(caller, namespace, stops).await;
    let first = &lines.first().ok_or(Error::StopNotFound)?.stop;

    // Fails for a reader who may see the stops, but could not have created them.
    let impact = inbox.service.past_impact(caller, namespace, ids).await;
    let may_stop = !matches!(impact, Err(Error::NotAnApprover));
    let impact = impact.unwrap_or_default();
    let mut stopped = Vec::new();
    let mut unmatched = Vec::new();
    let mut resumed = Vec::new();
    let mut resume_links = Vec::new();
    for (line, details) in lines.iter().zip(&details) {
        if !details.is_active {
            resumed.push(line);
        } else if line.matches_nobody || impact.matched.is_nobody() {
            unmatched.push(line);
            if resume::obstacle(details).is_none() {
                resume_links.push(Choice {
                    label: format!("Mistyped? Resume {}…", line.target),
                    link: resume::link_to(namespace, details.id),
                });
            }
        } else {
            stopped.push(line);
        }
    }

    let mut paragraphs = Vec::new();
    let mut advice = None;
    let heading = if !stopped.is_empty() {
        let others = not_covered(!first.workspace_id.is_empty(), !first.requester.is_empty());
        let below =
            if first.workspace_id.is_empty() { "" } else { " That includes the workspaces below." };
        paragraphs.push(format!("New calls are refused until somebody resumes.{below} {others}"));
        paragraphs.push(display::past_stop_impact(impact.cancelled));
        if !unmatched.is_empty() {
            paragraphs.push(format!(
                "Also stopped, although it matches nobody so far: {}.",
                targets(&unmatched)
            ));
        }
        if !resumed.is_empty() {
            paragraphs.push(format!("Resumed since then: {}.", targets(&resumed)));
        }

        let has_name = !first.workspace_id.is_empty() || !first.requester.is_empty();
        if may_stop && has_name && impact.matched == StopMatch::Unchecked {
            format!("{}: {}", display::capitalised(display::NOT_CHECKED), targets(&stopped))
        } else {
            format!("Stopped: {}", targets(&stopped))
        }
    } else if !resumed.is_empty() {
        paragraphs.push("This stop has ended, so it no longer blocks calls.".to_owned());
        format!("Resumed: {}", targets(&resumed))
    } else {
        if let StopMatch::Nobody(unknown) = impact.matched {
            let input = StopInput {
                workspace: first.workspace_id.clone(),
                requester: first.requester.clone(),
            };
            let suggestions =
                inbox.service.stop_suggestions(caller, namespace, &input, unknown).await;
            advice = Some(Advice::new(user, &input, unknown, &suggestions));
        }
        paragraphs
            .push("It has stopped nothing. The stop stays active, and blocks a future caller that matches it.".to_owned());
        format!("This {}: {}", display::MATCHES_NOBODY, targets(&unmatched))
    };

    Ok(ResultPage {
        layout: user.layout(text::plain(&heading), "/stop"),
        changes: link("/changes", namespace, &[]),
        heading,
        advice,
        paragraphs,
        past: resumed
            .into_iter()
            .filter_map(|line| PastStop::new(namespace, line.clone()))
            .collect(),
        resume_links: if stopped.is_empty() { Vec::new() } else { resume_links },
        has_several_stops: lines.len() > 1,
        may_have_hooks: super::confirm::may_have_hooks(caller.policy()),
        runs: link_to_stops(runs::PATH, namespace, ids),
    })
}

fn targets(lines: &[&StopLine]) -> String {
    let targets: Vec<String> = lines.iter().map(|line| line.target.clone()).collect();
    all_of(&targets)
}
