//! The history: who decided what, when and why.

use std::{cmp::Reverse, collections::BTreeSet, sync::Arc};

use approval_api::names::Action;
use approval_core::{
    approval::{ApprovalView, State as ApprovalState, budget::BudgetUseEvent, period::Period},
    error::Error,
};
use approval_display::record::retention_warning;
use approval_policy::Policy;
use approval_service::{
    extension::Page,
    proto::{convert, links::link},
};
use askama::Template;
use axum::{
    extract::State,
    http::{Method, StatusCode},
    response::Response,
};
use jiff::Timestamp;
use prost_types::Timestamp as ProtoTimestamp;
use uuid::Uuid;

use super::{choose_workspace, list_query::ListQuery};
use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    form::Query,
    view::{
        layout::{Layout, Problem, render},
        list::{budget_use::BudgetUseRow, row::Row},
    },
};

/// Approvals and budget uses on a page.
const PAGE_SIZE: usize = 50;

/// The states to choose from. Pending requests are on the list.
const STATES: [ApprovalState; 7] = [
    ApprovalState::Approved,
    ApprovalState::Consumed,
    ApprovalState::Denied,
    ApprovalState::Expired,
    ApprovalState::Withdrawn,
    ApprovalState::Revoked,
    ApprovalState::Cancelled,
];

pub(super) enum HistoryRow {
    Approval(Box<Row>),
    BudgetUse(Box<BudgetUseRow>),
}

/// The rows of one UTC day, each with the time of its request.
pub(super) struct Day {
    pub(super) heading: String,
    pub(super) rows: Vec<(Timestamp, HistoryRow)>,
}

pub(super) fn by_day(rows: Vec<(Uuid, HistoryRow)>) -> Vec<Day> {
    let mut days: Vec<Day> = Vec::new();
    for (_, row) in rows {
        let time = match &row {
            HistoryRow::Approval(row) => row.card.request_time(),
            HistoryRow::BudgetUse(used) => used.line.time.unwrap_or_default(),
        };
        let time = Timestamp::from_second(time.seconds).unwrap_or_default();
        let heading = time.strftime("%-d %b %Y, UTC").to_string();
        match days.last_mut() {
            Some(day) if day.heading == heading => day.rows.push((time, row)),
            _ => days.push(Day { heading, rows: vec![(time, row)] }),
        }
    }
    days
}

#[derive(Template)]
#[template(path = "history.html", whitespace = "minimize")]
struct HistoryPage {
    layout: Layout,
    namespace: String,
    words: String,
    /// Whether a filter other than the words is set.
    has_filters: bool,
    days: Vec<Day>,
    export_link: String,
    retention_warning: Option<String>,
    states: Vec<Choice>,
    filters: Filters,
    /// How far back the search got, if it stopped before the page was full.
    searched: Option<ProtoTimestamp>,
    /// The link to older approvals, if there may be more.
    older: Option<String>,
}

/// An option of a filter.
pub(crate) struct Choice {
    pub(crate) value: String,
    pub(crate) is_chosen: bool,
}

fn choices<'a>(chosen: &str, values: impl Iterator<Item = &'a str>) -> Vec<Choice> {
    values.map(|value| Choice { is_chosen: value == chosen, value: value.to_owned() }).collect()
}

/// The filters of the history and of the list.
pub(crate) struct Filters {
    pub(crate) actions: Vec<Choice>,
    pub(crate) workspace: String,
    pub(crate) person: String,
    /// The first and the last day, both included.
    pub(crate) since: String,
    pub(crate) until: String,
}

impl Filters {
    /// The filters that a query sets. The `listed` approvals can have actions that the policy does
    /// not name.
    pub(crate) fn new(query: &ListQuery, policy: &Policy, listed: &[ApprovalView]) -> Self {
        let mut actions: BTreeSet<&str> = policy.actions().keys().map(Action::as_str).collect();
        actions.extend(listed.iter().map(|one| one.request.operation.action.as_str()));
        if !query.action.is_empty() {
            actions.insert(query.action.as_str());
        }

        Self {
            actions: choices(&query.action, actions.into_iter()),
            workspace: query.workspace.as_str().to_owned(),
            person: query.person.to_string(),
            since: query.since.to_string(),
            until: query.until.to_string(),
        }
    }
}

pub(crate) async fn page(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Query { query, raw }: Query<ListQuery>,
) -> Result<Response, Problem> {
    if let Some(page) =
        choose_workspace::page(&inbox, &user, Method::GET, "/history", &query.workspace, &raw).await
    {
        return Ok(page);
    }

    render_page(&inbox, &user, &query).await.map_err(|error| user.problem(&error))
}

async fn render_page(
    inbox: &Inbox,
    user: &CurrentUser,
    query: &ListQuery,
) -> Result<Response, Error> {
    let (search, before) = query.search_by_state(&STATES)?;
    let words = query.words.as_str();
    let has_period = search.period != Period::default();
    let found = match words {
        "" => inbox.find(user, search, before, PAGE_SIZE).await?,
        words => inbox.search_history(user, &search, before, words, PAGE_SIZE).await?,
    };
    let rows = history_rows(inbox, user, &found).await?;

    let fields = query.history_fields();
    let older = found.rest.map(|last| {
        let last = last.to_string();
        link(
            "/history",
            &user.namespace,
            &[&fields[..], &[("words", words), ("before", last.as_str())]].concat(),
        )
    });

    let states = STATES.iter().map(|state| state.as_str()).chain([BudgetUseEvent::TYPE_NAME]);
    let deleted_until = if has_period || found.rest.is_none() { found.deleted_until } else { None };
    let page = HistoryPage {
        layout: user.layout("History", "/history"),
        namespace: user.namespace.to_string(),
        words: words.to_owned(),
        has_filters: !fields.is_empty(),
        export_link: link("/history.csv", &user.namespace, &fields),
        retention_warning: deleted_until.map(convert::timestamp).map(retention_warning),
        states: choices(&query.state, states),
        filters: Filters::new(query, user.caller.policy(), &found.approvals),
        searched: if rows.len() < PAGE_SIZE { found.rest.and_then(time_of) } else { None },
        days: by_day(rows),
        older,
    };
    Ok(render(StatusCode::OK, &page))
}

/// The approvals and the budget uses with their ids, newest first.
pub(super) async fn history_rows(
    inbox: &Inbox,
    user: &CurrentUser,
    found: &Page,
) -> Result<Vec<(Uuid, HistoryRow)>, Error> {
    let operations: Vec<_> = found.uses.iter().map(BudgetUseEvent::operation).collect();
    let ids: Vec<&str> = operations.iter().map(|one| one.workspace_id.as_str()).collect();
    // Not `try_join!`, which would abandon a statement on its connection.
    let (requests, names) = tokio::join!(
        inbox.rows(user, &found.approvals),
        inbox.service.workspace_names(&user.caller, &user.namespace, &ids),
    );
    let names = names?;

    let mut rows = Vec::new();
    for (approval, row) in found.approvals.iter().zip(requests?) {
        rows.push((approval.id(), HistoryRow::Approval(Box::new(row))));
    }
    for event in &found.uses {
        let has_receipt = inbox.service.has_receipts();
        let row = BudgetUseRow::new(event, user, &names, has_receipt);
        rows.push((event.used.id, HistoryRow::BudgetUse(Box::new(row?))));
    }

    rows.sort_by_key(|(id, _)| Reverse(*id));
    Ok(rows)
}

/// The timestamp in an id.
fn time_of(id: Uuid) -> Option<ProtoTimestamp> {
    let (seconds, _) = id.get_timestamp()?.to_unix();
    Some(ProtoTimestamp { seconds: seconds.cast_signed(), nanos: 0 })
}
