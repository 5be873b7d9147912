//! The history: who decided what, when and why.

use std::{cmp::Reverse, collections::BTreeSet, sync::Arc};

use approval_api::{
    digest::RequestHash,
    escape::quoted,
    names::{Action, OnBehalfOf},
};
use approval_core::{
    approval::{
        ApprovalView, State as ApprovalState, budget::BudgetUseEvent, people::filter::PersonFilter,
        period::Period,
    },
    error::Error,
};
use approval_display::{record::retention_warning, short_id};
use approval_policy::Policy;
use approval_service::{
    extension::Page,
    proto::{convert, links::link},
    rpc::read::ApprovalQuery,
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

use super::{
    choose_workspace,
    list_query::{InvalidFilter, ListQuery},
    result_filter::{self, ResultOption},
};
use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    form::Query,
    history_query::typed_id,
    view::{
        layout::{Layout, Problem, render},
        list::{budget_use::BudgetUseRow, row::Row},
    },
};

/// Approvals and budget uses on a page.
const PAGE_SIZE: usize = 50;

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
struct HistoryPage<'a> {
    layout: Layout,
    namespace: String,
    query: &'a ListQuery,
    /// Whether a filter other than the words is set.
    has_filters: bool,
    results: Vec<(&'static str, Vec<ResultOption>)>,
    filters: Filters,
    /// Why the filters cannot be applied.
    problem: Option<String>,
    /// The link to the same list with the pending requests, if they are left out by default.
    with_pending: Option<String>,
    /// The link to a text search, if the words were looked up as an id.
    mentions: Option<String>,
    /// The pending requests with the id that was searched for, if the filters leave them out.
    pending: Vec<Row>,
    /// The page with the active and the past stops.
    stops: String,
    /// See [`choose_workspace::similar`].
    similar_workspaces: Vec<(String, String)>,
    days: Vec<Day>,
    retention_warning: Option<String>,
    /// How far back the search got, if it stopped before the page was full.
    searched: Option<ProtoTimestamp>,
    /// The link to older approvals, if there may be more.
    older: Option<String>,
}

impl<'a> HistoryPage<'a> {
    /// The page with its form, but no rows yet.
    fn new(user: &CurrentUser, query: &'a ListQuery, listed: &[ApprovalView]) -> Self {
        Self {
            layout: user.layout("History", "/history"),
            namespace: user.namespace.to_string(),
            query,
            has_filters: query.history_fields().iter().any(|(name, _)| *name != "words"),
            results: result_filter::offered(&query.state),
            filters: Filters::new(query, user.caller.policy(), listed),
            problem: None,
            with_pending: None,
            stops: link("/stops", &user.namespace, &[]),
            similar_workspaces: Vec::new(),
            mentions: None,
            pending: Vec::new(),
            days: Vec::new(),
            retention_warning: None,
            searched: None,
            older: None,
        }
    }

    fn is_chosen(&self, option: &ResultOption) -> bool {
        option.value == self.query.state.as_str()
    }

    fn topic_label(&self) -> String {
        match RequestHash::parse(self.query.topic.as_str()) {
            Ok(_) => "Only one of the most frequent operations".to_owned(),
            Err(_) => format!("Only commands that match {}", quoted(&self.query.topic)),
        }
    }

    fn stop_label(&self) -> String {
        format!("Only what the stop {} cancelled", quoted(short_id(&self.query.stop)))
    }

    fn oldest_label(&self) -> String {
        format!("Only back to request {}", quoted(short_id(&self.query.oldest)))
    }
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
#[derive(Default)]
pub(crate) struct Filters {
    pub(crate) actions: Vec<Choice>,
    pub(crate) workspace: String,
    pub(crate) person: String,
    /// Whether `person` matches any part of a name, and so can find several people.
    pub(crate) is_person_partial: bool,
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
            is_person_partial: OnBehalfOf::parse(query.person.as_str()).is_ok_and(|text| {
                matches!(PersonFilter::new(&text, policy.people()), PersonFilter::Part(_))
            }),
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
    let history = match query.history() {
        Ok(history) => history,
        Err(invalid) => return Ok(form_with_problem(user, query, invalid)),
    };
    let has_period = history.filters.period != Period::default();

    let found = inbox.history_page(&user.caller, &user.namespace, history, PAGE_SIZE).await?;
    let rows = history_rows(inbox, user, &found).await?;

    let deleted_until = if has_period || found.rest.is_none() { found.deleted_until } else { None };
    let similar_workspaces = if rows.is_empty() {
        let fields = query.history_fields();
        choose_workspace::similar(inbox, user, "/history", &query.workspace, &fields).await
    } else {
        Vec::new()
    };

    let pending =
        if rows.is_empty() { pending_with_id(inbox, user, query).await? } else { Vec::new() };

    let page = HistoryPage {
        similar_workspaces,
        pending,
        with_pending: match query.state.as_str() {
            "" if query.stop.is_empty() => {
                Some(link_with(user, query, "state", result_filter::ALL))
            }
            _ => None,
        },
        mentions: mentions_link(user, query, &rows),
        retention_warning: deleted_until.map(convert::timestamp).map(retention_warning),
        searched: if rows.len() < PAGE_SIZE { found.rest.and_then(time_of) } else { None },
        days: by_day(rows),
        older: found.rest.map(|last| link_with(user, query, "before", &last.to_string())),
        ..HistoryPage::new(user, query, &found.approvals)
    };
    Ok(render(StatusCode::OK, &page))
}

pub(super) fn form_with_problem(
    user: &CurrentUser,
    query: &ListQuery,
    invalid: InvalidFilter,
) -> Response {
    let page = HistoryPage {
        has_filters: true,
        problem: Some(invalid.0),
        ..HistoryPage::new(user, query, &[])
    };
    render(StatusCode::BAD_REQUEST, &page)
}

async fn pending_with_id(
    inbox: &Inbox,
    user: &CurrentUser,
    query: &ListQuery,
) -> Result<Vec<Row>, Error> {
    let Some(id_suffix) = typed_id(&query.search_terms()) else { return Ok(Vec::new()) };
    let search = ApprovalQuery {
        states: vec![ApprovalState::Pending],
        id_suffix: Some(id_suffix),
        ..ApprovalQuery::default()
    };
    let found = inbox.find(user, search, None, PAGE_SIZE).await?;
    inbox.rows(user, &found.approvals).await
}

/// A search for an id finds only that row. In quotation marks, it also finds the rows that mention
/// the id.
fn mentions_link(
    user: &CurrentUser,
    query: &ListQuery,
    rows: &[(Uuid, HistoryRow)],
) -> Option<String> {
    let typed = typed_id(&query.words)?;
    if !rows.iter().any(|(id, _)| typed.matches(*id)) {
        return None;
    }

    let quoted = format!("\"{}\"", query.words.as_str());
    let mut fields = query.history_fields();
    fields.retain(|(name, _)| *name != "words");
    fields.push(("words", &quoted));
    Some(link("/history", &user.namespace, &fields))
}

/// The link to the history with the query's filters, and one more field.
fn link_with(user: &CurrentUser, query: &ListQuery, name: &str, value: &str) -> String {
    link("/history", &user.namespace, &[&query.history_fields()[..], &[(name, value)]].concat())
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
