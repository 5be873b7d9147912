//! The preview of a stop, and the form that creates it.

use std::sync::Arc;

use approval_core::{
    approval::{stop::EVERYWHERE, stop_match::StopMatch},
    error::Error,
};
use approval_display::{self as display, quorum::any_of, stop_input::StopInput};
use approval_policy::{Policy, UnlistedActions};
use approval_service::proto::{fields::FieldParser, grpc_status};
use approval_shell::field::{RUN_COMMAND, USE_TOOL};
use askama::Template;
use axum::{extract::State, http::Method, response::Response};
use serde::Deserialize;
use uuid::Uuid;

use super::{
    CONFIRM_PATH,
    advice::{Advice, preview_link},
    link_to_stops,
    preview::{self, Preview, in_each_root},
    refusal, status, stoppable_roots, workspace_labels,
};
use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    form::{NamespaceField, Posted, Query, RawFields, Trimmed},
    pages::choose_workspace::{self, CHOSEN_FIELD, WorkspaceFields},
    view::{
        layout::{Layout, Problem, redirect, render},
        list::row::Row,
        stops::{self, all_of},
        text,
    },
};

/// Separates the workspace from the requester in the field `target`. No name can contain it.
const SEPARATOR: char = '\t';

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct PreviewQuery {
    #[serde(flatten)]
    workspace: WorkspaceFields,
    /// Not trimmed, because names are tried as typed.
    requester: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct StopForm {
    namespace: NamespaceField,
    /// The names as typed, for showing the preview again.
    workspace: String,
    requester: String,
    /// The stops that the preview has shown, so that a change of roles cannot add any.
    target: Vec<String>,
    reason: Trimmed,
}

impl StopForm {
    fn typed(&self) -> StopInput {
        StopInput { workspace: self.workspace.clone(), requester: self.requester.clone() }
    }

    /// During an upgrade, the form can come from a server whose preview has only the typed names.
    fn targets(&self) -> Result<Vec<StopInput>, Error> {
        if self.target.is_empty() {
            return Ok(vec![self.typed()]);
        }

        let targets = self.target.iter().map(|target| {
            let (workspace, requester) = target.split_once(SEPARATOR)?;
            Some(StopInput { workspace: workspace.to_owned(), requester: requester.to_owned() })
        });
        targets.collect::<Option<_>>().ok_or_else(|| Error::invalid("target", "is incomplete"))
    }
}

#[derive(Template)]
#[template(path = "stop_check.html", whitespace = "minimize")]
struct ConfirmPage {
    layout: Layout,
    /// Why the form has failed. `None` if it was not submitted.
    notice: Option<String>,
    /// For a [`text::sentence`].
    heading: String,
    advice: Option<Advice>,
    /// `None` if the person cannot create this stop.
    form: Option<ConfirmForm>,
}

/// The sentences are for a [`text::sentence`].
struct ConfirmForm {
    typed: StopInput,
    /// The values of the field `target`.
    targets: Vec<String>,
    reason: String,
    /// What the button stops.
    target: String,
    /// How the typed names were corrected. Empty if they were not.
    correction: String,
    /// What is blocked, and what is not.
    scope: String,
    impact: String,
    is_unchecked: bool,
    is_stopped: bool,
    /// Whether the person could not resume it, because it may apply to them.
    is_own: bool,
    /// Whether the person could not resume it, because they lack the role.
    lacks_resume_role: bool,
    /// Set if the person typed the workspace's display name.
    name_as_id: Option<NameAsId>,
    may_have_hooks: bool,
    /// A few of the approvals that it closes.
    examples: Vec<Row>,
    has_unlisted: bool,
}

/// The way to stop a display name as it was typed, because an unregistered workspace can have that
/// id.
struct NameAsId {
    typed: String,
    link: String,
}

pub(crate) async fn page(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Query { query, raw }: Query<PreviewQuery>,
) -> Response {
    if let Some(problem) = missing_name(&raw) {
        let advice = Advice::for_everybody(&user, problem);
        return render_page(&user, "This would stop nobody".to_owned(), Some(advice), None, None);
    }

    let workspace = raw.values("workspace").concat();
    let typed = StopInput { workspace, requester: query.requester };
    let matches = choose_workspace::matches(&inbox, &user, CONFIRM_PATH, &query.workspace).await;
    match matches.as_slice() {
        [] => render_preview(&inbox, &user, typed, None, "", None).await,
        [only] if !may_be_an_id(&inbox, &user, query.workspace.as_str()).await => {
            let name_as_id = NameAsId {
                link: format!("{}&{CHOSEN_FIELD}=yes", preview_link(&user, &typed)),
                typed: typed.workspace,
            };
            let input = StopInput { workspace: only.id.clone(), requester: typed.requester };
            render_preview(&inbox, &user, input, Some(name_as_id), "", None).await
        }
        _ => choose_workspace::render_choice(
            &user,
            Method::GET,
            CONFIRM_PATH,
            &query.workspace,
            &raw,
            matches,
        ),
    }
}

/// Whether a display name may also be the id of an unregistered workspace with recent requests.
/// Whoever can rename a workspace could otherwise divert the stop of that one.
async fn may_be_an_id(inbox: &Inbox, user: &CurrentUser, name: &str) -> bool {
    let input = StopInput { workspace: name.to_owned(), requester: String::new() };
    let Ok(stops) = preview::parse(user, &[input]) else { return false };
    match inbox.service.preview_impact(&user.caller, stops).await {
        Ok((impact, _)) => !impact.matched.is_nobody(),
        Err(error) => error != Error::NotAnApprover,
    }
}

/// A field that was meant for one name must never stand for all.
fn missing_name(query: &RawFields) -> Option<&'static str> {
    if query.values("requester").iter().any(|name| name.trim().is_empty()) {
        Some("You gave no requester.")
    } else if query.values("workspace").iter().any(|id| id.is_empty()) {
        Some("You gave no workspace.")
    } else if query.values("workspace").iter().any(|id| id == EVERYWHERE) {
        Some("* is not the name of one workspace, so nobody matched.")
    } else {
        None
    }
}

pub(crate) async fn stop(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Posted { form, .. }: Posted<StopForm>,
) -> Result<Response, Problem> {
    let user = user.in_namespace_of(&inbox, &form.namespace).await?;

    let mut ids = Vec::new();
    let notice = match create_stops(&inbox, &user, &form, &mut ids).await {
        Ok(()) => return Ok(redirect(&link_to_stops("/stopped", &user.namespace, &ids))),
        Err(error) if ids.is_empty() => refusal(&error),
        Err(error) => format!(
            "Only a part was stopped: {}. The banner shows what is stopped.",
            grpc_status::message(&error)
        ),
    };
    Ok(render_preview(&inbox, &user, form.typed(), None, &form.reason, Some(notice)).await)
}

/// Adds the id of each stop to `ids`, until one fails.
async fn create_stops(
    inbox: &Inbox,
    user: &CurrentUser,
    form: &StopForm,
    ids: &mut Vec<Uuid>,
) -> Result<(), Error> {
    let reason = FieldParser::run(|fields| fields.reason(&form.reason))?;
    for stop in preview::parse(user, &form.targets()?)? {
        ids.push(inbox.service.create_stop(&user.caller, stop, reason.clone()).await?.id);
    }
    Ok(())
}

async fn render_preview(
    inbox: &Inbox,
    user: &CurrentUser,
    typed: StopInput,
    name_as_id: Option<NameAsId>,
    reason: &str,
    notice: Option<String>,
) -> Response {
    user.begin_page(inbox).await;

    let mut preview = match Preview::read(inbox, user, &typed).await {
        Ok(preview) => preview,
        Err(error) => {
            let advice =
                Advice { text: preview_refusal(inbox, user, &error).await, choices: Vec::new() };
            let heading = format!("Cannot stop {}", describe(inbox, user, &typed).await);
            return render_page(user, heading, Some(advice), None, notice);
        }
    };

    let advice = preview.advice.take();
    let form =
        ConfirmForm { name_as_id, ..confirm_form(inbox, user, typed, preview, reason).await };
    let heading = match advice {
        Some(_) => format!("This {}: {}", display::MATCHES_NOBODY, form.target),
        None => format!("Stop {}?", form.target),
    };
    render_page(user, heading, advice, Some(form), notice)
}

fn render_page(
    user: &CurrentUser,
    heading: String,
    advice: Option<Advice>,
    form: Option<ConfirmForm>,
    notice: Option<String>,
) -> Response {
    let layout = user.layout(text::plain(&heading), "/stop");
    render(status(notice.as_deref()), &ConfirmPage { layout, notice, heading, advice, form })
}

async fn confirm_form(
    inbox: &Inbox,
    user: &CurrentUser,
    typed: StopInput,
    preview: Preview,
    reason: &str,
) -> ConfirmForm {
    let Preview { input, unmatched, impact, examples, .. } = preview;
    let mut targets = in_each_root(user, &input);
    let has_workspace = targets.iter().any(|one| !one.workspace.is_empty());
    let active = inbox.active_stops(&user.caller, &user.namespace).await;
    let is_stopped = targets.iter().all(|one| {
        active
            .iter()
            .any(|stop| stop.workspace_id == one.workspace && stop.requester == one.requester)
    });

    let target = describe(inbox, user, &input).await;
    let correction = match &unmatched {
        Some(unmatched) => {
            // Last, because the other stops are the urgent ones.
            targets.extend(in_each_root(user, unmatched));
            let unmatched = describe(inbox, user, unmatched).await;
            format!(
                "What you typed, {unmatched}, matches nobody so far, so it was corrected. Both will be stopped."
            )
        }
        None if input != typed => "What you typed was refused, so it was corrected.".to_owned(),
        None => String::new(),
    };

    let calls = if input.requester.is_empty() { "all calls" } else { "this requester's calls" };
    let below = if has_workspace { " The workspaces below are included." } else { "" };
    let others = stops::not_covered(has_workspace, !input.requester.is_empty());
    // The list only illustrates the count, so a failure must not hide the button.
    let mut examples = inbox.rows(user, &examples).await.unwrap_or_default();
    examples.sort_by_key(|row| row.card.is_pending);

    ConfirmForm {
        typed,
        targets: targets
            .iter()
            .map(|one| format!("{}{SEPARATOR}{}", one.workspace, one.requester))
            .collect(),
        reason: reason.to_owned(),
        target,
        correction,
        scope: format!(
            "This blocks {calls} at once, even those that need no approval.{below} {others}"
        ),
        impact: display::stop_impact(impact.cancelled, ""),
        is_unchecked: impact.matched == StopMatch::Unchecked && input != StopInput::default(),
        is_stopped,
        is_own: impact.bars_caller,
        lacks_resume_role: impact.lacks_resume_role,
        name_as_id: None,
        may_have_hooks: may_have_hooks(user.caller.policy()),
        has_unlisted: impact.cancelled.is_some_and(|count| count as usize > examples.len()),
        examples,
    }
}

/// See [`stops::target`].
async fn describe(inbox: &Inbox, user: &CurrentUser, input: &StopInput) -> String {
    let mut ids: Vec<String> =
        in_each_root(user, input).into_iter().map(|one| one.workspace).collect();
    ids.retain(|id| !id.is_empty());
    let workspaces = all_of(&workspace_labels(inbox, user, &ids).await);
    stops::target(&user.caller, &user.namespace, &workspaces, &input.requester)
}

/// Whether the policy can hold the requests of `approvalctl hook`.
pub(super) fn may_have_hooks(policy: &Policy) -> bool {
    policy.unlisted_actions() == UnlistedActions::Gate
        || policy.actions().keys().any(|action| matches!(action.as_str(), RUN_COMMAND | USE_TOOL))
}

/// Why the person cannot create the requested stop.
async fn preview_refusal(inbox: &Inbox, user: &CurrentUser, error: &Error) -> String {
    let Error::NotAnApprover = error else { return format!("{}.", grpc_status::message(error)) };

    let roots = workspace_labels(inbox, user, &stoppable_roots(user)).await;
    let mut text = "Your role does not allow you to stop this.".to_owned();
    if !roots.is_empty() {
        text += &format!(" You can stop {}, or any workspace below.", any_of(&roots));
    }
    text
}
