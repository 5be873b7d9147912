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

use super::{approval, passkeys, review};
use crate::{
    auth::permissions::Rpc,
    inbox::{
        Inbox,
        auth::session::CurrentUser,
        form::{FormFields, PostedForm},
        view::{
            card::{Card, MAX_REVIEW_REQUESTS},
            change,
            layout::{Layout, Problem, redirect, render},
        },
    },
    proto::{grpc_status, links::page_of},
};

/// An approval in a form, and the hash of the request that the person was shown.
struct SelectedApproval {
    id: Uuid,
    hash: String,
    /// The run that the page showed. Empty: none.
    last_run_id: String,
}

/// The result of one of several decisions.
struct DecisionOutcome {
    card: Card,
    /// Why it was not recorded. Empty: it was.
    refusal: String,
}

#[derive(Template)]
#[template(path = "outcomes.html")]
struct OutcomesPage {
    layout: Layout,
    outcomes: Vec<DecisionOutcome>,
}

pub(in crate::inbox) async fn decide(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    PostedForm(form): PostedForm,
) -> Result<Response, Problem> {
    let user = user.in_namespace_of(&form)?;
    let (selected, decision) = (selected(&form), decision(&form));
    let (Some(selected), Some(decision)) = (selected, decision) else {
        return Err(user.problem(&Error::invalid("form", "is incomplete")));
    };
    let reason = form.get("reason");
    let ids: Vec<Uuid> = selected.iter().map(|one| one.id).collect();
    if decision == Decision::Deny && reason.is_empty() {
        return not_decided(&inbox, &user, &ids, "Say why, to deny.".to_owned(), reason).await;
    }
    let page = page_of(&user.namespace, &ids);
    let caller = user.deciding_on(&ids).calling(Rpc::Decide);
    let caller = match passkeys::confirm(&inbox, &user, caller, "/decide", &form).await {
        Ok(caller) => caller,
        Err(notice) => return not_decided(&inbox, &user, &ids, notice, reason).await,
    };
    let mut refusals = Vec::new();
    for SelectedApproval { id, hash, last_run_id } in selected {
        let request = DecideRequest {
            namespace: user.namespace.to_string(),
            approval_id: id.to_string(),
            decision: decision.into(),
            reason: reason.to_owned(),
            request_hash: hash,
            last_run_id,
        };
        let decided = inbox.service.clone().decide(caller.clone(), request).await;
        refusals.push(decided.err().map(|error| refusal(&user, &error)).unwrap_or_default());
    }
    let response = match (&ids[..], &refusals[..]) {
        ([id], [refusal]) if !refusal.is_empty() => {
            approval::render_page(&inbox, &user, *id, refusal.clone(), reason.to_owned()).await
        }
        // A reload of the page must not decide again.
        ([_], _) => Ok(redirect(&page)),
        _ => outcomes(&inbox, &user, &ids, refusals).await,
    };
    response.map_err(|problem| after_decisions(&user, problem))
}

/// The page of the approvals again, with the reason why nothing was decided.
async fn not_decided(
    inbox: &Inbox,
    user: &CurrentUser,
    ids: &[Uuid],
    notice: String,
    reason: &str,
) -> Result<Response, Problem> {
    match ids {
        [id] => approval::render_page(inbox, user, *id, notice, reason.to_owned()).await,
        _ => {
            let page = review::render_page(inbox, user, ids, notice, reason.to_owned()).await?;
            Ok((StatusCode::CONFLICT, page).into_response())
        }
    }
}

/// The page for a problem that came after the decisions. A failure of the database says nothing
/// about them.
fn after_decisions(user: &CurrentUser, problem: Problem) -> Problem {
    if problem.status != StatusCode::SERVICE_UNAVAILABLE {
        return problem;
    }
    let layout = Box::new(user.layout("The result cannot be shown now", ""));
    let text =
        "Some decisions may have been recorded. Look at the requests before you decide again.";
    Problem { layout, text: text.to_owned(), ..problem }
}

/// Changes one approval, with a reason. The pressed button names the change.
pub(in crate::inbox) async fn change(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    PostedForm(form): PostedForm,
) -> Result<Response, Problem> {
    let user = user.in_namespace_of(&form)?;
    let incomplete = || user.problem(&Error::invalid("form", "is incomplete"));
    let Some(&[SelectedApproval { id, .. }]) = selected(&form).as_deref() else {
        return Err(incomplete());
    };
    let (namespace, reason) = (&user.namespace, form.get("reason").to_owned());
    let (service, caller) = (inbox.service.clone(), user.deciding_on(&[id]));
    let caller = match passkeys::confirm(&inbox, &user, caller, "/change", &form).await {
        Ok(caller) => caller,
        Err(notice) => return not_decided(&inbox, &user, &[id], notice, &reason).await,
    };
    let call = change::call(service, &caller, form.get("change"), (namespace, id), reason.clone());
    match call.await.ok_or_else(incomplete)? {
        Ok(()) => Ok(redirect(&page_of(namespace, &[id]))),
        Err(error) => {
            approval::render_page(&inbox, &user, id, refusal(&user, &error), reason).await
        }
    }
}

/// The chosen approvals. None if one is malformed, or there are too many or none.
fn selected(form: &FormFields) -> Option<Vec<SelectedApproval>> {
    let selected = form.all("approval").map(|one| {
        let (id, hash) = one.split_once(' ')?;
        let (hash, last_run_id) = hash.split_once(' ').unwrap_or((hash, ""));
        // Decide accepts a call without a hash. The page always knows what it has shown.
        let hash = Some(hash.to_owned()).filter(|hash| !hash.is_empty())?;
        Some(SelectedApproval {
            id: Uuid::try_parse(id).ok()?,
            hash,
            last_run_id: last_run_id.to_owned(),
        })
    });
    let selected: Vec<SelectedApproval> = selected.collect::<Option<_>>()?;
    (1..=MAX_REVIEW_REQUESTS).contains(&selected.len()).then_some(selected)
}

/// The decision. No button is preselected, and there is no default.
fn decision(form: &FormFields) -> Option<Decision> {
    match form.get("decision") {
        "approve" => Some(Decision::Approve),
        "deny" => Some(Decision::Deny),
        _ => None,
    }
}

/// Why a decision was not recorded, for the person who made it.
fn refusal(user: &CurrentUser, error: &Error) -> String {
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
        Error::LoginRequired if user.has_passkey() => {
            "Nothing was changed. Confirm this with your passkey.".to_owned()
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
    user: &CurrentUser,
    ids: &[Uuid],
    refusals: Vec<String>,
) -> Result<Response, Problem> {
    let mut outcomes = Vec::new();
    for (id, refusal) in ids.iter().zip(refusals) {
        let read = inbox.read(user, *id).await;
        let (card, _) = read.map_err(|error| user.problem(&error))?;
        outcomes.push(DecisionOutcome { card, refusal });
    }
    let recorded = outcomes.iter().filter(|one| one.refusal.is_empty()).count();
    let title = format!("{recorded} of {} decisions recorded", outcomes.len());
    let page = OutcomesPage { layout: user.layout(title, ""), outcomes };
    Ok(render(StatusCode::OK, &page).into_response())
}
