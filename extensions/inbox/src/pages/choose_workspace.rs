//! Asks which workspace somebody means, if they have typed a display name in place of an id.

use approval_display::workspace_names::NameMatch;
use askama::Template;
use axum::{
    http::{Method, StatusCode},
    response::Response,
};

use crate::{
    Inbox,
    auth::session::CurrentUser,
    form::FormFields,
    view::layout::{Layout, render},
};

/// The field that says that the person has already chosen.
const CHOSEN_FIELD: &str = "chosen";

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

/// A page that submits `fields` to `path` again, with the chosen id as `workspace`. `None` if that
/// field is no display name, or if the names cannot be read.
pub(super) async fn page(
    inbox: &Inbox,
    user: &CurrentUser,
    method: Method,
    path: &str,
    fields: &FormFields,
) -> Option<Response> {
    if !fields.get(CHOSEN_FIELD).is_empty() {
        return None;
    }

    let typed = fields.get("workspace");
    let matches =
        inbox.service.workspaces_named(&user.caller, &user.namespace, typed).await.ok()?;
    if matches.is_empty() {
        return None;
    }

    let page = ChooseWorkspacePage {
        layout: user.layout(
            if path.starts_with("/stop") {
                "Which workspace should stop?"
            } else {
                "Which workspace?"
            },
            "",
        ),
        method,
        path,
        typed,
        other_fields: fields.clone().into_pairs().filter(|(name, _)| name != "workspace").collect(),
        matches,
    };
    Some(render(StatusCode::OK, &page))
}
