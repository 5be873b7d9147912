//! The names that somebody may have meant. They come only from the workspaces that the caller's
//! role covers, and are empty if they cannot be read in time.

use std::collections::{BTreeSet, HashSet};

use approval_api::{
    names::{Namespace, WorkspaceId},
    proto::StopSuggestions,
};
use approval_core::approval::{
    stop::is_everywhere,
    stop_match::{Requester, UnknownPart},
};
use approval_display::{
    stop_input::{
        StopInput, correct_requester, correct_workspace, similar_names, similar_requesters,
    },
    workspace_names::MAX_SEARCHED_WORKSPACES,
};
use approval_engine::auth::{Caller, Scope, permissions::Rpc};
use approval_store::{Store, StoreError, approvals::listing::Selection};
use jiff::Timestamp;
use tokio::time::timeout;

use super::impact::{COUNT_TIMEOUT, SEARCH_TIMEOUT, log_failure};
use crate::rpc::{
    ApprovalService,
    scope::{is_in_scope, selection},
};

impl ApprovalService {
    /// The workspace and the requester of the last few hundred requests and budget uses, newest
    /// first.
    pub async fn recent_callers(
        &self,
        caller: &Caller,
        namespace: &Namespace,
    ) -> Vec<(WorkspaceId, Requester)> {
        let Some(scope) = caller.scope_for(Rpc::Stop, namespace) else { return Vec::new() };
        let store = self.store.of(caller);
        let mut pages = store.recent_requesters(namespace, selection(&scope), Timestamp::now());
        let page = log_failure(timeout(COUNT_TIMEOUT, pages.next_page()).await).flatten();
        page.into_iter().flatten().map(|one| (one.workspace_id, one.requester)).collect()
    }

    /// The ids of the workspaces that are registered, recently used, or named by the caller's role.
    pub async fn stoppable_workspace_ids(
        &self,
        caller: &Caller,
        namespace: &Namespace,
    ) -> BTreeSet<String> {
        let Some(scope) = caller.scope_for(Rpc::Stop, namespace) else { return BTreeSet::new() };
        let store = self.store.of(caller);
        log_failure(timeout(SEARCH_TIMEOUT, workspace_ids(&store, namespace, &scope)).await)
            .unwrap_or_default()
    }

    /// What the caller may have meant by a workspace in a filter, among those that they may list.
    /// Empty if that id is known.
    pub async fn similar_workspace_ids(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        typed: &str,
    ) -> Vec<String> {
        let Some(scope) = caller.scope_for(Rpc::ListWorkspaces, namespace) else {
            return Vec::new();
        };
        let store = self.store.of(caller);
        let ids = timeout(SEARCH_TIMEOUT, workspace_ids(&store, namespace, &scope)).await;
        let ids = log_failure(ids).unwrap_or_default();
        if ids.contains(typed) || caller.check_again().is_err() {
            return Vec::new();
        }

        match correct_workspace(typed, &ids) {
            Some(id) => vec![id.to_owned()],
            None => similar_names(typed, ids.iter().map(String::as_str)),
        }
    }

    /// What the caller may have meant by a stop that matches nobody.
    pub async fn stop_suggestions(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        typed: &StopInput,
        unknown: UnknownPart,
    ) -> StopSuggestions {
        let mut suggestions = StopSuggestions::default();
        let mut workspace = typed.workspace.clone();
        // A role can name a workspace in a namespace that is not used yet.
        if unknown != UnknownPart::Requester && !workspace.is_empty() {
            let ids = self.stoppable_workspace_ids(caller, namespace).await;
            let Some(id) = correct_workspace(&workspace, &ids) else {
                let others = ids.iter().map(String::as_str).filter(|id| *id != workspace);
                suggestions.similar_workspace_ids = similar_names(&workspace, others);
                return suggestions;
            };
            suggestions.corrected_workspace_id = id.to_owned();
            workspace = id.to_owned();
        }
        if typed.requester.is_empty() {
            return suggestions;
        }

        let known = timeout(SEARCH_TIMEOUT, self.requesters_in(caller, namespace, &workspace));
        let known = log_failure(known.await).unwrap_or_default();
        match correct_requester(&typed.requester, &known, caller.policy().people(), &caller.actor())
        {
            Some(name) => suggestions.corrected_requester = name,
            None => suggestions.similar_requesters = similar_requesters(&typed.requester, &known),
        }
        suggestions
    }

    /// The distinct recent requesters in a subtree, or in the caller's scope if `workspace` is
    /// empty.
    async fn requesters_in(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        workspace: &str,
    ) -> Result<Vec<Requester>, StoreError> {
        let Some(scope) = caller.scope_for(Rpc::Stop, namespace) else { return Ok(Vec::new()) };
        let store = self.store.of(caller);
        let workspaces = match WorkspaceId::parse(workspace) {
            Ok(id) if is_everywhere(&id) => selection(&scope),
            Ok(id) => match is_in_scope(&scope, &store, namespace, &id).await {
                Ok(true) => Selection::Below(vec![id]),
                Ok(false) | Err(_) => return Ok(Vec::new()),
            },
            Err(_) => selection(&scope),
        };

        let mut requesters = HashSet::new();
        let mut pages = store.recent_requesters(namespace, workspaces, Timestamp::now());
        while let Some(page) = pages.next_page().await? {
            requesters.extend(page.into_iter().map(|one| one.requester));
        }
        Ok(requesters.into_iter().collect())
    }
}

async fn workspace_ids(
    store: &Store,
    namespace: &Namespace,
    scope: &Scope,
) -> Result<BTreeSet<String>, StoreError> {
    let roots = scope.roots();
    let mut ids: BTreeSet<String> =
        roots.unwrap_or_default().iter().map(ToString::to_string).collect();

    let registered = store.workspaces(namespace, "", roots, MAX_SEARCHED_WORKSPACES).await?;
    ids.extend(registered.iter().map(|workspace| workspace.id.to_string()));

    let mut pages = store.recent_requesters(namespace, selection(scope), Timestamp::now());
    let recent = pages.next_page().await?.unwrap_or_default();
    ids.extend(recent.iter().map(|one| one.workspace_id.to_string()));
    Ok(ids)
}
