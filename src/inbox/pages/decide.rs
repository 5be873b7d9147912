//! The forms that decide requests and change approvals.

use std::sync::Arc;

use approval_api::proto::{DecideRequest, Decision};
use approval_core::{approval::State as ApprovalState, error::Error};
use askama::Template;
use axum::{
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use uuid::Uuid;

use super::{approval, review};
use crate::{
    auth::permissions::Rpc,
    inbox::{
        Inbox,
        auth::session::Visitor,
        form::{Fields, Form},
        view::{
            card::{Card, MOST},
            change,
            layout::{Layout, Problem, redirect, show},
        },
    },
    proto::{grpc_status, links::page_of},
};

/// An approval in a form, and the hash of the request that the person was shown.
struct Chosen {
    id: Uuid,
    hash: String,
    /// The run that the page showed. Empty: none.
    last_run_id: String,
}

/// The result of one of several decisions.
struct Outcome {
    card: Card,
    /// Why it was not recorded. Empty: it was.
    refusal: String,
}

#[derive(Template)]
#[template(path = "outcomes.html")]
struct Page {
    layout: Layout,
    outcomes: Vec<Outcome>,
}

pub(in crate::inbox) async fn decide(
    State(inbox): State<Arc<Inbox>>,
    visitor: Visitor,
    Form(form): Form,
) -> Result<Response, Problem> {
    let visitor = visitor.about(&form)?;
    let (chosen, decision) = (chosen(&form), decision(&form));
    let (Some(chosen), Some(decision)) = (chosen, decision) else {
        return Err(visitor.problem(&Error::invalid("form", "is incomplete")));
    };
    let reason = form.get("reason");
    let ids: Vec<Uuid> = chosen.iter().map(|one| one.id).collect();
    if decision == Decision::Deny && reason.is_empty() {
        let notice = "Say why, to deny.".to_owned();
        return match ids[..] {
            [id] => approval::one(&inbox, &visitor, id, notice, String::new()).await,
            _ => review::several(&inbox, &visitor, &ids, notice).await,
        };
    }
    let page = page_of(&visitor.namespace, &ids);
    let caller = visitor.deciding_on(&ids).calling(Rpc::Decide);
    let mut refusals = Vec::new();
    for Chosen { id, hash, last_run_id } in chosen {
        let request = DecideRequest {
            namespace: visitor.namespace.to_string(),
            approval_id: id.to_string(),
            decision: decision.into(),
            reason: reason.to_owned(),
            request_hash: hash,
            last_run_id,
        };
        let decided = inbox.service.clone().decide(caller.clone(), request).await;
        refusals.push(decided.err().map(|error| refusal(&error)).unwrap_or_default());
    }
    let shown = match (&ids[..], &refusals[..]) {
        ([id], [refusal]) if !refusal.is_empty() => {
            approval::one(&inbox, &visitor, *id, refusal.clone(), reason.to_owned()).await
        }
        // A reload of the page must not decide again.
        ([_], _) => Ok(redirect(&page)),
        _ => outcomes(&inbox, &visitor, &ids, refusals).await,
    };
    shown.map_err(|problem| after_decisions(&visitor, problem))
}

/// The page for a problem that came after the decisions. A failure of the database says nothing
/// about them.
fn after_decisions(visitor: &Visitor, problem: Problem) -> Problem {
    if problem.status != StatusCode::SERVICE_UNAVAILABLE {
        return problem;
    }
    let layout = Box::new(visitor.layout("The result cannot be shown now", ""));
    let text =
        "Some decisions may have been recorded. Look at the requests before you decide again.";
    Problem { layout, text: text.to_owned(), ..problem }
}

/// Changes one approval, with a reason. The pressed button names the change.
pub(in crate::inbox) async fn change(
    State(inbox): State<Arc<Inbox>>,
    visitor: Visitor,
    Form(form): Form,
) -> Result<Response, Problem> {
    let visitor = visitor.about(&form)?;
    let incomplete = || visitor.problem(&Error::invalid("form", "is incomplete"));
    let Some(&[Chosen { id, .. }]) = chosen(&form).as_deref() else { return Err(incomplete()) };
    let (namespace, reason) = (&visitor.namespace, form.get("reason").to_owned());
    let (service, caller) = (inbox.service.clone(), visitor.deciding_on(&[id]));
    let call = change::call(service, &caller, form.get("change"), (namespace, id), reason.clone());
    match call.await.ok_or_else(incomplete)? {
        Ok(()) => Ok(redirect(&page_of(namespace, &[id]))),
        Err(error) => approval::one(&inbox, &visitor, id, refusal(&error), reason).await,
    }
}

/// The chosen approvals. None if one is malformed, or there are too many or none.
fn chosen(form: &Fields) -> Option<Vec<Chosen>> {
    let chosen = form.all("approval").map(|one| {
        let (id, hash) = one.split_once(' ')?;
        let (hash, last_run_id) = hash.split_once(' ').unwrap_or((hash, ""));
        // Decide accepts a call without a hash. The page always knows what it has shown.
        let hash = Some(hash.to_owned()).filter(|hash| !hash.is_empty())?;
        Some(Chosen { id: Uuid::try_parse(id).ok()?, hash, last_run_id: last_run_id.to_owned() })
    });
    let chosen: Vec<Chosen> = chosen.collect::<Option<_>>()?;
    (1..=MOST).contains(&chosen.len()).then_some(chosen)
}

/// The decision. No button is preselected, and there is no default.
fn decision(form: &Fields) -> Option<Decision> {
    match form.get("decision") {
        "approve" => Some(Decision::Approve),
        "deny" => Some(Decision::Deny),
        _ => None,
    }
}

/// Why a decision was not recorded, for the person who made it.
fn refusal(error: &Error) -> String {
    match error {
        Error::NotPending(ApprovalState::Expired) => {
            "The time to decide is over. Nothing was changed.".to_owned()
        }
        Error::NotPending(ApprovalState::Approved) => {
            "Somebody approved this a moment ago. Your decision was not recorded. To stop the operation, take the approval back."
                .to_owned()
        }
        Error::NotPending(ApprovalState::Consumed) | Error::NotApproved(ApprovalState::Consumed) => {
            "The operation has begun already. Your decision was not recorded.".to_owned()
        }
        Error::NotPending(_) | Error::NotApproved(_) => {
            "This was decided a moment ago. Your decision was not recorded.".to_owned()
        }
        Error::SelfApproval => {
            "You asked for this yourself, so somebody else must approve it.".to_owned()
        }
        Error::Stale => {
            "Another operation of this series ran after you opened the page. Your decision was not recorded. Review the request again."
                .to_owned()
        }
        Error::LoginRequired => {
            "This needs a fresh login for each decision. Sign in again.".to_owned()
        }
        Error::OutcomeUnknown => {
            "The database did not confirm your decision. Look below whether it was recorded."
                .to_owned()
        }
        error => format!("Your decision was not recorded: {}.", grpc_status::message(error)),
    }
}

async fn outcomes(
    inbox: &Inbox,
    visitor: &Visitor,
    ids: &[Uuid],
    refusals: Vec<String>,
) -> Result<Response, Problem> {
    let mut outcomes = Vec::new();
    for (id, refusal) in ids.iter().zip(refusals) {
        let read = inbox.read(visitor, *id).await;
        let (card, _) = read.map_err(|error| visitor.problem(&error))?;
        outcomes.push(Outcome { card, refusal });
    }
    let recorded = outcomes.iter().filter(|one| one.refusal.is_empty()).count();
    let title = format!("{recorded} of {} decisions recorded", outcomes.len());
    let page = Page { layout: visitor.layout(title, ""), outcomes };
    Ok(show(StatusCode::OK, &page).into_response())
}
