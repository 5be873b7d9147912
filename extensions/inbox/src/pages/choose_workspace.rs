//! Asks which workspace somebody means, if they have typed a display name in place of an id.

use approval_display::workspace_names::NameMatch;
use approval_service::{proto::links::link, rpc::workspace_names::Deleted};
use askama::Template;
use axum::{
    http::{Method, StatusCode},
    response::Response,
};
use serde::Deserialize;

use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    form::{RawFields, Trimmed},
    view::layout::{Layout, render},
};

/// The field that says that the person has already chosen.
pub(super) const CHOSEN_FIELD: &str = "chosen";

/// The workspace in a form or a query.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct WorkspaceFields {
    /// An id or a display name.
    workspace: Trimmed,
    /// See [`CHOSEN_FIELD`].
    chosen: Trimmed,
}

impl WorkspaceFields {
    /// What the person has typed or chosen. Empty for all workspaces.
    pub(super) fn as_str(&self) -> &str {
        &self.workspace
    }

    /// The fields for a link that keeps this workspace, without asking again. They can be empty.
    pub(super) fn link_fields(&self) -> [(&str, &str); 2] {
        let chosen = if self.workspace.is_empty() { "" } else { "yes" };
        [("workspace", self.as_str()), (CHOSEN_FIELD, chosen)]
    }
}

#[derive(Template)]
#[template(path = "choose_workspace.html", whitespace = "minimize")]
struct ChooseWorkspacePage<'a> {
    layout: Layout,
    method: Method,
    path: &'a str,
    typed: &'a str,
    other_fields: Vec<(String, String)>,
    matches: Vec<NameMatch>,
}

/// A page that submits `raw` to `path` again, with the chosen id as `workspace`. `None` if that
/// field is no display name, or if the names cannot be read.
pub(super) async fn page(
    inbox: &Inbox,
    user: &CurrentUser,
    method: Method,
    path: &str,
    workspace: &WorkspaceFields,
    raw: &RawFields,
) -> Option<Response> {
    let matches = matches(inbox, user, path, workspace).await;
    if matches.is_empty() {
        return None;
    }
    Some(render_choice(user, method, path, workspace, raw, matches))
}

/// The workspaces that have the typed text as their name. Empty if the person has already chosen,
/// or if the names cannot be read.
pub(super) async fn matches(
    inbox: &Inbox,
    user: &CurrentUser,
    path: &str,
    workspace: &WorkspaceFields,
) -> Vec<NameMatch> {
    if !workspace.chosen.is_empty() {
        return Vec::new();
    }

    let typed = workspace.as_str();
    let shows_the_past = path.starts_with("/history") || path == "/insights";
    let deleted = if shows_the_past { Deleted::Included } else { Deleted::Excluded };
    let named = inbox.service.workspaces_named(&user.caller, &user.namespace, typed, deleted);
    named.await.unwrap_or_default()
}

pub(super) fn render_choice(
    user: &CurrentUser,
    method: Method,
    path: &str,
    workspace: &WorkspaceFields,
    raw: &RawFields,
    matches: Vec<NameMatch>,
) -> Response {
    let typed = workspace.as_str();
    let title =
        if path.starts_with("/stop") { "Which workspace should stop?" } else { "Which workspace?" };
    let layout = user.layout(title, "");
    // The page adds these two fields itself, and a doubled field would be refused.
    let other_fields = raw
        .pairs()
        .into_owned()
        .filter(|(name, _)| name != "workspace" && name != CHOSEN_FIELD)
        .collect();
    let page = ChooseWorkspacePage { layout, method, path, typed, other_fields, matches };
    render(StatusCode::OK, &page)
}

/// For a page without results: the ids that resemble an unknown workspace, each with a link to the
/// same page. `other_fields` are its remaining filters.
pub(super) async fn similar(
    inbox: &Inbox,
    user: &CurrentUser,
    path: &str,
    workspace: &WorkspaceFields,
    other_fields: &[(&str, &str)],
) -> Vec<(String, String)> {
    let typed = workspace.as_str();
    if typed.is_empty() {
        return Vec::new();
    }

    let mut similar = Vec::new();
    for id in inbox.service.similar_workspace_ids(&user.caller, &user.namespace, typed).await {
        let mut fields = other_fields.to_vec();
        fields.retain(|(name, value)| *name != "workspace" && !value.is_empty());
        fields.push(("workspace", &id));
        let href = link(path, &user.namespace, &fields);
        similar.push((id, href));
    }
    similar
}
