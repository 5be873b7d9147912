//! The impact of a stop. A name with a typo matches nobody, so the response warns about it.

use std::{collections::BTreeSet, time::Duration};

use approval_api::names::{Namespace, OnBehalfOf};
use approval_core::approval::{
    ApprovalView,
    people::{Actor, People, target::Target},
    stop::Stop,
};
use approval_display::{MAX_COUNTED_APPROVALS, workspace_names::suggest_ids};
use approval_engine::{auth::Caller, background::stops::open_approvals};
use approval_store::{
    Store, StoreError,
    approvals::listing::{Filter, Selection},
};
use tokio::time::timeout;

use crate::rpc::ApprovalService;

const PAGE_SIZE: usize = 1_000;

/// Once the listed approvals have this size, the others are only counted.
const MAX_LISTED_BYTES: usize = 2 * 1024 * 1024;

/// The time limit for counting. The stop is already active.
pub(super) const COUNT_TIMEOUT: Duration = Duration::from_secs(1);

const UNUSED_NAMESPACE_WARNING: &str =
    "this namespace has no workspaces, requests or budget uses; check that you meant it";
const UNKNOWN_WORKSPACE_WARNING: &str = "no such workspace is known; check its spelling and case";
const UNKNOWN_NAME_WARNING: &str = "nobody with this name has requested an approval";

#[derive(Debug, Default)]
pub struct Impact {
    /// How many requests and unused approvals it closes, [`MAX_COUNTED_APPROVALS`] at most. `None`
    /// if they could not be counted in time.
    pub cancelled: Option<u32>,
    /// Why the stop may not be what the approver meant. Empty if nothing seems wrong.
    pub warning: &'static str,
    /// The affected approvals that are still open, or the newest of them if they are large.
    pub open: Vec<ApprovalView>,
    /// Whether `open` omits approvals because of their size.
    pub has_unlisted: bool,
}

impl ApprovalService {
    /// Counts the approvals that a stop closes, or would close.
    pub(super) async fn impact(&self, caller: &Caller, stop: Stop) -> Impact {
        let store = self.store.of(caller);
        let impact = timeout(COUNT_TIMEOUT, count(&store, stop, caller.policy().people())).await;
        match impact.unwrap_or_else(|_| Err(StoreError::Busy("counting timed out".to_owned()))) {
            Ok(impact) => impact,
            Err(failure) => {
                tracing::info!(%failure, "cannot count the approvals that a stop affects");
                Impact::default()
            }
        }
    }

    /// The warning for a stop whose workspace is a display name.
    pub(super) async fn suggest_workspace_ids(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        workspace: &str,
    ) -> Option<String> {
        let matches = timeout(COUNT_TIMEOUT, self.workspaces_named(caller, namespace, workspace));
        suggest_ids(workspace, &matches.await.ok()?.ok()?)
    }

    /// `None` if the tree cannot be read in time.
    pub(super) async fn is_workspace_unregistered(
        &self,
        caller: &Caller,
        stop: &Stop,
    ) -> Option<bool> {
        let store = self.store.of(caller);
        let ids = std::slice::from_ref(&stop.workspace_id);
        let found = timeout(COUNT_TIMEOUT, store.unregistered_ids(&stop.namespace, ids)).await;
        let unregistered = found.ok()?.ok()?;
        Some(!unregistered.is_empty())
    }
}

async fn count(store: &Store, mut stop: Stop, people: &People) -> Result<Impact, StoreError> {
    if let Some(name) = &stop.requester {
        stop.users = store.users_of_aliases(&Target::new(name, people).keys()).await?;
    }
    let mut cancelled = BTreeSet::new();
    let mut listed: Vec<ApprovalView> = Vec::new();
    let mut has_unlisted = false;
    let mut before = None;
    loop {
        let (open, rest) = open_approvals(store, &stop, people, before, PAGE_SIZE).await?;
        cancelled.extend(open.iter().map(|approval| approval.id()));
        if listed.iter().map(|one| one.text_bytes()).sum::<usize>() < MAX_LISTED_BYTES {
            listed.extend(open);
        } else {
            has_unlisted |= !open.is_empty();
        }
        if rest.is_none() || cancelled.len() >= MAX_COUNTED_APPROVALS as usize {
            break;
        }
        before = rest;
    }
    // Read the closed approvals last, because servers keep closing them while we count.
    cancelled.extend(store.ended_since(&stop).await?);
    let warning = if cancelled.is_empty() { typo_warning(store, &stop, people).await? } else { "" };
    let cancelled = u32::try_from(cancelled.len())
        .map_or(MAX_COUNTED_APPROVALS, |cancelled| cancelled.min(MAX_COUNTED_APPROVALS));
    Ok(Impact { cancelled: Some(cancelled), warning, open: listed, has_unlisted })
}

/// Says which of a stop's namespace, workspace and requester is unknown. Empty if none is.
async fn typo_warning(
    store: &Store,
    stop: &Stop,
    people: &People,
) -> Result<&'static str, StoreError> {
    if !is_namespace_used(store, stop).await? {
        return Ok(UNUSED_NAMESPACE_WARNING);
    }
    if !is_workspace_known(store, stop).await? {
        return Ok(UNKNOWN_WORKSPACE_WARNING);
    }

    let namespace = &stop.namespace;
    if let Some(name) = &stop.requester {
        let named = Target::new(name, people);
        // `users` come from all namespaces, so a user counts only after a request in this one.
        let is_target = |who: &Actor, name: Option<&OnBehalfOf>| {
            stop.users.contains(&who.principal) || named.reaches(who, name)
        };
        if !store.has_budget_use(namespace, |who, name, _| is_target(who, name)).await?
            && !store.has_asked(namespace, is_target).await?
        {
            return Ok(UNKNOWN_NAME_WARNING);
        }
    }
    Ok("")
}

/// The namespace's log proves nothing, because the stop itself creates it.
async fn is_namespace_used(store: &Store, stop: &Stop) -> Result<bool, StoreError> {
    let namespace = &stop.namespace;
    Ok(!store.workspaces(namespace, "", None, 1).await?.is_empty()
        || !store.approvals(namespace, &Filter::default(), None, 1).await?.approvals.is_empty()
        || store.has_budget_use(namespace, |_, _, _| true).await?)
}

/// Whether a stop's workspace occurs in the tree, in approvals or in budget uses.
async fn is_workspace_known(store: &Store, stop: &Stop) -> Result<bool, StoreError> {
    let namespace = &stop.namespace;
    let workspace = &stop.workspace_id;
    if stop.is_everywhere() || !store.placement(namespace, workspace).await?.path.is_empty() {
        return Ok(true);
    }
    let workspaces = Selection::These(vec![workspace.clone()]);
    let filter = Filter { workspaces, ..Filter::default() };
    Ok(!store.approvals(namespace, &filter, None, 1).await?.approvals.is_empty()
        || store.has_budget_use(namespace, |_, _, id| id == Some(workspace.as_str())).await?)
}
