//! Reads display names, of only those workspaces that the caller may list.

use std::collections::{BTreeSet, HashMap, HashSet};

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::error::Error;
use approval_display::workspace_names::{MAX_SEARCHED_WORKSPACES, NameMatch, find_by_name};
use approval_engine::auth::{Caller, Scope, permissions::Rpc};
use approval_store::workspaces::NamedPaths;

use super::ApprovalService;
use crate::proto::convert;

/// Display names by workspace id. They are not escaped.
#[derive(Debug, Default)]
pub struct WorkspaceNames(HashMap<String, String>);

impl WorkspaceNames {
    /// Empty if the workspace has no name, or the caller may not know it.
    pub fn get(&self, id: &str) -> &str {
        self.0.get(id).map_or("", String::as_str)
    }

    /// Whether the workspace is registered, and the caller may list it.
    pub fn contains(&self, id: &str) -> bool {
        self.0.contains_key(id)
    }
}

/// Whether a search by name also finds deleted workspaces, which still have a history.
#[derive(Clone, Copy, Debug)]
pub enum Deleted {
    Excluded,
    Included,
}

impl ApprovalService {
    /// Ignores empty and invalid ids.
    pub async fn workspace_names(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        ids: &[&str],
    ) -> Result<WorkspaceNames, Error> {
        let ids: BTreeSet<_> = ids.iter().filter_map(|id| WorkspaceId::parse(*id).ok()).collect();
        let ids: Vec<_> = ids.into_iter().collect();
        let scope = match caller.scope_for(Rpc::ListWorkspaces, namespace) {
            Some(scope) if !ids.is_empty() => scope,
            Some(_) | None => return Ok(WorkspaceNames::default()),
        };
        let store = self.store.of(caller);
        let names = if scope == Scope::All {
            store.registered_names(namespace, &ids).await?
        } else {
            let NamedPaths { placements, mut names } =
                store.named_paths(namespace, &ids, 1).await?;
            names.retain(|id, _| placements.get(id).is_some_and(|found| scope.covers(&found.path)));
            names
        };
        caller.check_again()?;
        Ok(WorkspaceNames(names.into_iter().map(|(id, name)| (id.to_string(), name)).collect()))
    }

    /// The workspaces that the caller may have meant by `text`. See [`find_by_name`].
    pub async fn workspaces_named(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        text: &str,
        deleted: Deleted,
    ) -> Result<Vec<NameMatch>, Error> {
        let Some(scope) = caller.scope_for(Rpc::ListWorkspaces, namespace) else {
            return Ok(Vec::new());
        };
        if text.is_empty() || self.workspace_names(caller, namespace, &[text]).await?.contains(text)
        {
            return Ok(Vec::new());
        }
        let store = self.store.of(caller);
        let live = store.workspaces(namespace, "", scope.roots(), MAX_SEARCHED_WORKSPACES).await?;
        let tombstones = match deleted {
            Deleted::Excluded => Vec::new(),
            Deleted::Included => {
                store.deleted_workspaces(namespace, scope.roots(), MAX_SEARCHED_WORKSPACES).await?
            }
        };
        caller.check_again()?;

        let workspaces: Vec<_> = live.iter().chain(&tombstones).map(convert::workspace).collect();
        let deleted_ids: HashSet<_> = tombstones.iter().map(|one| one.id.as_str()).collect();
        let mut matches = find_by_name(&workspaces, text);
        for one in &mut matches {
            one.is_deleted = deleted_ids.contains(one.id.as_str());
        }
        Ok(matches)
    }
}
