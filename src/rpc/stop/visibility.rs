//! Which stops a caller sees, and whether it sees their reasons.

use std::{borrow::Borrow, collections::BTreeSet};

use approval_api::{
    names::{Namespace, WorkspaceId},
    proto,
};
use approval_core::{approval::stop::Stop, error::Error};
use approval_engine::auth::{Caller, Scope};
use approval_store::Store;

use crate::proto::convert;

/// Where some stops are in the tree, relative to a caller's scope.
#[derive(Default)]
pub(crate) struct StopVisibility {
    /// `None` if the caller has no role.
    scope: Option<Scope>,
    /// The stopped workspaces in the scope.
    within: BTreeSet<WorkspaceId>,
    /// The ancestors of the scope's workspaces.
    above: BTreeSet<WorkspaceId>,
}

impl StopVisibility {
    /// Reads the tree at most once, however many stops there are.
    pub(crate) async fn read<S: Borrow<Stop>>(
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
        let store = store.for_reader(caller.principal());
        for (workspace, path) in store.paths(namespace, &Vec::from_iter(workspaces)).await? {
            if scope.covers(&path) {
                visibility.above.extend(path.iter().skip(1).cloned());
                visibility.within.insert(workspace);
            }
        }
        Ok(visibility)
    }

    /// Whether a stop covers any workspace in the scope.
    pub(crate) fn overlaps(&self, stop: &Stop) -> bool {
        let is_above = stop.is_everywhere() || self.above.contains(&stop.workspace_id);
        self.scope.is_some() && (is_above || self.contains(stop))
    }

    fn contains(&self, stop: &Stop) -> bool {
        self.scope == Some(Scope::All) || self.within.contains(&stop.workspace_id)
    }

    /// A stop as the caller sees it. The reason for a stop above the scope can be about other
    /// workspaces, so it is hidden unless the whole namespace is stopped for everybody.
    pub(crate) fn view(&self, stop: &Stop) -> Option<proto::Stop> {
        let mut view = self.overlaps(stop).then(|| convert::stop(stop))?;
        let stops_everything = stop.is_everywhere() && stop.requester.is_none();
        if !stops_everything && !self.contains(stop) {
            view.reason.clear();
        }
        Some(view)
    }
}
