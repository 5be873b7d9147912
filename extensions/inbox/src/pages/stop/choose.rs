//! The first page of a stop. Each choice leads to the preview, so nothing here stops anything.

use std::sync::Arc;

use approval_api::names::WorkspaceId;
use approval_core::approval::stop_match::Requester;
use approval_display::{self as display, stop_input::StopInput};
use approval_service::{extension::auth::Rpc, proto::links::link};
use askama::Template;
use axum::{extract::State, http::StatusCode, response::Response};

use super::{
    CONFIRM_PATH,
    advice::{Choice, preview_link},
    stoppable_roots, workspace_labels,
};
use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    view::{
        layout::{Layout, redirect, render},
        stops::{all_of, in_namespace, not_covered},
        text,
    },
};

/// How many recent principals, people and workspaces are offered. Each kind has its own limit,
/// because a requester chooses its people, and could otherwise push its principal off the list.
const MAX_RECENT_NAMES: usize = 5;

#[derive(Template)]
#[template(path = "stop.html", whitespace = "minimize")]
struct ChoosePage {
    layout: Layout,
    changes: String,
    /// The preview of everything that the person can stop.
    everything: String,
    /// What that covers and what it leaves out, for a [`text::sentence`].
    everything_scope: String,
    requesters: Vec<Choice>,
    workspaces: Vec<Choice>,
}

pub(crate) async fn page(State(inbox): State<Arc<Inbox>>, user: CurrentUser) -> Response {
    // Messages about stops link here, whatever their reader's role.
    if user.caller.scope_for(Rpc::Stop, &user.namespace).is_none() {
        return redirect(&link("/stops", &user.namespace, &[]));
    }

    let roots = workspace_labels(&inbox, &user, &stoppable_roots(&user)).await;
    let place = in_namespace(&user.caller, &user.namespace);
    let everything_scope = if roots.is_empty() {
        format!("All requesters, in all workspaces{place}.")
    } else {
        let roots = all_of(&roots);
        let others = not_covered(true, false);
        format!("All requesters in {roots}{place}, and in the workspaces below. {others}")
    };

    let recent = inbox.service.recent_callers(&user.caller, &user.namespace).await;
    let page = ChoosePage {
        layout: user.layout("Stop", "/stop"),
        changes: link("/changes", &user.namespace, &[]),
        everything: link(CONFIRM_PATH, &user.namespace, &[]),
        everything_scope,
        requesters: recent_requesters(&user, &recent),
        workspaces: recent_workspaces(&inbox, &user, &recent).await,
    };
    render(StatusCode::OK, &page)
}

/// The principals, and then the people for whom they have asked.
fn recent_requesters(user: &CurrentUser, recent: &[(WorkspaceId, Requester)]) -> Vec<Choice> {
    let mut names = Vec::new();
    for actor in first_distinct(recent.iter().map(|(_, one)| &one.actor)) {
        let principal = actor.principal.as_str();
        let label = match &actor.alias {
            Some(alias) => format!("{} ({})", text::name(alias.as_str()), text::name(principal)),
            None => text::name(principal),
        };
        names.push((label, principal));
    }
    for person in first_distinct(recent.iter().filter_map(|(_, one)| one.on_behalf_of.as_ref())) {
        let name = display::stopped_requester(person.as_str(), text::name);
        names.push((format!("Any agent for {name}"), person.as_str()));
    }

    let choices = names.into_iter().map(|(label, name)| {
        let input = StopInput { requester: name.to_owned(), ..StopInput::default() };
        Choice { label, link: preview_link(user, &input) }
    });
    choices.collect()
}

async fn recent_workspaces(
    inbox: &Inbox,
    user: &CurrentUser,
    recent: &[(WorkspaceId, Requester)],
) -> Vec<Choice> {
    let ids = first_distinct(recent.iter().map(|(id, _)| id.to_string()));
    let labels = workspace_labels(inbox, user, &ids).await;

    let choices = labels.into_iter().zip(ids).map(|(label, workspace)| {
        let input = StopInput { workspace, ..StopInput::default() };
        Choice { label, link: preview_link(user, &input) }
    });
    choices.collect()
}

fn first_distinct<T: PartialEq>(values: impl Iterator<Item = T>) -> Vec<T> {
    let mut distinct = Vec::new();
    for value in values {
        if distinct.len() < MAX_RECENT_NAMES && !distinct.contains(&value) {
            distinct.push(value);
        }
    }
    distinct
}
