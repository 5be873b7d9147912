//! The forms that decide requests and change approvals.

use std::sync::Arc;

use approval_api::{escape::quoted, names::Namespace, proto};
use approval_core::{
    approval::{State as ApprovalState, signature::Signature},
    error::Error,
};
use approval_display::{self as display, workspace_names::title_with_label};
use approval_policy::title::workspace_label;
use approval_service::{
    extension::auth::Caller,
    proto::{
        convert, grpc_status,
        links::{link, page_of},
    },
    rpc::decide::NewVerdict,
};
use askama::Template;
use axum::{
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use futures_util::{FutureExt, StreamExt, stream};
use serde::Deserialize;
use tokio::sync::OwnedSemaphorePermit;
use uuid::Uuid;

use super::{
    RefusedForm, approval,
    decision_form::{DecisionForm, Decisions, SelectedApproval},
    passkeys::{self, PasskeyFields},
    review,
};
use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    form::{NamespaceField, Posted, Trimmed},
    view::{
        approval::card::{MAX_REVIEW_REQUESTS, as_of},
        controls::change::{self, ChangeButton},
        layout::{Layout, Problem, redirect, render},
        list::queue::Queue,
    },
};

/// How many decisions of a form run concurrently, and so can share a commit.
const MAX_CONCURRENT_DECISIONS: usize = 16;

const MAX_KEPT_CONTEXT_BYTES: usize = 1024;

/// The result of one of several decisions.
struct DecisionOutcome {
    link: String,
    title: String,
    /// The state afterwards.
    state: &'static str,
    /// Why it was not recorded. `None` if it was.
    refusal: Option<String>,
    warning: Option<proto::Notice>,
}

impl DecisionOutcome {
    fn new(
        user: &CurrentUser,
        id: Uuid,
        approval: Option<proto::Approval>,
        refusal: Option<String>,
    ) -> Self {
        Self {
            link: page_of(&user.namespace, &[id]),
            state: approval.as_ref().map_or("", |one| display::state(one, user.now).word),
            warning: approval.as_ref().and_then(display::notices::no_longer_gated),
            title: approval.map_or_else(|| id.to_string(), |approval| approval.title),
            refusal,
        }
    }
}

#[derive(Template)]
#[template(path = "outcomes.html", whitespace = "minimize")]
struct OutcomesPage {
    layout: Layout,
    /// The outcome of each decision. Unrecorded decisions come first.
    outcomes: Vec<DecisionOutcome>,
    queue: Queue,
}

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
    if let Some(notice) = decisions.missing_reason_notice() {
        let refused = RefusedForm { notice: notice.to_owned(), reason: decisions.reason };
        return not_decided(&inbox, &user, &decisions.ids, refused).await;
    }

    // No challenge is issued for an empty list, so an invalid form cannot be confirmed.
    let statements = decisions.statements(&inbox, &user).unwrap_or_default();
    let Decisions { reason, ids, verdicts, .. } = decisions;
    let caller = user.deciding_on(&ids);
    let signed = passkeys::sign(&inbox, &user, caller, &statements, &form.passkey).await;
    let (caller, signatures) = match signed {
        Ok(signed) => signed,
        Err(notice) => {
            return not_decided(&inbox, &user, &ids, RefusedForm { notice, reason }).await;
        }
    };

    let results = record(&inbox, &caller, &user.namespace, &ids, verdicts, signatures).await;

    let response = match (&ids[..], &results[..]) {
        ([id], [Err(error)]) => {
            let refused = RefusedForm { notice: refusal(&user, error), reason };
            approval::render_page(&inbox, &user, *id, Some(refused)).await
        }
        // Redirect, so that reloading the page does not resubmit the decision.
        ([_], _) => Ok(redirect(&page_of(&user.namespace, &ids))),
        _ => Ok(outcomes(&inbox, &user, &ids, results).await),
    };
    response.map_err(|problem| after_decisions(&user, problem))
}

/// Queues a form with several decisions behind the person's earlier ones. A single decision never
/// waits.
async fn wait_for_group_forms(
    inbox: &Inbox,
    user: &CurrentUser,
    form: &DecisionForm,
) -> Option<OwnedSemaphorePermit> {
    if form.selected().len() <= 1 {
        return None;
    }
    inbox.admission.group_forms.of(user.caller.principal()).acquire_owned().await.ok()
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
) -> Vec<Result<proto::Approval, Error>> {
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
    results.map(|result| result.map(without_large_context)).collect().await
}

/// No limit counts a form's results, and a context only helps to shorten the title.
fn without_large_context(mut approval: proto::Approval) -> proto::Approval {
    approval.context.take_if(|context| context.as_encoded().len() > MAX_KEPT_CONTEXT_BYTES);
    approval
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
        _ if ids.len() > MAX_REVIEW_REQUESTS => Err(Problem {
            layout: Box::new(user.layout("No decisions were recorded", "")),
            status: StatusCode::CONFLICT,
            text: refused.notice,
            next: ("Back to inbox", link("/", &user.namespace, &[])),
        }),
        _ => {
            let page = review::render_page(inbox, user, ids, Some(refused)).await?;
            Ok((StatusCode::CONFLICT, page).into_response())
        }
    }
}

/// The page for an error that occurred after the decisions. A database failure at this point says
/// nothing about whether they were recorded.
fn after_decisions(user: &CurrentUser, problem: Problem) -> Problem {
    if problem.status != StatusCode::SERVICE_UNAVAILABLE {
        return problem;
    }
    let layout = Box::new(user.layout("Cannot show the result", ""));
    let text = "Your decision may have been recorded. Check the request before you decide again.";
    Problem { layout, text: text.to_owned(), ..problem }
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
    let reason = form.reason.to_string();

    let caller = user.deciding_on(&[id]);
    let confirmed = passkeys::confirm(&inbox, &user, caller, "/change", &raw, &form.passkey).await;
    let caller = match confirmed {
        Ok(caller) => caller,
        Err(notice) => {
            return not_decided(&inbox, &user, &[id], RefusedForm { notice, reason }).await;
        }
    };

    let namespace = &user.namespace;
    match change::call(&inbox.service, caller, button, (namespace, id), &form.reason).await {
        Ok(_) => Ok(redirect(&page_of(namespace, &[id]))),
        Err(error) => {
            let refused = RefusedForm { notice: refusal(&user, &error), reason };
            approval::render_page(&inbox, &user, id, Some(refused)).await
        }
    }
}

/// Why a decision was not recorded, for the person who made it.
fn refusal(user: &CurrentUser, error: &Error) -> String {
    match error {
        Error::NotPending(ApprovalState::Expired) => {
            "This request has expired. Your decision was not recorded.".to_owned()
        }
        Error::NotPending(ApprovalState::Cancelled) | Error::NotApproved(ApprovalState::Cancelled) => {
            "This request was cancelled. Your decision was not recorded.".to_owned()
        }
        Error::NotPending(ApprovalState::Revoked) => {
            "This request was revoked. Your decision was not recorded.".to_owned()
        }
        Error::NotPending(ApprovalState::Approved) => {
            "This request was already approved. Your decision was not recorded. To prevent the operation, revoke the approval."
                .to_owned()
        }
        Error::NotPending(ApprovalState::Consumed) | Error::NotApproved(ApprovalState::Consumed) => {
            "The operation has already started. Your decision was not recorded.".to_owned()
        }
        Error::NotPending(_) | Error::NotApproved(_) => {
            "This request was already decided. Your decision was not recorded.".to_owned()
        }
        Error::SelfApproval => {
            "You cannot approve your own request.".to_owned()
        }
        Error::Stale => {
            "Another operation of this series ran after you opened the page. Your decision was not recorded. Open the request and review it again."
                .to_owned()
        }
        Error::LoginRequired if user.has_passkey() => {
            "Nothing was changed. Confirm this with your passkey.".to_owned()
        }
        Error::LoginRequired => {
            "This action requires you to sign in again for each decision.".to_owned()
        }
        Error::OutcomeUnknown => {
            "The database did not confirm your decision. Check whether it was recorded."
                .to_owned()
        }
        error => format!("Your decision was not recorded: {}.", grpc_status::message(error)),
    }
}

async fn outcomes(
    inbox: &Inbox,
    user: &CurrentUser,
    ids: &[Uuid],
    results: Vec<Result<proto::Approval, Error>>,
) -> Response {
    let namespace = &user.namespace;
    let caller = &user.caller;
    let workspaces: Vec<&str> =
        results.iter().flatten().map(|approval| approval.workspace_id.as_str()).collect();
    let names =
        inbox.service.workspace_names(caller, namespace, &workspaces).await.unwrap_or_default();

    // Before the turn, so that a queued form does not keep the contexts of its approvals.
    let mut recorded = Vec::new();
    let mut refused = Vec::new();
    for (&id, result) in ids.iter().zip(results) {
        match result {
            Ok(mut approval) => {
                let workspace = &approval.workspace_id;
                let label = workspace_label(workspace, names.get(workspace), quoted);
                approval.title = title_with_label(&approval, &label);
                recorded.push(DecisionOutcome::new(user, id, Some(approval), None));
            }
            Err(error) => refused.push((id, refusal(user, &error))),
        }
    }

    user.begin_page(inbox).await;
    let mut outcomes = Vec::new();
    for (id, refusal) in refused {
        let approval = inbox.service.visible(caller, namespace, id).await.ok();
        let summary =
            approval.map(|one| as_of(user.now, convert::summary(&one, caller.policy()), &one));
        outcomes.push(DecisionOutcome::new(user, id, summary, Some(refusal)));
    }

    let title = format!("{} of {} decisions recorded", recorded.len(), ids.len());
    outcomes.extend(recorded);
    let queue = inbox.queue(user).await;
    render(StatusCode::OK, &OutcomesPage { layout: user.layout(title, ""), outcomes, queue })
}
