//! The pages that stop and resume operations. The first asks for the target, the workspace and the
//! reason. The second repeats them, lists the approvals that will be closed, and has the only
//! button that stops.

use std::{collections::BTreeSet, sync::Arc};

use approval_core::error::Error;
use approval_display as display;
use approval_policy::{Policy, UnlistedActions};
use approval_service::{
    extension::auth::Rpc,
    proto::{fields::FieldParser, grpc_status, links::link},
    rpc::stop::NewStop,
};
use approval_shell::field::{RUN_COMMAND, USE_TOOL};
use askama::Template;
use axum::{
    extract::State,
    http::{Method, StatusCode},
    response::Response,
};
use jiff::Timestamp;
use serde::Deserialize;
use uuid::Uuid;

use super::{
    choose_workspace::{self, WorkspaceFields},
    passkeys::{self, PasskeyFields},
};
use crate::{
    Inbox,
    auth::{current_user::CurrentUser, login::login_again_path},
    form::{NamespaceField, Posted, Query, Trimmed},
    view::{
        layout::{Layout, Problem, redirect, render},
        list::queue::{self, ListRow},
        text,
    },
};

/// The field with the id of the stop that was just created.
const STOPPED_FIELD: &str = "stopped";

/// The form that resumes a stop names at most this many others, or else counts them.
const MAX_NAMED_STOPS: usize = 10;

/// How many long reasons the first page shows in full. A reason can take 20 KB of HTML, so
/// somebody else's stops could otherwise make the page too large to load.
const MAX_COMPLETE_REASONS: usize = 50;

/// The path of the second page.
pub(crate) const CONFIRM_PATH: &str = "/stop/check";

/// The fields that these pages pass to each other, in forms and in links.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct StopForm {
    namespace: NamespaceField,
    #[serde(flatten)]
    workspace: WorkspaceFields,
    /// One of [`stoppable_subtrees`].
    subtree: Trimmed,
    requester: Trimmed,
    reason: Trimmed,
    /// The id of the stop to resume, or to show with its complete reason.
    stop: Trimmed,
    /// See [`STOPPED_FIELD`].
    stopped: Trimmed,
    #[serde(flatten)]
    passkey: PasskeyFields,
}

impl StopForm {
    fn requested_stop(&self, parser: &mut FieldParser, user: &CurrentUser) -> Option<NewStop> {
        let namespace = Some(user.namespace.clone());
        NewStop::parse(parser, namespace, self.requested_workspace(), &self.requester)
    }

    /// A typed workspace replaces the selected subtree.
    fn requested_workspace(&self) -> &str {
        match self.workspace.as_str() {
            "" => &self.subtree,
            typed => typed,
        }
    }
}

#[derive(Template)]
#[template(path = "stop.html", whitespace = "minimize")]
struct StopPage {
    layout: Layout,
    workspace: String,
    requester: String,
    reason: String,
    /// See [`stoppable_subtrees`].
    subtrees: Vec<Subtree>,
    /// The active stops.
    stops: Vec<ResumeForm>,
    /// The stops whose reasons are still cut.
    cut_reasons: Vec<CutReason>,
    is_being_restored: bool,
    /// Why nothing was changed. `None` if no change was attempted.
    notice: Option<String>,
    /// The effect of the stop that was just created, if any.
    impact: String,
    /// The link that logs the person in again. Empty if they can resume without it.
    login: String,
    /// Whether resuming opens the passkey prompt.
    needs_passkey: bool,
}

struct Subtree {
    id: String,
    /// The root workspace's label, for a [`text::sentence`].
    label: String,
}

/// The link to a stop's complete reason.
struct CutReason {
    target: String,
    link: String,
}

/// The form that resumes a stop.
struct ResumeForm {
    id: String,
    target: String,
    /// What remains stopped afterwards.
    remains: String,
    reason: String,
}

#[derive(Template)]
#[template(path = "stop_check.html", whitespace = "minimize")]
struct ConfirmStopPage {
    layout: Layout,
    workspace: String,
    requester: String,
    reason: String,
    /// What the button stops.
    target: String,
    /// See [`Layout::stop_place`].
    place: String,
    may_have_hooks: bool,
    /// Whether it is stopped already.
    is_stopped: bool,
    /// The side effects of the stop, or why the person cannot press the button.
    effect: Result<String, String>,
    /// The unused approvals and the requests that it closes.
    ending: Vec<ListRow>,
    notice: Option<String>,
}

/// The first page, and the active stops.
pub(crate) async fn page(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Query { query, .. }: Query<StopForm>,
) -> Response {
    render_form(&inbox, &user, &query, None).await
}

/// The second page.
pub(crate) async fn check(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Posted { form, raw }: Posted<StopForm>,
) -> Result<Response, Problem> {
    let user = user.in_namespace_of(&inbox, &form.namespace).await?;
    if let Some(page) =
        choose_workspace::page(&inbox, &user, Method::POST, CONFIRM_PATH, &form.workspace, &raw)
            .await
    {
        return Ok(page);
    }
    render_confirmation(&inbox, &user, &form, None).await
}

/// The second page, from the link on a request.
pub(crate) async fn check_link(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Query { query, raw }: Query<StopForm>,
) -> Result<Response, Problem> {
    if let Some(page) =
        choose_workspace::page(&inbox, &user, Method::GET, CONFIRM_PATH, &query.workspace, &raw)
            .await
    {
        return Ok(page);
    }
    render_confirmation(&inbox, &user, &query, None).await
}

pub(crate) async fn stop(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Posted { form, .. }: Posted<StopForm>,
) -> Result<Response, Problem> {
    let user = user.in_namespace_of(&inbox, &form.namespace).await?;
    let stopped = async {
        let (stop, reason) = FieldParser::run(|parser| {
            let stop = form.requested_stop(parser, &user);
            stop.zip(parser.reason(&form.reason))
        })?;
        inbox.service.create_stop(&user.caller, stop, reason).await
    };
    match stopped.await {
        Ok(stop) => {
            let id = stop.id.to_string();
            Ok(redirect(&link("/stop", &user.namespace, &[(STOPPED_FIELD, &id)])))
        }
        Err(error) => render_confirmation(&inbox, &user, &form, Some(refusal(&error))).await,
    }
}

pub(crate) async fn resume(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Posted { form, raw }: Posted<StopForm>,
) -> Result<Response, Problem> {
    let user = user.in_namespace_of(&inbox, &form.namespace).await?;
    let caller = user.resuming_stops();
    let confirmed = passkeys::confirm(&inbox, &user, caller, "/resume", &raw, &form.passkey).await;
    let caller = match confirmed {
        Ok(caller) => caller,
        Err(notice) => return Ok(render_form(&inbox, &user, &form, Some(notice)).await),
    };

    let resumed = async {
        let (id, reason) = FieldParser::run(|parser| {
            let id = parser.stop_id(&form.stop);
            id.zip(parser.reason(&form.reason))
        })?;
        inbox.service.resume_stop(&caller, &user.namespace, id, reason).await
    };
    match resumed.await {
        Ok(()) => Ok(redirect(&link("/stop", &user.namespace, &[]))),
        Err(error) => Ok(render_form(&inbox, &user, &form, Some(refusal(&error))).await),
    }
}

/// Whether the policy can hold the requests of `approvalctl hook`.
fn may_have_hooks(policy: &Policy) -> bool {
    policy.unlisted_actions() == UnlistedActions::Gate
        || policy.actions().keys().any(|action| matches!(action.as_str(), RUN_COMMAND | USE_TOOL))
}

/// The workspaces that the person may stop, each with its descendants. Empty if they may stop the
/// whole namespace, or nothing.
async fn stoppable_subtrees(inbox: &Inbox, user: &CurrentUser) -> Vec<Subtree> {
    let Some(scope) = user.caller.scope_for(Rpc::Stop, &user.namespace) else { return Vec::new() };
    let roots: BTreeSet<_> = scope.roots().unwrap_or_default().iter().collect();
    let ids: Vec<&str> = roots.into_iter().map(|id| id.as_str()).collect();
    let names = inbox
        .service
        .workspace_names(&user.caller, &user.namespace, &ids)
        .await
        .unwrap_or_default();
    ids.into_iter()
        .map(|id| Subtree { id: id.to_owned(), label: text::workspace(id, names.get(id)) })
        .collect()
}

/// A sentence that names the subtrees which the person can stop. Empty if there are none.
fn describe_subtrees(subtrees: &[Subtree]) -> String {
    if subtrees.is_empty() {
        return String::new();
    }
    let names: Vec<String> = subtrees.iter().map(|subtree| subtree.label.clone()).collect();
    format!("You can stop {}, or any workspace below.", display::quorum::any_of(&names))
}

fn refusal(error: &Error) -> String {
    match error {
        Error::OutcomeUnknown => {
            "The database did not confirm it. Check the banner at the top of the page.".to_owned()
        }
        error => format!("Nothing was changed: {}.", grpc_status::message(error)),
    }
}

async fn render_form(
    inbox: &Inbox,
    user: &CurrentUser,
    form: &StopForm,
    notice: Option<String>,
) -> Response {
    user.begin_page(inbox).await;

    let mut layout = user.layout("Stop", "/stop");
    let cut_reasons = complete_reasons(inbox, user, &mut layout, &form.stop).await;
    let impact =
        inbox.service.active_stop_impact(&user.caller, &user.namespace, &form.stopped).await;
    let impact = impact.map(|reach| display::stop_impact(reach.cancelled, reach.warning));

    let must_confirm = user.resuming_stops().confirm_all(Timestamp::now()).is_err();
    let page = StopPage {
        stops: (0..layout.stops.len()).map(|index| resume_form(&layout, index, form)).collect(),
        cut_reasons,
        is_being_restored: inbox.service.is_being_restored(&user.namespace).await,
        layout,
        workspace: form.workspace.as_str().to_owned(),
        subtrees: stoppable_subtrees(inbox, user).await,
        requester: form.requester.to_string(),
        reason: match form.stop.as_str() {
            "" => form.reason.to_string(),
            _ => String::new(),
        },
        notice,
        impact: impact.unwrap_or_default(),
        login: if must_confirm && !user.has_passkey() {
            login_again_path(&link("/stop", &user.namespace, &[]))
        } else {
            String::new()
        },
        needs_passkey: must_confirm && user.has_passkey(),
    };
    render(status(page.notice.as_deref()), &page)
}

/// Gives the banner the complete reasons of the `selected` stop and of the newest ones. Returns
/// links to the others. A failed read must not keep anybody from stopping, so it only adds links.
async fn complete_reasons(
    inbox: &Inbox,
    user: &CurrentUser,
    layout: &mut Layout,
    selected: &str,
) -> Vec<CutReason> {
    let mut cut: Vec<_> =
        layout.stops.iter_mut().rev().filter(|active| active.stop.reason.ends_with('…')).collect();
    cut.sort_by_key(|active| active.stop.id != selected);

    let first = cut.iter().take(MAX_COMPLETE_REASONS);
    let ids: Vec<_> = first.filter_map(|active| Uuid::try_parse(&active.stop.id).ok()).collect();
    let complete =
        inbox.service.stops_by_id(&user.caller, &user.namespace, &ids).await.unwrap_or_default();

    let mut still_cut = Vec::new();
    for active in cut {
        match complete.iter().find(|stop| stop.id == active.stop.id) {
            Some(stop) => active.line.reason.clone_from(&stop.reason),
            None => still_cut.push(CutReason {
                target: active.target.clone(),
                link: link("/stop", &user.namespace, &[("stop", &active.stop.id)]),
            }),
        }
    }
    still_cut
}

/// The form for one of the layout's stops. It keeps a reason that was typed for that stop.
fn resume_form(layout: &Layout, index: usize, form: &StopForm) -> ResumeForm {
    let stop = &layout.stops[index];
    let others = layout.stops.iter().enumerate().filter(|(other, _)| *other != index);
    let others: Vec<&str> = others.map(|(_, other)| other.target.as_str()).collect();
    let was_submitted = stop.stop.id == form.stop.as_str();
    ResumeForm {
        id: stop.stop.id.clone(),
        target: stop.target.clone(),
        remains: match &others[..] {
            [] => format!("No other stops are active{}.", layout.stop_place("")),
            others if others.len() > MAX_NAMED_STOPS => {
                format!("{} other stops are active.", others.len())
            }
            others => format!("Other active stops: {}.", others.join("; ")),
        },
        reason: if was_submitted { form.reason.to_string() } else { String::new() },
    }
}

async fn render_confirmation(
    inbox: &Inbox,
    user: &CurrentUser,
    form: &StopForm,
    notice: Option<String>,
) -> Result<Response, Problem> {
    user.begin_page(inbox).await;

    let (effect, ending) = match preview(inbox, user, form).await {
        Ok((effect, ending)) => (Ok(effect), ending),
        Err(error) => (Err(preview_refusal(inbox, user, error).await), Vec::new()),
    };

    let workspace = form.requested_workspace().to_owned();
    let requester = form.requester.to_string();
    let names = inbox.service.workspace_names(&user.caller, &user.namespace, &[&workspace]).await;
    let label = text::workspace(&workspace, names.unwrap_or_default().get(&workspace));
    let mut layout = user.layout("", "/stop");
    let target = layout.stop_target(&label, &requester);
    layout.title = format!("Stop {}?", text::plain(&target));

    let is_stopped = layout
        .stops
        .iter()
        .any(|active| active.stop.workspace_id == workspace && active.stop.requester == requester);
    let page = ConfirmStopPage {
        is_stopped,
        ending,
        place: layout.stop_place(&label),
        may_have_hooks: may_have_hooks(user.caller.policy()),
        layout,
        workspace,
        requester,
        reason: form.reason.to_string(),
        target,
        effect,
        notice,
    };
    Ok(render(status(page.notice.as_deref()), &page))
}

/// Describes the side effects of the requested stop, and lists the approvals that it would close.
async fn preview(
    inbox: &Inbox,
    user: &CurrentUser,
    form: &StopForm,
) -> Result<(String, Vec<ListRow>), Error> {
    let stop = FieldParser::run(|parser| form.requested_stop(parser, user))?;
    let impact = inbox.service.preview_impact(&user.caller, stop).await?;

    let mut ending = inbox.rows(user, &impact.open).await?;
    // Approved requests come first, because closing them is more surprising.
    ending.sort_by_key(|row| row.card.is_pending);

    let unlisted = if impact.has_unlisted { " Only the newest are listed." } else { "" };
    let effect = display::stop_impact(impact.cancelled, impact.warning) + unlisted;
    Ok((effect, queue::rows(ending)))
}

/// Why the person cannot create the requested stop.
async fn preview_refusal(inbox: &Inbox, user: &CurrentUser, error: Error) -> String {
    match error {
        Error::NotAnApprover => {
            let instead = describe_subtrees(&stoppable_subtrees(inbox, user).await);
            format!("Your role does not allow you to stop this. {instead}")
        }
        error => format!("{}.", grpc_status::message(&error)),
    }
}

fn status(notice: Option<&str>) -> StatusCode {
    if notice.is_none() { StatusCode::OK } else { StatusCode::CONFLICT }
}
