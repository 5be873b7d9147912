//! The history: who decided what, when and why.

use std::sync::Arc;

use approval_api::names::{Action, OnBehalfOf, WorkspaceId};
use approval_core::{approval::State as ApprovalState, error::Error, policy::Policy};
use askama::Template;
use axum::{extract::State, http::StatusCode, response::Response};
use jiff::{civil::Date, tz::TimeZone};
use prost_types::Timestamp as ProtoTimestamp;
use uuid::Uuid;

use crate::{
    inbox::{
        Inbox,
        auth::session::CurrentUser,
        form::FormFields,
        view::{
            buttons::Buttons,
            card::Card,
            layout::{Layout, Problem, render},
        },
    },
    proto::links::link,
    rpc::read::ApprovalQuery,
};

/// Approvals on a page.
const PAGE_SIZE: usize = 50;

/// The states to choose from. Pending requests are on the list.
const STATES: [ApprovalState; 6] = [
    ApprovalState::Approved,
    ApprovalState::Consumed,
    ApprovalState::Denied,
    ApprovalState::Expired,
    ApprovalState::Withdrawn,
    ApprovalState::Revoked,
];

#[derive(Template)]
#[template(path = "history.html")]
struct HistoryPage {
    layout: Layout,
    namespace: String,
    /// Whether the person can choose an organisation.
    has_namespaces: bool,
    cards: Vec<Card>,
    states: Vec<Choice>,
    filters: Filters,
    /// How far back this page was searched, if that took too long to fill it.
    searched: Option<ProtoTimestamp>,
    /// The link to older approvals, if there may be more.
    older: Option<String>,
}

/// An option of a filter.
pub(in crate::inbox) struct Choice {
    pub(in crate::inbox) value: String,
    pub(in crate::inbox) is_chosen: bool,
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
pub(in crate::inbox) struct Filters {
    pub(in crate::inbox) actions: Vec<Choice>,
    pub(in crate::inbox) workspace: String,
    pub(in crate::inbox) person: String,
    pub(in crate::inbox) until: String,
}

impl Filters {
    /// As a query has set them.
    pub(in crate::inbox) fn new(query: &FormFields, policy: &Policy) -> Self {
        Self {
            actions: choices(query, "action", policy.actions().keys().map(Action::as_str)),
            workspace: query.get("workspace").to_owned(),
            person: query.get("person").to_owned(),
            until: query.get("until").to_owned(),
        }
    }
}

pub(in crate::inbox) async fn page(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    query: FormFields,
) -> Result<Response, Problem> {
    let problem = |error| user.problem(&error);
    let states = match query.get("state") {
        "" => Ok(STATES.to_vec()),
        state => ApprovalState::parse(state).map(|state| vec![state]),
    };
    let states = states.map_err(|why| problem(Error::invalid("state", why)))?;
    let (search, before) = search(&query, states).map_err(problem)?;
    let found = inbox.find(&user, search, before, PAGE_SIZE).await.map_err(problem)?;
    let (policy, now) = (&user.caller.policy, user.now);
    let card = |approval| Card::new(approval, Buttons::Nothing(""), policy, now);
    let older = found.rest.map(|last| {
        let last = last.to_string();
        let fields = ["state", "action", "workspace", "person"].map(|name| (name, query.get(name)));
        let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
        let fields: Vec<(&str, &str)> = fields.chain([("before", last.as_str())]).collect();
        link("/history", &user.namespace, &fields)
    });
    let page = HistoryPage {
        layout: user.layout("History", "/history"),
        namespace: user.namespace.to_string(),
        has_namespaces: user.caller.is_in_many_namespaces(),
        cards: found.approvals.iter().map(card).collect(),
        states: choices(&query, "state", STATES.iter().map(|state| state.as_str())),
        filters: Filters::new(&query, policy),
        searched: found.rest.filter(|_| found.approvals.len() < PAGE_SIZE).and_then(time_of),
        older,
    };
    Ok(render(StatusCode::OK, &page))
}

/// The filter of a query for approvals in some states, and the id before which the list begins.
pub(in crate::inbox) fn search(
    query: &FormFields,
    states: Vec<ApprovalState>,
) -> Result<(ApprovalQuery, Option<Uuid>), Error> {
    let invalid = |field: &str, why: String| Error::invalid(field, why);
    let person = match query.get("person") {
        "" => None,
        name => Some(OnBehalfOf::parse(name).map_err(|why| invalid("person", why))?),
    };
    let actions = match query.get("action") {
        "" => Vec::new(),
        action => vec![Action::parse(action).map_err(|why| invalid("action", why))?],
    };
    let workspaces = match query.get("workspace") {
        "" => Vec::new(),
        id => vec![WorkspaceId::parse(id).map_err(|why| invalid("workspace", why))?],
    };
    let before = match (query.get("before"), query.get("until")) {
        ("", "") => None,
        ("", until) => {
            Some(first_id_after(until).ok_or_else(|| invalid("until", "is no date".to_owned()))?)
        }
        (id, _) => Some(Uuid::try_parse(id).map_err(|why| invalid("before", why.to_string()))?),
    };
    Ok((ApprovalQuery { workspaces, include_descendants: true, states, actions, person }, before))
}

/// The smallest id of an approval that was requested after a day: ids begin with the time in
/// milliseconds (RFC 9562, section 5.7).
fn first_id_after(day: &str) -> Option<Uuid> {
    let next = day.parse::<Date>().ok()?.tomorrow().ok()?;
    let time = next.to_zoned(TimeZone::UTC).ok()?.timestamp().as_millisecond();
    Some(Uuid::from_u128(u128::try_from(time).ok()? << 80))
}

/// The time in an id.
fn time_of(id: Uuid) -> Option<ProtoTimestamp> {
    let (seconds, _) = id.get_timestamp()?.to_unix();
    Some(ProtoTimestamp { seconds: seconds.cast_signed(), nanos: 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_id_after_a_date_is_at_the_next_midnight() {
        let id = first_id_after("2026-12-17").expect("a day");
        assert_eq!(id.to_string(), "01a28672-cc00-0000-0000-000000000000");
        assert_eq!(first_id_after("yesterday"), None);
    }
}
