//! Asks which workspace somebody means, if they have typed a display name in place of an id.

use approval_display::workspace_names::NameMatch;
use approval_service::rpc::workspace_names::Deleted;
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
const CHOSEN_FIELD: &str = "chosen";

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
    if !workspace.chosen.is_empty() {
        return None;
    }

    let typed = workspace.as_str();
    let shows_the_past = path.starts_with("/history") || path == "/insights";
    let deleted = if shows_the_past { Deleted::Included } else { Deleted::Excluded };
    let matches =
        inbox.service.workspaces_named(&user.caller, &user.namespace, typed, deleted).await.ok()?;
    if matches.is_empty() {
        return None;
    }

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
    Some(render(StatusCode::OK, &page))
}
