//! The list of pending requests. Those that the person can decide come first. It changes only when
//! the user asks, because a row that moves just before a tap could cause the wrong decision.

use std::sync::Arc;

use approval_api::names::Action;
use approval_core::{
    approval::{ApprovalView, State as ApprovalState},
    error::Error,
};
use approval_service::{proto::links::link, rpc::read::ApprovalQuery};
use askama::Template;
use axum::{
    extract::State,
    http::{Method, StatusCode},
    response::Response,
};

use super::{
    choose_workspace, group,
    history::Filters,
    list_query::{InvalidFilter, ListQuery},
};
use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    form::Query,
    lookup::MAX_OTHER_NAMESPACES,
    view::{
        layout::{Layout, Problem, redirect, render},
        list::{
            paging::Paging,
            queue::{self, ListRow},
            row::Row,
        },
    },
};

#[derive(Default, Template)]
#[template(path = "waiting.html", whitespace = "minimize")]
struct PendingListPage {
    layout: Layout,
    /// The search terms.
    words: String,
    filters: Filters,
    /// Why the filters cannot be applied.
    problem: Option<String>,
    /// Whether any search or filter is active, so the list may be incomplete.
    is_filtered: bool,
    /// Whether there are filters other than search terms.
    has_filters: bool,
    /// The URL of this page.
    current_url: String,
    mine: Vec<ListRow>,
    others: Vec<ListRow>,
    paging: Paging,
    /// Whether there is more than one request to select.
    can_select: bool,
    /// How many large requests are not listed.
    omitted: usize,
    /// See [`choose_workspace::similar`].
    similar_workspaces: Vec<(String, String)>,
    /// The link to older requests, if there are more.
    older: Option<String>,
    /// Other namespaces in which something is pending, with their lists.
    other_namespaces: Vec<(String, String)>,
    /// The URL of the stream of changes since this list was read.
    changes: String,
}

impl PendingListPage {
    fn other_namespaces_heading(&self) -> String {
        match self.other_namespaces.len() {
            1 => "1 other namespace has pending requests".to_owned(),
            count @ ..=MAX_OTHER_NAMESPACES => {
                format!("{count} other namespaces have pending requests")
            }
            _ => format!("More than {MAX_OTHER_NAMESPACES} other namespaces have pending requests"),
        }
    }
}

pub(crate) async fn page(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    Query { query, raw }: Query<ListQuery>,
) -> Result<Response, Problem> {
    if let Some(page) =
        choose_workspace::page(&inbox, &user, Method::GET, "/", &query.workspace, &raw).await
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
    let namespace = &user.namespace;
    let policy = user.caller.policy();
    let (filter, before) = match query.search(vec![ApprovalState::Pending]) {
        Ok(search) => search,
        Err(invalid) => return Ok(form_with_problem(user, query, invalid)),
    };
    let actions = filter.actions.clone();
    let other_namespaces = inbox.other_namespaces(user).await?;

    let found = inbox
        .find_pending(user, filter, before, &query.search_terms(), |one| {
            query.matches_requester(one)
        })
        .await;
    let found = match found {
        Ok(found) => found,
        Err(Error::RoleMissing) if !other_namespaces.is_empty() => {
            return Ok(redirect(&other_namespaces[0].1));
        }
        Err(Error::RoleMissing) => {
            let home = user.home_namespace().filter(|home| home != namespace);
            return Ok(redirect(&link("/", &home.ok_or(Error::RoleMissing)?, &[])));
        }
        Err(error) => return Err(error),
    };
    let changes = link("/changes", namespace, &[("after", &found.cursor)]);
    let filters = Filters::new(query, policy, &found.approvals);
    let unfiltered = read_unfiltered(inbox, user, query, actions).await?;
    let mut rows = inbox.pending_rows(user, found.approvals, unfiltered).await?;
    keep_search(&mut rows, query);
    let (mine, others): (Vec<_>, Vec<_>) =
        rows.into_iter().partition(|row| row.card.buttons.is_mine());

    let fields = query.pending_fields();
    let is_filtered = !fields.is_empty();
    let title = match (mine.len(), found.rest.is_some() || found.omitted > 0) {
        (0, false) if is_filtered && others.is_empty() => "No matching requests".to_owned(),
        (0, false) if !other_namespaces.is_empty() => {
            format!("No requests to review in {namespace}")
        }
        (0, false) => "No requests to review".to_owned(),
        (1, false) => "1 request to review".to_owned(),
        (count, false) => format!("{count} requests to review"),
        (count, true) => format!("{count}+ requests to review"),
    };

    let current_url = link("/", namespace, &fields);
    let older = found.rest.map(|last| {
        let last = last.to_string();
        link("/", namespace, &[&fields[..], &[("before", &last)]].concat())
    });

    let can_select = mine.len() > 1;
    if query.is_group() && mine.len() + others.len() > 0 {
        let links = group::Links { current_url, older, changes };
        return group::render_page(inbox, user, query, mine, others, found.omitted, links).await;
    }

    let mut mine = queue::rows(mine);
    let mut others = queue::rows(others);
    let link_to = |cursor| query.page_link(namespace, cursor);
    let paging = Paging::cut(&mut mine, &mut others, &query.page_start(), link_to);

    let similar_workspaces = if mine.is_empty() && others.is_empty() {
        choose_workspace::similar(inbox, user, "/", &query.workspace, &fields).await
    } else {
        Vec::new()
    };

    let page = PendingListPage {
        similar_workspaces,
        layout: user.layout(title, "/"),
        words: query.words.to_string(),
        filters,
        problem: None,
        is_filtered,
        has_filters: fields.iter().any(|(name, _)| *name != "words"),
        current_url,
        mine,
        others,
        paging,
        can_select,
        omitted: found.omitted,
        older,
        other_namespaces,
        changes,
    };
    Ok(render(StatusCode::OK, &page))
}

/// The pending requests without the search and the filters that can hide a part of a group. Empty
/// if the query has none.
async fn read_unfiltered(
    inbox: &Inbox,
    user: &CurrentUser,
    query: &ListQuery,
    actions: Vec<Action>,
) -> Result<Vec<ApprovalView>, Error> {
    if query.narrowing_fields().is_empty() {
        return Ok(Vec::new());
    }
    let states = vec![ApprovalState::Pending];
    let filter = ApprovalQuery { states, actions, ..ApprovalQuery::default() };
    let found = inbox.find_pending(user, filter, None, "", |one| query.matches_requester(one));
    Ok(found.await?.approvals)
}

fn form_with_problem(user: &CurrentUser, query: &ListQuery, invalid: InvalidFilter) -> Response {
    let page = PendingListPage {
        layout: user.layout("Inbox", "/"),
        words: query.words.to_string(),
        filters: Filters::new(query, user.caller.policy(), &[]),
        problem: Some(invalid.0),
        is_filtered: true,
        has_filters: true,
        current_url: link("/", &user.namespace, &query.pending_fields()),
        ..PendingListPage::default()
    };
    render(StatusCode::BAD_REQUEST, &page)
}

/// Makes a group's link open only the requests that its row has counted.
fn keep_search(rows: &mut [Row], query: &ListQuery) {
    for row in rows {
        row.group_link = form_urlencoded::Serializer::for_suffix(row.group_link.clone(), 0)
            .extend_pairs(query.narrowing_fields())
            .finish();
    }
}
