//! Says what became of each decision of a form.

use std::{collections::HashMap, sync::Arc};

use approval_api::{
    digest::Context,
    escape::quoted,
    proto::{self, ApprovalState},
};
use approval_core::{approval, error::Error};
use approval_display::{
    self as display, context::rule_for, difference::differences, summary::Summary,
    workspace_names::title_with_label,
};
use approval_policy::title::workspace_label;
use approval_service::proto::{
    convert, grpc_status,
    links::{link, page_of},
    policy::presentation,
};
use askama::Template;
use axum::{extract::State, http::StatusCode, response::Response};
use serde::Deserialize;
use uuid::Uuid;

use super::outcome_link::{self, Claim};
use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    form::Query,
    sidebar::Focus,
    view::{
        approval::{card::as_of, status::own_approval_heading},
        controls::draft::Draft,
        layout::{Layout, Problem, redirect, render},
        list::queue::{MAX_GROUP_LINES, Queue},
        text,
    },
};

/// The maximum total size of the contexts that are compared. Further requests with equal titles
/// are told apart by their ids.
const MAX_COMPARED_BYTES: usize = 1024 * 1024;

const MAX_KEPT_CONTEXT_BYTES: usize = 1024;

#[derive(Template)]
#[template(path = "outcomes.html", whitespace = "minimize")]
struct OutcomesPage {
    layout: Layout,
    /// Unrecorded decisions come first.
    outcomes: Vec<DecisionOutcome>,
    /// What the person typed, if some decisions were not recorded.
    unsent: Option<Draft>,
    /// The address that the response to a form takes on. `None` if the page is already there.
    url: Option<String>,
    queue: Queue,
}

/// The result of one of several decisions.
struct DecisionOutcome {
    id: Uuid,
    link: String,
    /// The request afterwards. `None` if it cannot be read.
    approval: Option<proto::Approval>,
    /// What tells it from the others with its title, for a [`text::sentence`].
    difference: Option<String>,
    state: String,
    /// Why it was not recorded. `None` if it was.
    refusal: Option<String>,
}

impl DecisionOutcome {
    fn title(&self) -> String {
        self.approval.as_ref().map_or_else(|| self.id.to_string(), |one| one.title.clone())
    }

    fn warning(&self) -> Option<proto::Notice> {
        display::notices::no_longer_gated(self.approval.as_ref()?)
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct OutcomesQuery {
    #[serde(rename = "approval")]
    approvals: Vec<String>,
}

/// The outcomes at an address that can be reloaded. Anybody can make such a link, so the page
/// checks that the person has decided each request.
pub(crate) async fn page(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Query { query, .. }: Query<OutcomesQuery>,
) -> Result<Response, Problem> {
    let claims = outcome_link::parse(&query.approvals).unwrap_or_default();
    if !(1..=MAX_GROUP_LINES).contains(&claims.len()) {
        return Ok(redirect(&link("/", &user.namespace, &[])));
    }

    let mut outcomes = Vec::new();
    for (id, claim) in claims {
        outcomes.push(match claim {
            Claim::Recorded => check_recorded(&inbox, &user, id)
                .await
                .map_err(|error| after_decisions(&user, user.problem(&error)))?,
            Claim::Refused(error) => refused(&inbox, &user, id, error.as_ref()).await,
        });
    }

    let draft = recorded_text(&user, &outcomes).unwrap_or_default();
    Ok(render_outcomes(&inbox, &user, outcomes, draft, None).await)
}

async fn check_recorded(
    inbox: &Inbox,
    user: &CurrentUser,
    id: Uuid,
) -> Result<DecisionOutcome, Error> {
    let approval = read(inbox, user, id).await?;
    let own = user.caller.principal().as_str();
    // A denial also closes the other requests for its operation, which then have no verdict.
    let is_recorded =
        approval.closed_by == own || approval.verdicts.iter().any(|one| one.approver == own);
    let refusal = (!is_recorded).then(|| "You have no decision on record here.".to_owned());
    Ok(outcome(user, id, Some(approval), refusal))
}

async fn refused(
    inbox: &Inbox,
    user: &CurrentUser,
    id: Uuid,
    error: Option<&Error>,
) -> DecisionOutcome {
    let why = match error {
        Some(error) => refusal(user, error),
        None => "Your decision was not recorded. Open the request to check it.".to_owned(),
    };
    outcome(user, id, read(inbox, user, id).await.ok(), Some(why))
}

/// What the person typed, from a decision that was recorded. An address must not contain it.
fn recorded_text(user: &CurrentUser, outcomes: &[DecisionOutcome]) -> Option<Draft> {
    let recorded = outcomes.iter().filter(|outcome| outcome.refusal.is_none());
    let own = recorded
        .filter_map(|outcome| outcome.approval.as_ref())
        .flat_map(|approval| approval.verdicts.iter().rev())
        .find(|verdict| verdict.approver == user.caller.principal().as_str())?;
    Some(Draft { purpose: "reason", text: own.reason.clone() })
}

/// The response to a form of which nothing was recorded, so that only this page has its text.
/// `results` has one entry for each id.
pub(super) async fn render_refusals(
    inbox: &Inbox,
    user: &CurrentUser,
    ids: &[Uuid],
    results: &[Result<(), Error>],
    draft: Draft,
) -> Response {
    user.begin_page(inbox).await;

    let mut outcomes = Vec::new();
    for (&id, result) in ids.iter().zip(results) {
        outcomes.push(refused(inbox, user, id, result.as_ref().err()).await);
    }
    let url = outcome_link::build(&user.namespace, ids, results);
    render_outcomes(inbox, user, outcomes, draft, Some(url)).await
}

/// The page for an error that occurred after the decisions. A database failure at this point says
/// nothing about whether they were recorded.
pub(super) fn after_decisions(user: &CurrentUser, problem: Problem) -> Problem {
    if problem.status != StatusCode::SERVICE_UNAVAILABLE {
        return problem;
    }
    let layout = Box::new(user.layout("Cannot show the result", ""));
    let text = "Your decision may have been recorded. Check the request before you decide again.";
    Problem { layout, text: text.to_owned(), ..problem }
}

async fn render_outcomes(
    inbox: &Inbox,
    user: &CurrentUser,
    mut outcomes: Vec<DecisionOutcome>,
    draft: Draft,
    url: Option<String>,
) -> Response {
    outcomes.sort_by_key(|outcome| outcome.refusal.is_none());
    name_workspaces(inbox, user, &mut outcomes).await;
    tell_apart(inbox, user, &mut outcomes).await;

    let recorded = outcomes.iter().filter(|outcome| outcome.refusal.is_none()).count();
    let layout = user.layout(format!("{recorded} of {} decisions recorded", outcomes.len()), "");
    let unsent = if recorded < outcomes.len() { draft.place(&[]).1 } else { None };
    let queue = read_queue(inbox, user, &outcomes).await;
    render(StatusCode::OK, &OutcomesPage { layout, outcomes, unsent, url, queue })
}

/// Continues after the first recorded decision, so that no request between two of them is skipped.
async fn read_queue(inbox: &Inbox, user: &CurrentUser, outcomes: &[DecisionOutcome]) -> Queue {
    let decided = match outcomes.iter().find(|outcome| outcome.refusal.is_none()) {
        Some(first) => inbox.service.visible(&user.caller, &user.namespace, first.id).await.ok(),
        None => None,
    };
    inbox.queue(user, decided.as_deref().map_or(Focus::On(&[]), Focus::After)).await
}

async fn read(inbox: &Inbox, user: &CurrentUser, id: Uuid) -> Result<proto::Approval, Error> {
    let found = inbox.service.visible(&user.caller, &user.namespace, id).await?;
    let summary = as_of(user.now, convert::summary(&found, user.caller.policy()), &found);
    let message = convert::with_context(summary.clone(), &found).unwrap_or(summary);
    Ok(without_large_context(message))
}

fn outcome(
    user: &CurrentUser,
    id: Uuid,
    approval: Option<proto::Approval>,
    refusal: Option<String>,
) -> DecisionOutcome {
    let CurrentUser { namespace, now, .. } = user;
    let state = match &approval {
        Some(one) if refusal.is_none() && one.state() == ApprovalState::Pending => {
            own_approval_heading(one)
        }
        Some(one) => display::capitalised(display::state(one, *now).word),
        None => String::new(),
    };
    let link = page_of(namespace, &[id]);
    DecisionOutcome { id, link, approval, difference: None, state, refusal }
}

/// The decisions are recorded, so a failure here only leaves the names out.
async fn name_workspaces(inbox: &Inbox, user: &CurrentUser, outcomes: &mut [DecisionOutcome]) {
    let approvals = outcomes.iter().filter_map(|outcome| outcome.approval.as_ref());
    let ids: Vec<&str> = approvals.map(|approval| approval.workspace_id.as_str()).collect();
    let names = inbox.service.workspace_names(&user.caller, &user.namespace, &ids).await;
    let names = names.unwrap_or_default();

    for approval in outcomes.iter_mut().filter_map(|outcome| outcome.approval.as_mut()) {
        let workspace = &approval.workspace_id;
        let label = workspace_label(workspace, names.get(workspace), quoted);
        approval.title = title_with_label(approval, &label);
    }
}

/// Gives each outcome that shares its title the parameter that a list would show.
async fn tell_apart(inbox: &Inbox, user: &CurrentUser, outcomes: &mut [DecisionOutcome]) {
    let mut counts: HashMap<String, usize> = HashMap::new();
    for outcome in outcomes.iter() {
        *counts.entry(outcome.title()).or_default() += 1;
    }

    let mut compared = Vec::new();
    let mut bytes = 0;
    for outcome in outcomes.iter_mut().filter(|outcome| counts[&outcome.title()] > 1) {
        outcome.difference = Some(format!("id {}", display::short_id(&outcome.id.to_string())));
        if bytes < MAX_COMPARED_BYTES
            && let Some(parameters) = parameters(inbox, user, outcome).await
        {
            bytes += parameters.bytes();
            compared.push((outcome, parameters));
        }
    }

    let requests: Vec<_> = compared
        .iter()
        .filter_map(|(outcome, parameters)| Some((outcome.approval.as_ref()?, parameters)))
        .collect();
    let texts = differences(&requests, text::isolated);
    for ((outcome, _), text) in compared.into_iter().zip(texts) {
        if !text.is_empty() {
            outcome.difference = Some(text);
        }
    }
}

/// Reads the context again if it was too large to keep.
async fn parameters(
    inbox: &Inbox,
    user: &CurrentUser,
    outcome: &DecisionOutcome,
) -> Option<Summary> {
    let approval = outcome.approval.as_ref()?;
    let context: Context = match &approval.context {
        Some(context) => proto::context::context(context).ok()?,
        None => {
            let found = inbox.service.visible(&user.caller, &user.namespace, outcome.id).await;
            found.ok()?.request.operation.context.clone()
        }
    };

    let mut actions = user.caller.policy().actions().iter();
    let action = actions.find(|(name, _)| name.as_str() == approval.action);
    let rule = action.map(|(_, rule)| presentation(rule)).unwrap_or_default();
    Some(Summary::new(&context, &rule_for(approval, &rule)))
}

/// No limit counts the outcomes, and their page can read a context again.
fn without_large_context(mut approval: proto::Approval) -> proto::Approval {
    approval.context.take_if(|context| context.as_encoded().len() > MAX_KEPT_CONTEXT_BYTES);
    approval
}

/// Why a decision was not recorded, for the person who made it.
pub(super) fn refusal(user: &CurrentUser, error: &Error) -> String {
    match error {
        Error::NotPending(approval::State::Expired) => {
            "This request has expired. Your decision was not recorded.".to_owned()
        }
        Error::NotPending(approval::State::Cancelled) | Error::NotApproved(approval::State::Cancelled) => {
            "This request was cancelled. Your decision was not recorded.".to_owned()
        }
        Error::NotPending(approval::State::Revoked) => {
            "This request was revoked. Your decision was not recorded.".to_owned()
        }
        Error::NotPending(approval::State::Approved) => {
            "This request was already approved. Your decision was not recorded. To prevent the operation, revoke the approval."
                .to_owned()
        }
        Error::NotPending(approval::State::Consumed) | Error::NotApproved(approval::State::Consumed) => {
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
            "Your decision was not recorded, because it needs a sign-in from the last five minutes.".to_owned()
        }
        Error::OutcomeUnknown => {
            "The database did not confirm your decision. Check whether it was recorded."
                .to_owned()
        }
        error => format!("Your decision was not recorded: {}.", grpc_status::message(error)),
    }
}
