//! Which stops a caller sees, and whether it sees their reasons.

use std::{
    borrow::Borrow,
    collections::{BTreeSet, HashSet},
};

use approval_api::{
    names::{Namespace, WorkspaceId},
    proto,
};
use approval_core::{
    approval::{stop::Stop, stop_visibility::StopFilter},
    error::Error,
};
use approval_engine::auth::{Caller, Scope};
use approval_store::{Store, workspaces::Paths};

use crate::proto::convert;

/// Where some stops are in the tree, relative to a caller's scope.
#[derive(Default)]
pub(crate) struct StopVisibility {
    /// `None` if the caller has no role.
    scope: Option<Scope>,
    /// The paths of the scope's roots, and of the stopped workspaces in the scope.
    within: Paths,
    filter: StopFilter,
    /// Only of the stops that the caller sees. `None` if they were not checked.
    unregistered: Option<HashSet<WorkspaceId>>,
}

impl StopVisibility {
    /// The number of statements does not depend on the number of stops.
    pub(crate) async fn read<S: Borrow<Stop>>(
        store: &Store,
        caller: &Caller,
        namespace: &Namespace,
        stops: &[S],
    ) -> Result<Self, Error> {
        let visibility = Self::read_overlaps(store, caller, namespace, stops).await?;

        let ids: Vec<_> = stops
            .iter()
            .map(<S as Borrow<Stop>>::borrow)
            .filter(|stop| visibility.overlaps(stop))
            .map(|stop| stop.workspace_id.clone())
            .collect();
        // A failure must not hide the stops themselves.
        let unregistered = store.unregistered_ids(namespace, &ids).await.ok();
        Ok(Self { unregistered, ..visibility })
    }

    /// Reads only what [`Self::overlaps`] needs.
    pub(crate) async fn read_overlaps<S: Borrow<Stop>>(
        store: &Store,
        caller: &Caller,
        namespace: &Namespace,
        stops: &[S],
    ) -> Result<Self, Error> {
        let mut visibility = Self { scope: caller.scope(namespace), ..Self::default() };
        let Some(scope @ Scope::Subtrees(roots)) = &visibility.scope else { return Ok(visibility) };
        let mut workspaces = BTreeSet::new();
        for stop in stops {
            let stop: &Stop = stop.borrow();
            if !stop.is_everywhere() {
                workspaces.insert(stop.workspace_id.clone());
            }
        }
        if workspaces.is_empty() {
            return Ok(visibility);
        }
        workspaces.extend(roots.iter().cloned());
        let mut within = store.paths(namespace, &Vec::from_iter(workspaces)).await?;
        within.retain(|_, path| scope.covers(path));
        visibility.filter = StopFilter::new(within.values().map(|path| &path[..]));
        visibility.within = within;
        Ok(visibility)
    }

    /// Whether a stop covers any workspace in the scope.
    pub(crate) fn overlaps(&self, stop: &Stop) -> bool {
        let Some(scope) = &self.scope else { return false };
        self.filter.matches(&stop.workspace_id, scope.covers(self.path(stop)))
    }

    /// Empty unless the stopped workspace is in one of the scope's subtrees.
    fn path(&self, stop: &Stop) -> &[WorkspaceId] {
        match self.within.get(&stop.workspace_id) {
            Some(path) => path,
            None => &[],
        }
    }

    /// A stop as the caller sees it.
    pub(crate) fn view(&self, stop: &Stop) -> Option<proto::Stop> {
        if !self.overlaps(stop) {
            return None;
        }

        let event = stop.event().redacted(self.path(stop), self.scope.as_ref()?.roots());
        Some(proto::Stop {
            reason: event.reason.to_string(),
            workspace_unregistered: self
                .unregistered
                .as_ref()
                .map(|ids| ids.contains(&stop.workspace_id)),
            ..convert::stop(stop)
        })
    }
}
