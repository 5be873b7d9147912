//! The forms that decide requests and change approvals.

use std::sync::Arc;

use approval_api::names::Namespace;
use approval_core::{approval::signature::Signature, error::Error};
use approval_service::{
    extension::{
        auth::Caller,
        limits::{Limit, Permit},
    },
    proto::links::{link, page_of},
    rpc::decide::NewVerdict,
};
use axum::{
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use futures_util::{FutureExt, StreamExt, stream};
use serde::Deserialize;
use uuid::Uuid;

use super::{
    RefusedForm, approval,
    decision_form::{DecisionForm, Decisions, SelectedApproval},
    outcome_link,
    outcomes::{self, after_decisions, refusal},
    passkeys::{self, PasskeyFields},
    review,
};
use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    form::{NamespaceField, Posted, Trimmed},
    view::{
        approval::card::MAX_REVIEW_REQUESTS,
        controls::{
            change::{self, ChangeButton},
            draft::Draft,
        },
        layout::{Problem, redirect, redirect_to_long_path},
    },
};

/// How many decisions of a form run concurrently, and so can share a commit.
const MAX_CONCURRENT_DECISIONS: usize = 16;

/// The passkey prompt for a form that is about to be sent to [`decide`].
pub(crate) async fn challenge(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Posted { form, .. }: Posted<DecisionForm>,
) -> Result<Response, Problem> {
    let user = user.in_namespace_of(&inbox, &form.namespace).await?;
    let decisions = Decisions::parse(&form).ok_or_else(|| incomplete_form(&user))?;
    let statements = decisions.statements(&inbox, &user).ok_or_else(|| incomplete_form(&user))?;
    passkeys::decision_challenge(&inbox, &user, &statements).await
}

pub(crate) async fn decide(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Posted { form, .. }: Posted<DecisionForm>,
) -> Result<Response, Problem> {
    let _permit = wait_for_group_forms(&inbox, &user, &form).await;

    let user = user.in_namespace_of(&inbox, &form.namespace).await?;
    let decisions = Decisions::parse(&form).ok_or_else(|| incomplete_form(&user))?;
    let draft = decisions.draft();
    if let Some(notice) = decisions.missing_reason_notice() {
        let refused = RefusedForm { notice: notice.to_owned(), draft };
        return not_decided(&inbox, &user, &decisions.ids, refused).await;
    }

    // No challenge is issued for an empty list, so an invalid form cannot be confirmed.
    let statements = decisions.statements(&inbox, &user).unwrap_or_default();
    let Decisions { button, ids, verdicts, .. } = decisions;
    let caller = user.deciding_on(&ids);
    let signed = passkeys::sign(&inbox, &user, caller, &statements, &form.passkey).await;
    let (caller, signatures) = match signed {
        Ok(signed) => signed,
        Err(notice) => {
            return not_decided(&inbox, &user, &ids, RefusedForm { notice, draft }).await;
        }
    };

    let results = record(&inbox, &caller, &user.namespace, &ids, verdicts, signatures).await;

    if results.iter().all(|result| matches!(result, Err(Error::LoginRequired))) {
        return not_confirmed(&inbox, &user, &ids, button.noun(), draft).await;
    }

    let response = match (&ids[..], &results[..]) {
        ([id], [Err(error)]) => {
            let refused = RefusedForm { notice: refusal(&user, error), draft };
            approval::render_page(&inbox, &user, *id, Some(refused)).await
        }
        // Redirect, so that neither a reload nor the Back button sends the form again.
        ([_], _) => Ok(redirect(&page_of(&user.namespace, &ids))),
        _ if results.iter().any(Result::is_ok) => {
            Ok(redirect_to_long_path(&outcome_link::build(&user.namespace, &ids, &results)))
        }
        _ => Ok(outcomes::render_refusals(&inbox, &user, &ids, &results, draft).await),
    };
    response.map_err(|problem| after_decisions(&user, problem))
}

/// Queues a form with several decisions behind the person's earlier ones. A single decision never
/// waits.
async fn wait_for_group_forms(
    inbox: &Inbox,
    user: &CurrentUser,
    form: &DecisionForm,
) -> Option<Permit> {
    if form.selected().len() <= 1 {
        return None;
    }
    let share = inbox.service.limiter().share(Limit::GroupForms, user.caller.principal());
    Some(share.acquire().await)
}

/// Records one verdict for each id, and returns the results in the same order. `signatures` is
/// empty if no passkey was used.
async fn record(
    inbox: &Inbox,
    caller: &Caller,
    namespace: &Namespace,
    ids: &[Uuid],
    verdicts: Vec<Result<NewVerdict, Error>>,
    signatures: Vec<Signature>,
) -> Vec<Result<(), Error>> {
    let service = &inbox.service;
    let mut signatures = signatures.into_iter();
    let mut calls = Vec::new();
    for (&id, mut verdict) in ids.iter().zip(verdicts) {
        if let Ok(verdict) = &mut verdict {
            verdict.signature = signatures.next().map(Box::new);
        }
        let caller = caller.clone();
        let call = async move { service.record_verdict(caller, namespace, id, verdict?).await };
        calls.push(call.boxed());
    }

    let results = stream::iter(calls).buffered(MAX_CONCURRENT_DECISIONS);
    results.map(|result| result.map(drop)).collect().await
}

fn incomplete_form(user: &CurrentUser) -> Problem {
    user.problem(&Error::invalid("form", "is incomplete"))
}

/// Renders the page of the approvals again, with the reason why nothing was decided.
async fn not_decided(
    inbox: &Inbox,
    user: &CurrentUser,
    ids: &[Uuid],
    refused: RefusedForm,
) -> Result<Response, Problem> {
    user.begin_page(inbox).await;
    match ids {
        [id] => approval::render_page(inbox, user, *id, Some(refused)).await,
        _ if ids.len() > MAX_REVIEW_REQUESTS => {
            let problem = Problem {
                layout: Box::new(user.layout("No decisions were recorded", "")),
                next: ("Back to inbox", link("/", &user.namespace, &[])),
                ..Problem::new(StatusCode::CONFLICT, "", refused.notice)
            };
            Ok(problem.with_form())
        }
        _ => {
            let page = review::render_page(inbox, user, ids, &[], Some(refused)).await?;
            Ok((StatusCode::CONFLICT, page).into_response())
        }
    }
}

/// Offers a form again that needs a fresh login or a passkey. `noun` says what it submits.
async fn not_confirmed(
    inbox: &Inbox,
    user: &CurrentUser,
    ids: &[Uuid],
    noun: &str,
    draft: Draft,
) -> Result<Response, Problem> {
    if user.has_passkey() {
        let notice = refusal(user, &Error::LoginRequired);
        return not_decided(inbox, user, ids, RefusedForm { notice, draft }).await;
    }

    user.begin_page(inbox).await;
    let layout = Box::new(user.layout(format!("Your {noun} was not recorded"), ""));
    let text = "It needs a sign-in from the last five minutes. Sign in, and then try again here.";
    Err(Problem { layout, ..Problem::new(StatusCode::UNAUTHORIZED, "", text) })
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ChangeFields {
    namespace: NamespaceField,
    /// See [`SelectedApproval::parse`].
    approval: String,
    /// See [`ChangeButton::parse`].
    change: Trimmed,
    reason: Trimmed,
    #[serde(flatten)]
    passkey: PasskeyFields,
}

/// Changes one approval, with a reason. The pressed button names the change.
pub(crate) async fn change(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Posted { form, raw }: Posted<ChangeFields>,
) -> Result<Response, Problem> {
    let user = user.in_namespace_of(&inbox, &form.namespace).await?;
    let id = SelectedApproval::parse(&form.approval).ok_or_else(|| incomplete_form(&user))?.id;
    let button = ChangeButton::parse(&form.change).ok_or_else(|| incomplete_form(&user))?;
    let draft = Draft { purpose: button.purpose(), text: form.reason.to_string() };

    let caller = user.deciding_on(&[id]);
    let confirmed = passkeys::confirm(&inbox, &user, caller, "/change", &raw, &form.passkey).await;
    let caller = match confirmed {
        Ok(caller) => caller,
        Err(notice) => {
            return not_decided(&inbox, &user, &[id], RefusedForm { notice, draft }).await;
        }
    };

    let namespace = &user.namespace;
    match change::call(&inbox.service, caller, button, (namespace, id), &form.reason).await {
        Ok(_) => Ok(redirect(&page_of(namespace, &[id]))),
        Err(Error::LoginRequired) => not_confirmed(&inbox, &user, &[id], "change", draft).await,
        Err(error) => {
            let refused = RefusedForm { notice: refusal(&user, &error), draft };
            approval::render_page(&inbox, &user, id, Some(refused)).await
        }
    }
}
