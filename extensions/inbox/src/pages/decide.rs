//! The forms that decide requests and change approvals.

use std::sync::Arc;

use approval_api::proto;
use approval_core::{
    approval::{Decision, State as ApprovalState},
    error::Error,
};
use approval_display as display;
use approval_evidence::passkey::Statement;
use approval_service::{
    proto::{
        convert,
        fields::FieldParser,
        grpc_status,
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
use uuid::Uuid;

use super::{approval, passkeys, review};
use crate::{
    Inbox,
    auth::session::CurrentUser,
    form::{FormFields, PostedForm},
    view::{
        card::{MAX_REVIEW_REQUESTS, as_of},
        change,
        layout::{Layout, Problem, redirect, render},
        queue::{MAX_GROUP_LINES, Queue},
    },
};

/// An approval in a form, and the hash of the request that the person was shown.
struct SelectedApproval {
    id: Uuid,
    hash: String,
    /// The run that the page showed. Empty if there is none.
    last_run_id: String,
}

/// How many decisions of a form run concurrently, and so can share a commit.
const MAX_CONCURRENT_DECISIONS: usize = 16;

/// The result of one of several decisions.
struct DecisionOutcome {
    link: String,
    title: String,
    /// The state afterwards.
    state: &'static str,
    /// Why it was not recorded. Empty if it was.
    refusal: String,
    warning: Option<proto::Notice>,
}

#[derive(Template)]
#[template(path = "outcomes.html", whitespace = "minimize")]
struct OutcomesPage {
    layout: Layout,
    /// Those that were not recorded come first.
    outcomes: Vec<DecisionOutcome>,
    queue: Queue,
}

/// The decisions in a form.
struct Decisions {
    decision: Decision,
    reason: String,
    ids: Vec<Uuid>,
    /// One for each id.
    verdicts: Vec<Result<NewVerdict, Error>>,
}

impl Decisions {
    fn parse(form: &FormFields) -> Option<Self> {
        // No button is preselected, and there is no default.
        let (decision, allow_retry, text_field) = match form.get("decision") {
            "approve" => (Decision::Approve, false, "note"),
            "deny" => (Decision::Deny, false, "reason"),
            "retry" => (Decision::Deny, true, "question"),
            _ => return None,
        };

        // Without a selection, a group's button reads "Deny all". Approving always needs one.
        let denies_all = decision == Decision::Deny && form.all("approval").next().is_none();
        let field = if denies_all { "displayed" } else { "approval" };
        // Browsers submit a line break as CR LF, but the script that asks for a challenge sends LF.
        let reason = form.get(text_field).replace("\r\n", "\n");

        let selected = selected(form, field)?;
        let verdicts = selected.iter().map(|SelectedApproval { hash, last_run_id, .. }| {
            FieldParser::run(|fields| {
                NewVerdict::parse(fields, Some(decision), allow_retry, &reason, hash, last_run_id)
            })
        });
        let verdicts = verdicts.collect();
        Some(Self { decision, reason, ids: selected.iter().map(|one| one.id).collect(), verdicts })
    }

    /// What a passkey signs for them. `None` if one is invalid.
    fn statements(&self, inbox: &Inbox, user: &CurrentUser) -> Option<Vec<Statement>> {
        let origin = inbox.public_url.join("");
        let statements = self.ids.iter().zip(&self.verdicts).map(|(id, verdict)| {
            let approval = (&user.namespace, *id);
            verdict.as_ref().ok()?.statement(&origin, approval, user.caller.principal())
        });
        statements.collect()
    }
}

/// The passkey prompt for a form that is about to be sent to [`decide`].
pub(crate) async fn challenge(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    PostedForm(form): PostedForm,
) -> Result<Response, Problem> {
    let user = user.in_namespace_of(&inbox, &form).await?;
    let statements = Decisions::parse(&form).and_then(|all| all.statements(&inbox, &user));
    let Some(statements) = statements else {
        return Err(user.problem(&Error::invalid("form", "is incomplete")));
    };
    passkeys::decision_challenge(&inbox, &user, &statements).await
}

pub(crate) async fn decide(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    PostedForm(form): PostedForm,
) -> Result<Response, Problem> {
    let user = user.in_namespace_of(&inbox, &form).await?;
    let Some(decisions) = Decisions::parse(&form) else {
        return Err(user.problem(&Error::invalid("form", "is incomplete")));
    };
    // No challenge is issued for an empty list, so an invalid form cannot be confirmed.
    let statements = decisions.statements(&inbox, &user).unwrap_or_default();
    let Decisions { decision, reason, ids, verdicts } = decisions;
    let reason = reason.as_str();
    if decision == Decision::Deny && reason.is_empty() {
        let notice = match form.get("decision") {
            "retry" => "Enter what should change.",
            _ => "Enter a reason to deny.",
        };
        return not_decided(&inbox, &user, &ids, notice.to_owned(), reason).await;
    }

    let page = page_of(&user.namespace, &ids);
    let caller = user.deciding_on(&ids);
    let (caller, signatures) = match passkeys::sign(&inbox, &user, caller, &statements, &form).await
    {
        Ok(signed) => signed,
        Err(notice) => return not_decided(&inbox, &user, &ids, notice, reason).await,
    };

    let service = &inbox.service;
    let namespace = &user.namespace;
    let mut signatures = signatures.into_iter();
    let calls = ids.clone().into_iter().zip(verdicts).map(|(id, mut verdict)| {
        if let Ok(verdict) = &mut verdict {
            verdict.signature = signatures.next().map(Box::new);
        }
        let caller = caller.clone();
        async move { service.record_verdict(caller, namespace, id, verdict?).await }.boxed()
    });
    let calls: Vec<_> = calls.collect();
    let results: Vec<_> = stream::iter(calls).buffered(MAX_CONCURRENT_DECISIONS).collect().await;

    let response = match (&ids[..], &results[..]) {
        ([id], [Err(error)]) => {
            approval::render_page(&inbox, &user, *id, refusal(&user, error), reason.to_owned())
                .await
        }
        // Redirect, so that reloading the page does not resubmit the decision.
        ([_], _) => Ok(redirect(&page)),
        _ => Ok(outcomes(&inbox, &user, &ids, results).await),
    };
    response.map_err(|problem| after_decisions(&user, problem))
}

/// Renders the page of the approvals again, with the reason why nothing was decided.
async fn not_decided(
    inbox: &Inbox,
    user: &CurrentUser,
    ids: &[Uuid],
    notice: String,
    reason: &str,
) -> Result<Response, Problem> {
    match ids {
        [id] => approval::render_page(inbox, user, *id, notice, reason.to_owned()).await,
        _ if ids.len() > MAX_REVIEW_REQUESTS => Err(Problem {
            layout: Box::new(user.layout("No decisions were recorded", "")),
            status: StatusCode::CONFLICT,
            text: notice,
            next: ("Back to inbox", link("/", &user.namespace, &[])),
        }),
        _ => {
            let page = review::render_page(inbox, user, ids, notice, reason.to_owned()).await?;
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

/// Changes one approval, with a reason. The pressed button names the change.
pub(crate) async fn change(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    PostedForm(form): PostedForm,
) -> Result<Response, Problem> {
    let user = user.in_namespace_of(&inbox, &form).await?;
    let incomplete = || user.problem(&Error::invalid("form", "is incomplete"));
    let Some(&[SelectedApproval { id, .. }]) = selected(&form, "approval").as_deref() else {
        return Err(incomplete());
    };
    let namespace = &user.namespace;
    let reason = form.get("reason").to_owned();

    let caller = user.deciding_on(&[id]);
    let caller = match passkeys::confirm(&inbox, &user, caller, "/change", &form).await {
        Ok(caller) => caller,
        Err(notice) => return not_decided(&inbox, &user, &[id], notice, &reason).await,
    };

    let call = change::call(&inbox.service, caller, form.get("change"), (namespace, id), &reason);
    match call.await {
        Ok(None) => Err(incomplete()),
        Ok(Some(_)) => Ok(redirect(&page_of(namespace, &[id]))),
        Err(error) => {
            approval::render_page(&inbox, &user, id, refusal(&user, &error), reason).await
        }
    }
}

/// The chosen approvals. None if one is malformed, or there are too many or none.
fn selected(form: &FormFields, field: &str) -> Option<Vec<SelectedApproval>> {
    let selected = form.all(field).map(|one| {
        let (id, hash) = one.split_once(' ')?;
        let (hash, last_run_id) = hash.split_once(' ').unwrap_or((hash, ""));
        // Decide accepts a call without a hash. The page always knows what it displayed.
        let hash = Some(hash.to_owned()).filter(|hash| !hash.is_empty())?;
        Some(SelectedApproval {
            id: Uuid::try_parse(id).ok()?,
            hash,
            last_run_id: last_run_id.to_owned(),
        })
    });
    let selected: Vec<SelectedApproval> = selected.collect::<Option<_>>()?;
    (1..=MAX_GROUP_LINES).contains(&selected.len()).then_some(selected)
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
    let mut outcomes = Vec::new();
    for (id, result) in ids.iter().zip(results) {
        let (approval, refusal) = match result {
            Ok(approval) => (Some(approval), String::new()),
            Err(error) => {
                let approval = inbox.service.visible(caller, namespace, *id).await.ok();
                (
                    approval
                        .map(|one| as_of(user.now, convert::summary(&one, caller.policy()), &one)),
                    refusal(user, &error),
                )
            }
        };
        outcomes.push(DecisionOutcome {
            link: page_of(namespace, &[*id]),
            state: approval.as_ref().map_or("", |one| display::state(one, user.now).word),
            warning: approval.as_ref().and_then(display::notices::no_longer_gated),
            title: approval.map_or_else(|| id.to_string(), |approval| approval.title),
            refusal,
        });
    }

    outcomes.sort_by_key(|outcome| outcome.refusal.is_empty());
    let recorded = outcomes.iter().filter(|one| one.refusal.is_empty()).count();
    let title = format!("{recorded} of {} decisions recorded", outcomes.len());
    let queue = inbox.queue(user).await;
    render(StatusCode::OK, &OutcomesPage { layout: user.layout(title, ""), outcomes, queue })
}
