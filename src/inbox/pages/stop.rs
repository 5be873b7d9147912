//! The pages that stop operations, and let them go on. The first asks whom, where and why. The
//! second repeats it, says what will end, and has the only button that stops.

use std::sync::Arc;

use approval_api::{
    display,
    proto::{ResumeRequest, StopRequest},
};
use approval_core::error::Error;
use askama::Template;
use axum::{extract::State, http::StatusCode, response::Response};
use jiff::Timestamp;

use crate::{
    auth::permissions::Rpc,
    inbox::{
        Inbox,
        auth::session::{Visitor, login_again_path},
        form::{Fields, Form},
        view::{
            layout::{Layout, Problem, redirect, show},
            text,
        },
    },
    proto::{grpc_status, links::link},
};

/// The field with the id of the stop that was just begun.
const STOPPED: &str = "stopped";

/// The path of the second page.
pub(in crate::inbox) const CHECK: &str = "/stop/check";

#[derive(Template)]
#[template(path = "stop.html")]
struct Page {
    layout: Layout,
    workspace: String,
    requester: String,
    reason: String,
    /// The stops in force.
    stops: Vec<Lifting>,
    /// Why nothing was changed. Empty: nobody has tried.
    notice: String,
    /// The effect of the stop that was just begun. Empty: none was.
    reached: String,
    /// The link that logs the person in again. Empty: they can lift stops without it.
    login: String,
}

/// The form that lifts a stop.
struct Lifting {
    id: String,
    what: String,
    /// What is still stopped then.
    remains: String,
    reason: String,
}

#[derive(Template)]
#[template(path = "stop_check.html")]
struct Check {
    layout: Layout,
    workspace: String,
    requester: String,
    reason: String,
    /// What the button stops.
    what: String,
    /// Whether it is stopped already.
    is_stopped: bool,
    /// What else it does; or why the person cannot press it.
    effect: Result<String, String>,
    notice: String,
}

/// The first page, and the stops in force.
pub(in crate::inbox) async fn page(
    State(inbox): State<Arc<Inbox>>,
    visitor: Visitor,
    query: Fields,
) -> Response {
    begin(&inbox, &visitor, &query, String::new()).await
}

/// The second page.
pub(in crate::inbox) async fn check(
    State(inbox): State<Arc<Inbox>>,
    visitor: Visitor,
    Form(fields): Form,
) -> Result<Response, Problem> {
    checked(&inbox, &visitor.about(&fields)?, &fields, String::new()).await
}

/// The second page, from the link on a request.
pub(in crate::inbox) async fn check_link(
    State(inbox): State<Arc<Inbox>>,
    visitor: Visitor,
    query: Fields,
) -> Result<Response, Problem> {
    checked(&inbox, &visitor, &query, String::new()).await
}

pub(in crate::inbox) async fn stop(
    State(inbox): State<Arc<Inbox>>,
    visitor: Visitor,
    Form(fields): Form,
) -> Result<Response, Problem> {
    let visitor = visitor.about(&fields)?;
    let request =
        StopRequest { reason: fields.get("reason").to_owned(), ..requested(&visitor, &fields) };
    match inbox.service.clone().stop(visitor.caller.calling(Rpc::Stop), request).await {
        Ok(stopped) => {
            let id = stopped.stop.unwrap_or_default().id;
            Ok(redirect(&link("/stop", &visitor.namespace, &[(STOPPED, &id)])))
        }
        Err(error) => checked(&inbox, &visitor, &fields, refusal(&error)).await,
    }
}

pub(in crate::inbox) async fn resume(
    State(inbox): State<Arc<Inbox>>,
    visitor: Visitor,
    Form(fields): Form,
) -> Result<Response, Problem> {
    let visitor = visitor.about(&fields)?;
    let request = ResumeRequest {
        namespace: visitor.namespace.to_string(),
        stop_id: fields.get("stop").to_owned(),
        reason: fields.get("reason").to_owned(),
    };
    let caller = visitor.lifting_stops().calling(Rpc::Resume);
    match inbox.service.clone().resume(caller, request).await {
        Ok(_) => Ok(redirect(&link("/stop", &visitor.namespace, &[]))),
        Err(error) => Ok(begin(&inbox, &visitor, &fields, refusal(&error)).await),
    }
}

fn requested(visitor: &Visitor, fields: &Fields) -> StopRequest {
    StopRequest {
        namespace: visitor.namespace.to_string(),
        workspace_id: fields.get("workspace").to_owned(),
        requester: fields.get("requester").to_owned(),
        reason: String::new(),
    }
}

fn refusal(error: &Error) -> String {
    match error {
        Error::OutcomeUnknown => {
            "The database did not confirm it. Look at the top whether it is stopped.".to_owned()
        }
        error => format!("Nothing was changed: {}.", grpc_status::message(error)),
    }
}

async fn begin(inbox: &Inbox, visitor: &Visitor, fields: &Fields, notice: String) -> Response {
    let layout = visitor.layout("Stop", "/stop");
    let caller = visitor.caller.calling(Rpc::Stop);
    let reached = inbox.service.has_reached(&caller, fields.get(STOPPED)).await;
    let reached = reached.map(|reach| display::reached(reach.ended, reach.warning));
    let lifting = |at: usize| {
        let stop = &layout.stops[at];
        let others = layout.stops.iter().enumerate().filter(|(other, _)| *other != at);
        let others: Vec<&str> = others.map(|(_, other)| other.line.note.as_str()).collect();
        let is_about = stop.id == fields.get("stop");
        Lifting {
            id: stop.id.clone(),
            what: stop.line.note.clone(),
            remains: match &others[..] {
                [] => "Then nothing is stopped".to_owned(),
                others => format!("Still stopped then: {}", others.join("; ")),
            },
            reason: if is_about { fields.get("reason").to_owned() } else { String::new() },
        }
    };
    let page = Page {
        stops: (0..layout.stops.len()).map(lifting).collect(),
        layout,
        workspace: fields.get("workspace").to_owned(),
        requester: fields.get("requester").to_owned(),
        reason: match fields.get("stop") {
            "" => fields.get("reason").to_owned(),
            _ => String::new(),
        },
        notice,
        reached: reached.unwrap_or_default(),
        login: match visitor.lifting_stops().confirm_all(Timestamp::now()) {
            Ok(()) => String::new(),
            Err(_) => login_again_path(&link("/stop", &visitor.namespace, &[])),
        },
    };
    show(status(&page.notice), &page)
}

async fn checked(
    inbox: &Inbox,
    visitor: &Visitor,
    fields: &Fields,
    notice: String,
) -> Result<Response, Problem> {
    let request = requested(visitor, fields);
    let caller = visitor.caller.calling(Rpc::Stop);
    let effect = match inbox.service.would_reach(&caller, &request).await {
        Ok(reach) => Ok(display::reached(reach.ended, reach.warning)),
        Err(Error::NotAnApprover) => Err("Your role does not allow you to stop this.".to_owned()),
        Err(error) => Err(format!("{}.", grpc_status::message(&error))),
    };
    let StopRequest { workspace_id: workspace, requester, .. } = request;
    let what = display::stopped_with(&workspace, &requester, text::name);
    let layout =
        visitor.layout(format!("Stop {}?", display::stopped(&workspace, &requester)), "/stop");
    let page = Check {
        is_stopped: layout.stops.iter().any(|stop| stop.line.note == what),
        layout,
        workspace,
        requester,
        reason: fields.get("reason").to_owned(),
        what,
        effect,
        notice,
    };
    Ok(show(status(&page.notice), &page))
}

fn status(notice: &str) -> StatusCode {
    if notice.is_empty() { StatusCode::OK } else { StatusCode::CONFLICT }
}
