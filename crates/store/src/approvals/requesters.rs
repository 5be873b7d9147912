//! Lists who made requests and used budgets, without reading any context.

use std::collections::HashMap;

use approval_api::names::{Alias, Namespace, OnBehalfOf, Principal, WorkspaceId};
use approval_core::approval::{State, people::Actor, stop_match::Requester};
use jiff::Timestamp;
use uuid::Uuid;

use super::listing::{self, BudgetUses, Filter, Selection};
use crate::{Store, StoreError, client::rows::Columns};

/// For larger pages, the planner may sort all approvals of the namespace.
const PAGE_SIZE: usize = 500;

/// How many pages count as recent.
const MAX_RECENT_PAGES: usize = 20;

/// An id has the time of the server that generated it, whose clock may be ahead.
const CLOCK_SKEW_MILLISECONDS: i64 = 60_000;

const BY_ID: &str = "\
SELECT /* requesters() */ q.id, r.principal, r.alias, r.names
FROM unnest($2::uuid[]) AS q (id)
CROSS JOIN LATERAL (
    (
        SELECT a.requested_by::text AS principal, a.requester_alias::text AS alias,
            a.requester_names AS names
        FROM approval_authority.approvals AS a WHERE a.namespace = $1 AND a.id = q.id OFFSET 0
    )
    UNION ALL
    (
        SELECT u.principal::text, NULL::text, NULL
        FROM approval_authority.budget_uses AS u WHERE u.namespace = $1 AND u.id = q.id OFFSET 0
    )
    LIMIT 1
) AS r";

/// An approval or a budget use.
#[derive(Clone, Debug)]
pub struct ListedRequester {
    pub id: Uuid,
    pub workspace_id: WorkspaceId,
    /// `None` for a budget use.
    pub state: Option<State>,
    pub requester: Requester,
}

/// Reads a list in pages, newest first.
pub struct RequesterPages<'a> {
    store: &'a Store,
    namespace: &'a Namespace,
    filter: Filter,
    /// `None` after the last page.
    before: Option<Uuid>,
    pages_left: usize,
}

impl Store {
    /// All approvals that are pending, or approved and unused.
    pub fn open_requesters<'a>(
        &'a self,
        namespace: &'a Namespace,
        workspaces: Selection,
    ) -> RequesterPages<'a> {
        let filter = Filter::open_in(workspaces);
        RequesterPages {
            store: self,
            namespace,
            filter,
            before: Some(Uuid::max()),
            pages_left: usize::MAX,
        }
    }

    /// The last 10,000 approvals and budget uses up to about `until`.
    pub fn recent_requesters<'a>(
        &'a self,
        namespace: &'a Namespace,
        workspaces: Selection,
        until: Timestamp,
    ) -> RequesterPages<'a> {
        let filter = Filter { workspaces, budget_uses: BudgetUses::Included, ..Filter::default() };
        let before = Some(listing::first_id(until.as_millisecond() + CLOCK_SKEW_MILLISECONDS));
        RequesterPages { store: self, namespace, filter, before, pages_left: MAX_RECENT_PAGES }
    }
}

impl RequesterPages<'_> {
    /// `None` at the end. A page can be empty before that.
    pub async fn next_page(&mut self) -> Result<Option<Vec<ListedRequester>>, StoreError> {
        let Some(before) = self.before.filter(|_| self.pages_left > 0) else { return Ok(None) };
        let lease = self.store.reading_connection().await?;
        let (listed, rest) =
            listing::scan(&lease, self.namespace, &self.filter, before, PAGE_SIZE).await?;
        self.before = rest;
        self.pages_left -= 1;
        if listed.is_empty() {
            return Ok(Some(Vec::new()));
        }

        let ids: Vec<Uuid> = listed.iter().map(|one| one.id).collect();
        let mut actors: HashMap<Uuid, Actor> = HashMap::new();
        for row in &lease.rows(BY_ID, &[&self.namespace.as_str(), &ids]).await? {
            let columns = Columns::of(row);
            let principal = columns.parse("principal", Principal::parse)?;
            let alias = columns.parse_optional("alias", Alias::parse)?;
            let claimed_names = columns.optional_json("names")?.unwrap_or_default();
            actors.insert(columns.get("id")?, Actor { principal, alias, claimed_names });
        }

        let mut page = Vec::new();
        for one in listed {
            // Retention may have deleted it since the scan.
            let Some(actor) = actors.remove(&one.id) else { continue };
            let on_behalf_of = match one.on_behalf_of.as_str() {
                "" => None,
                name => Some(OnBehalfOf::stored(name)),
            };
            let requester = Requester { actor, on_behalf_of };
            page.push(ListedRequester {
                id: one.id,
                workspace_id: one.workspace,
                state: one.status.map(|status| status.state),
                requester,
            });
        }
        Ok(Some(page))
    }
}
