//! The history: who decided what, when and why.

use std::{cmp::Reverse, sync::Arc};

use approval_api::names::{Action, Namespace, OnBehalfOf, WorkspaceId};
use approval_core::{
    approval::{State as ApprovalState, budget::BudgetUseEvent, period::Period},
    error::Error,
};
use approval_display::record::retention_warning;
use approval_policy::Policy;
use approval_service::{
    extension::BudgetUses,
    proto::{convert, links::link},
    rpc::read::ApprovalQuery,
};
use askama::Template;
use axum::{
    extract::State,
    http::{Method, StatusCode},
    response::Response,
};
use jiff::{Timestamp, ToSpan, civil::Date, tz::TimeZone};
use prost_types::Timestamp as ProtoTimestamp;
use uuid::Uuid;

use super::choose_workspace;
use crate::{
    Inbox,
    auth::session::CurrentUser,
    form::FormFields,
    view::{
        budget_use::BudgetUseRow,
        layout::{Layout, Problem, render},
        row::Row,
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

/// The query fields that the links to older rows and to the export keep.
const FILTER_FIELDS: [&str; 6] = ["state", "action", "workspace", "person", "since", "until"];

enum HistoryRow {
    Approval(Box<Row>),
    BudgetUse(Box<BudgetUseRow>),
}

/// The rows of one UTC day, each with the time of its request.
struct Day {
    heading: String,
    rows: Vec<(Timestamp, HistoryRow)>,
}

fn by_day(rows: Vec<(Uuid, HistoryRow)>) -> Vec<Day> {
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
    /// Whether the person can choose a namespace.
    has_namespaces: bool,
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

fn choices<'a>(
    query: &FormFields,
    field: &str,
    values: impl Iterator<Item = &'a str>,
) -> Vec<Choice> {
    let chosen = query.get(field);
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
    /// The filters that a query sets.
    pub(crate) fn new(query: &FormFields, policy: &Policy) -> Self {
        Self {
            actions: choices(query, "action", policy.actions().keys().map(Action::as_str)),
            workspace: query.get("workspace").to_owned(),
            person: query.get("person").to_owned(),
            since: query.get("since").to_owned(),
            until: query.get("until").to_owned(),
        }
    }
}

pub(crate) async fn page(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    query: FormFields,
) -> Result<Response, Problem> {
    if let Some(page) = choose_workspace::page(&inbox, &user, Method::GET, "/history", &query).await
    {
        return Ok(page);
    }

    let problem = |error| user.problem(&error);
    let (search, before) = search_by_state(&query, &STATES).map_err(problem)?;
    let words = query.get("words");
    let has_period = search.period != Period::default();
    let found = match words {
        "" => inbox.find(&user, search, before, PAGE_SIZE).await.map_err(problem)?,
        words => {
            inbox.search_history(&user, &search, before, words, PAGE_SIZE).await.map_err(problem)?
        }
    };

    let policy = user.caller.policy();
    let mut rows = Vec::new();
    let requests = inbox.rows(&user, &found.approvals).await.map_err(problem)?;
    for (approval, row) in found.approvals.iter().zip(requests) {
        rows.push((approval.id(), HistoryRow::Approval(Box::new(row))));
    }

    let operations: Vec<_> = found.uses.iter().map(BudgetUseEvent::operation).collect();
    let ids: Vec<&str> = operations.iter().map(|one| one.workspace_id.as_str()).collect();
    let names = inbox
        .service
        .workspace_names(&user.caller, &user.namespace, &ids)
        .await
        .map_err(problem)?;
    for event in &found.uses {
        let has_receipt = inbox.service.has_receipts();
        let row = BudgetUseRow::new(event, &user, &names, has_receipt);
        rows.push((event.used.id, HistoryRow::BudgetUse(Box::new(row.map_err(problem)?))));
    }
    rows.sort_by_key(|(id, _)| Reverse(*id));

    let fields = FILTER_FIELDS.map(|name| (name, query.get(name)));
    let fields: Vec<_> = fields.into_iter().filter(|(_, value)| !value.is_empty()).collect();
    let older = found.rest.map(|last| {
        let last = last.to_string();
        link(
            "/history",
            &user.namespace,
            &[&fields[..], &[("words", words), ("before", last.as_str())]].concat(),
        )
    });

    let states = STATES.iter().map(|state| state.as_str()).chain([BudgetUseEvent::TYPE_NAME]);
    let deleted_until = found.deleted_until.filter(|_| has_period || found.rest.is_none());
    let page = HistoryPage {
        layout: user.layout("History", "/history"),
        namespace: user.namespace.to_string(),
        has_namespaces: user.caller.has_role_outside(&Namespace::default_namespace()),
        words: words.to_owned(),
        has_filters: !fields.is_empty(),
        export_link: link("/history.csv", &user.namespace, &fields),
        retention_warning: deleted_until.map(convert::timestamp).map(retention_warning),
        states: choices(&query, "state", states),
        filters: Filters::new(&query, policy),
        searched: found.rest.filter(|_| rows.len() < PAGE_SIZE).and_then(time_of),
        days: by_day(rows),
        older,
    };
    Ok(render(StatusCode::OK, &page))
}

/// Like [`search`], for the state that the query names. Without one, it selects budget uses and the
/// approvals in `default_states`.
pub(super) fn search_by_state(
    query: &FormFields,
    default_states: &[ApprovalState],
) -> Result<(ApprovalQuery, Option<Uuid>), Error> {
    let (states, budget_uses) = match query.get("state") {
        "" => (default_states.to_vec(), BudgetUses::Included),
        BudgetUseEvent::TYPE_NAME => (Vec::new(), BudgetUses::Only),
        state => {
            let state = state
                .parse::<ApprovalState>()
                .map_err(|why| Error::invalid("state", why.to_string()))?;
            (vec![state], BudgetUses::Excluded)
        }
    };
    let (search, before) = search(query, states)?;
    Ok((ApprovalQuery { budget_uses, ..search }, before))
}

/// Parses a query into a filter for approvals in `states`, and the id before which the list starts.
pub(crate) fn search(
    query: &FormFields,
    states: Vec<ApprovalState>,
) -> Result<(ApprovalQuery, Option<Uuid>), Error> {
    let invalid = |field: &str, why: String| Error::invalid(field, why);
    let person = match query.get("person") {
        "" => None,
        name => Some(OnBehalfOf::parse(name).map_err(|why| invalid("person", why.to_string()))?),
    };
    let actions = match query.get("action") {
        "" => Vec::new(),
        action => vec![Action::parse(action).map_err(|why| invalid("action", why.to_string()))?],
    };
    let workspaces = match query.get("workspace") {
        "" => Vec::new(),
        id => vec![WorkspaceId::parse(id).map_err(|why| invalid("workspace", why.to_string()))?],
    };
    let before = match query.get("before") {
        "" => None,
        id => Some(Uuid::try_parse(id).map_err(|why| invalid("before", why.to_string()))?),
    };

    let time = |field: &str, days_later| match query.get(field) {
        "" => Ok(None),
        day => {
            let time = midnight(day, days_later).map(Some);
            time.ok_or_else(|| invalid(field, "is not a date".to_owned()))
        }
    };
    let period = Period::new(time("since", 0)?, time("until", 1)?);
    let period = period.map_err(|why| invalid("until", why.to_string()))?;

    let search = ApprovalQuery {
        workspaces,
        include_descendants: true,
        states,
        actions,
        person,
        on_behalf_of: None,
        period,
        budget_uses: BudgetUses::Excluded,
    };
    Ok((search, before))
}

/// The start of a day in UTC, or of a later one. `None` outside the years 1 to 9999.
fn midnight(day: &str, days_later: i8) -> Option<Timestamp> {
    let day = day.parse::<Date>().ok().filter(|day| day.year() > 0)?;
    let day = day.checked_add(days_later.days()).ok()?;
    Some(day.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp())
}

/// The timestamp in an id.
fn time_of(id: Uuid) -> Option<ProtoTimestamp> {
    let (seconds, _) = id.get_timestamp()?.to_unix();
    Some(ProtoTimestamp { seconds: seconds.cast_signed(), nanos: 0 })
}
