//! The page that resumes one stop. Afterwards, the same page says that the stop has ended.

use std::sync::Arc;

use approval_api::names::Namespace;
use approval_core::{approval::stop::Stop, error::Error};
use approval_display::MISTYPED_REASON;
use approval_service::{
    extension::auth::Caller,
    proto::{fields::FieldParser, links::link},
    rpc::stop::StopDetails,
};
use askama::Template;
use axum::{extract::State, response::Response};
use jiff::Timestamp;
use serde::Deserialize;
use uuid::Uuid;

use super::{link_to_stops, past::PastStop, problem, refusal, status};
use crate::{
    Inbox,
    auth::{current_user::CurrentUser, links::login_again_path},
    form::{NamespaceField, Posted, Query, Trimmed},
    pages::passkeys::{self, PasskeyFields},
    view::{
        layout::{Layout, Problem, redirect, render},
        stops::{StopLine, in_namespace},
        text,
    },
};

pub(crate) const PATH: &str = "/resume";

/// The page names at most this many other stops, or else counts them.
const MAX_NAMED_STOPS: usize = 10;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ResumeForm {
    namespace: NamespaceField,
    stop: Trimmed,
    reason: Trimmed,
    #[serde(flatten)]
    passkey: PasskeyFields,
}

#[derive(Template)]
#[template(path = "resume.html", whitespace = "minimize")]
struct ResumePage {
    layout: Layout,
    changes: String,
    /// Why the form has failed. `None` if it was not submitted.
    notice: Option<String>,
    /// For a [`text::sentence`].
    heading: String,
    line: StopLine,
    is_active: bool,
    past: Option<PastStop>,
    /// Why the person may not resume it.
    obstacle: Option<&'static str>,
    /// The other active stops, for a [`text::sentence`].
    remains: String,
    reason: String,
    /// What the field has until the person types a reason. May be empty.
    prepared_reason: &'static str,
    /// The link that signs the person in again, if resuming needs that.
    login: Option<String>,
    /// Whether the button opens the passkey prompt.
    needs_passkey: bool,
}

pub(crate) fn link_to(namespace: &Namespace, id: Uuid) -> String {
    link_to_stops(PATH, namespace, &[id])
}

/// Why the person may not resume a stop, as a sentence.
pub(super) fn obstacle(details: &StopDetails) -> Option<&'static str> {
    Some(match details.resume_refusal.as_ref()? {
        _ if details.id == Stop::PERMANENT_ID => {
            "The namespace was erased, so this stop never ends."
        }
        Error::Stopped { .. } => {
            "You can resume stops once the operator has completed the restore."
        }
        Error::OwnStop | Error::OwnMergedStop => {
            "This stop may apply to you, so somebody else must resume it."
        }
        Error::NoComparableName => {
            "This stop may apply to you, because your sign-in has no email address or name to \
             compare. Somebody else must resume it."
        }
        _ => "Only an admin, or an approver of all actions there, can resume this stop.",
    })
}

pub(crate) async fn page(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Query { query, .. }: Query<ResumeForm>,
) -> Result<Response, Problem> {
    let page = render_page(&inbox, &user, &query.stop, "", None).await;
    page.map_err(|error| problem(&user, &error))
}

pub(crate) async fn resume(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Posted { form, raw }: Posted<ResumeForm>,
) -> Result<Response, Problem> {
    let user = user.in_namespace_of(&inbox, &form.namespace).await?;
    let id = Uuid::try_parse(&form.stop).unwrap_or_default();

    let caller = resuming(&user, id);
    let notice = match passkeys::confirm(&inbox, &user, caller, PATH, &raw, &form.passkey).await {
        Ok(caller) => match resume_stop(&inbox, &caller, &user.namespace, id, &form.reason).await {
            Ok(true) => return Ok(redirect(&link_to(&user.namespace, id))),
            Ok(false) => {
                "This stop had already been resumed, so your reason was not recorded.".to_owned()
            }
            Err(error) => refusal(&error),
        },
        Err(notice) => notice,
    };

    let page = render_page(&inbox, &user, &form.stop, &form.reason, Some(notice)).await;
    page.map_err(|error| problem(&user, &error))
}

/// A fresh login counts only for the stop from whose page it was started.
fn resuming(user: &CurrentUser, id: Uuid) -> Caller {
    user.logged_in_for(|page| page == link_to(&user.namespace, id))
}

async fn resume_stop(
    inbox: &Inbox,
    caller: &Caller,
    namespace: &Namespace,
    id: Uuid,
    reason: &str,
) -> Result<bool, Error> {
    let reason = FieldParser::run(|fields| fields.reason(reason))?;
    inbox.service.resume_stop(caller, namespace, id, reason).await
}

async fn render_page(
    inbox: &Inbox,
    user: &CurrentUser,
    id: &str,
    reason: &str,
    notice: Option<String>,
) -> Result<Response, Error> {
    user.begin_page(inbox).await;

    let CurrentUser { caller, namespace, .. } = user;
    let id = Uuid::try_parse(id).map_err(|_| Error::StopNotFound)?;
    let details = inbox.service.stop_details(caller, namespace, &[id]).await?.pop();
    let details = details.ok_or(Error::StopNotFound)?;
    let line = inbox.stop_lines(caller, namespace, vec![details.stop.clone()]).await.pop();
    let line = line.ok_or(Error::StopNotFound)?;

    let obstacle = obstacle(&details);
    let heading = match obstacle {
        _ if !details.is_active => format!("Resumed: {}", line.target),
        Some(_) => format!("You cannot resume {}", line.target),
        None => format!("Resume {}?", line.target),
    };
    let must_confirm = resuming(user, id).confirm_all(Timestamp::now()).is_err();
    let needs_login = must_confirm && !user.has_passkey();

    let page = ResumePage {
        layout: user.layout(text::plain(&heading), ""),
        changes: link("/changes", namespace, &[]),
        remains: other_stops(inbox, user, &line.stop.id).await,
        prepared_reason: if is_mistyped(inbox, user, &line).await { MISTYPED_REASON } else { "" },
        past: PastStop::new(namespace, line.clone()),
        notice,
        heading,
        line,
        is_active: details.is_active,
        obstacle,
        reason: reason.to_owned(),
        login: needs_login.then(|| login_again_path(&link_to(namespace, id))),
        needs_passkey: must_confirm && user.has_passkey(),
    };
    Ok(render(status(page.notice.as_deref()), &page))
}

/// Whether a stop matches nobody, while one with the same creator and reason does. That is how a
/// corrected name is stopped.
async fn is_mistyped(inbox: &Inbox, user: &CurrentUser, line: &StopLine) -> bool {
    if !line.matches_nobody {
        return false;
    }

    let mut stops = inbox.active_stops(&user.caller, &user.namespace).await;
    // The cache cuts reasons, so both must come from it.
    let Some(own) = stops.iter().find(|stop| stop.id == line.stop.id).cloned() else {
        return false;
    };
    stops.retain(|stop| stop.stopped_by == own.stopped_by && stop.reason == own.reason);
    stops.truncate(MAX_NAMED_STOPS);

    let lines = inbox.stop_lines(&user.caller, &user.namespace, stops).await;
    lines.iter().any(|other| !other.matches_nobody && !other.is_unchecked)
}

/// Another stop may cover the same operations, so the page says which remain.
async fn other_stops(inbox: &Inbox, user: &CurrentUser, id: &str) -> String {
    let CurrentUser { caller, namespace, .. } = user;
    let mut others = inbox.active_stops(caller, namespace).await;
    others.retain(|stop| stop.id != id);

    match others.len() {
        0 => format!("No other stops are active{}.", in_namespace(caller, namespace)),
        count if count > MAX_NAMED_STOPS => format!("{count} other stops are active."),
        _ => {
            let lines = inbox.stop_lines(caller, namespace, others).await;
            let targets: Vec<String> = lines.into_iter().map(|line| line.target).collect();
            format!("Other active stops: {}.", targets.join("; "))
        }
    }
}
