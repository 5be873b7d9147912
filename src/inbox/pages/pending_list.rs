//! The list of pending requests. Those that the person can decide come first. It changes only when
//! the reader says so: a row that moved under a finger would be another decision.

use std::sync::Arc;

use approval_api::digest::Context;
use approval_core::{
    approval::{Approval, State as ApprovalState},
    error::Error,
};
use askama::Template;
use axum::{extract::State, http::StatusCode, response::Response};

use super::history::{self, Filters};
use crate::{
    feed::cursor::Cursor,
    inbox::{
        Inbox,
        auth::session::CurrentUser,
        form::FormFields,
        view::{
            buttons::Buttons,
            card::Card,
            group::{self, ListRow, ON_BEHALF_OF, REQUESTER},
            layout::{Layout, Problem, redirect, render},
        },
    },
    proto::links::link,
};

/// Most requests on a page. The oldest ones expire first, so the page should list all requests.
const PAGE_SIZE: usize = 1_000;

/// The fields of a query that the links of this page keep.
const FILTER_FIELDS: [&str; 8] =
    ["words", "action", "workspace", "person", "since", "until", REQUESTER, ON_BEHALF_OF];

#[derive(Template)]
#[template(path = "waiting.html")]
struct PendingListPage {
    layout: Layout,
    /// What the reader searches for.
    words: String,
    filters: Filters,
    /// Whether there is a search, so that the list may lack something.
    is_filtered: bool,
    /// This page.
    current_url: String,
    mine: Vec<ListRow>,
    others: Vec<ListRow>,
    /// Whether there is more than one request to select.
    can_select: bool,
    /// The link to older requests, if there are more.
    older: Option<String>,
    /// Other organisations in which something is pending, with their lists.
    other_namespaces: Vec<(String, String)>,
    /// What open pages listen to, from the time of this list on.
    changes: String,
}

pub(in crate::inbox) async fn page(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    query: FormFields,
) -> Result<Response, Problem> {
    let problem = |error| user.problem(&error);
    let (namespace, policy) = (&user.namespace, &user.caller.policy);
    let (search, before) =
        history::search(&query, vec![ApprovalState::Pending]).map_err(problem)?;
    let other_namespaces = inbox.other_namespaces(&user).await.map_err(problem)?;
    let found = match inbox.find(&user, search, before, PAGE_SIZE).await {
        Ok(found) => found,
        Err(Error::RoleMissing) if !other_namespaces.is_empty() => {
            return Ok(redirect(&other_namespaces[0].1));
        }
        Err(error) => return Err(problem(error)),
    };
    let cursor = Cursor::at_end(namespace, &found.log).encode();
    let mut approvals: Vec<&Approval> = found.approvals.iter().collect();
    approvals.retain(|one| !one.has_expired(user.now) && is_of_requester(one, &query));
    let workspaces = approvals.iter().map(|one| one.request.operation.workspace_id.clone());
    let workspaces: Vec<_> = workspaces.collect();
    let paths = inbox.service.store.paths(namespace, &workspaces).await;
    let paths = paths.map_err(|failure| problem(failure.into()))?;
    approvals.sort_by_cached_key(|one| group::order(policy.severity(&one.request), one));
    let cards = approvals.iter().map(|approval| {
        let path = paths.get(&approval.request.operation.workspace_id);
        let path = path.map_or(&[][..], |path| &path[..]);
        let buttons = Buttons::of(&user.caller, approval, path, user.now);
        (*approval, Card::new(approval, buttons, policy, user.now))
    });
    let words = query.get("words").to_lowercase();
    let cards = cards.filter(|(_, card)| words.split_whitespace().all(|word| card.matches(word)));
    let (mut mine, others): (Vec<_>, Vec<_>) = cards.partition(|(_, card)| card.buttons.is_mine());
    let is_filtered = FILTER_FIELDS.iter().any(|field| !query.get(field).is_empty());
    let title = match (mine.len(), found.rest) {
        (0, None) if is_filtered => "No request that waits for you fits".to_owned(),
        (0, None) => "Nothing waits for you".to_owned(),
        (1, None) => "1 request waits for you".to_owned(),
        (count, None) => format!("{count} requests wait for you"),
        (count, Some(_)) => format!("{count} or more requests wait for you"),
    };
    let fields = FILTER_FIELDS.map(|field| (field, query.get(field)));
    let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
    let fields: Vec<(&str, &str)> = fields.collect();
    let current_url = link("/", namespace, &fields);
    let older = found.rest.map(|last| {
        let last = last.to_string();
        link("/", namespace, &[&fields[..], &[("before", &last)]].concat())
    });
    let can_select = mine.len() > 1;
    // The requests of one requester have a row each.
    let is_group = !query.get(REQUESTER).is_empty();
    if is_group {
        mark_unusual(&mut mine);
    }
    let rows = |cards: Vec<(&Approval, Card)>| match is_group {
        true => cards.into_iter().map(|(_, card)| ListRow::One(Box::new(card))).collect(),
        false => group::rows(cards),
    };
    let page = PendingListPage {
        layout: user.layout(title, "/"),
        words: query.get("words").to_owned(),
        filters: Filters::new(&query, policy),
        is_filtered,
        current_url,
        mine: rows(mine),
        others: rows(others),
        can_select,
        older,
        other_namespaces,
        changes: link("/changes", namespace, &[("after", &cursor)]),
    };
    Ok(render(StatusCode::OK, &page))
}

/// Whether a request is of the requester that a query names, if it names one.
fn is_of_requester(approval: &Approval, query: &FormFields) -> bool {
    let operation = &approval.request.operation;
    let on_behalf_of = operation.on_behalf_of.as_ref().map_or("", |name| name.as_str());
    match query.get(REQUESTER) {
        "" => true,
        requester => {
            operation.requested_by.as_str() == requester
                && on_behalf_of.trim() == query.get(ON_BEHALF_OF)
        }
    }
}

/// Marks the requests with other values than the rest, and puts them first.
fn mark_unusual(cards: &mut [(&Approval, Card)]) {
    let contexts = cards.iter().map(|(approval, _)| &approval.request.operation.context);
    let contexts: Vec<&Context> = contexts.collect();
    for ((_, card), is_unusual) in cards.iter_mut().zip(group::unusual(&contexts)) {
        card.is_unusual = is_unusual;
    }
    cards.sort_by_key(|(_, card)| !card.is_unusual);
}
