//! Which stops a caller sees, and whether it sees their reasons.

use std::{borrow::Borrow, collections::HashSet};

use approval_api::{
    names::{Namespace, WorkspaceId},
    proto,
};
use approval_core::{
    approval::{
        stop::{Stop, StopEvent},
        stop_visibility::StopFilter,
    },
    error::Error,
};
use approval_engine::auth::{Caller, Scope};
use approval_store::{Store, workspaces::Paths};

use crate::proto::convert;

/// Where some stops are in the tree, relative to a caller's scope.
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
    /// `paths` must be [those for the stops](Store::paths_for_stops), and may include others.
    pub(crate) fn new(scope: Option<&Scope>, paths: &Paths) -> Self {
        let mut within = paths.clone();
        within.retain(|_, path| scope.is_some_and(|scope| scope.covers(path)));
        let filter = StopFilter::new(within.values().map(|path| &path[..]));
        Self { scope: scope.cloned(), within, filter, unregistered: None }
    }

    /// For stops that are already known. The number of statements does not depend on their number.
    pub(crate) async fn read<S: Borrow<Stop>>(
        store: &Store,
        caller: &Caller,
        namespace: &Namespace,
        stops: &[S],
    ) -> Result<Self, Error> {
        let visibility = Self::read_overlaps(store, caller, namespace, stops).await?;
        Ok(visibility.with_unregistered(store, namespace, stops).await)
    }

    /// Reads only what [`Self::overlaps`] needs.
    pub(crate) async fn read_overlaps<S: Borrow<Stop>>(
        store: &Store,
        caller: &Caller,
        namespace: &Namespace,
        stops: &[S],
    ) -> Result<Self, Error> {
        let scope = caller.scope(namespace);
        let paths = store.paths_for_stops(namespace, stops, subtree_roots(scope.as_ref())).await?;
        Ok(Self::new(scope.as_ref(), &paths))
    }

    /// Also reads which of the visible stops name a workspace that is not in the tree.
    pub(crate) async fn with_unregistered<S: Borrow<Stop>>(
        self,
        store: &Store,
        namespace: &Namespace,
        stops: &[S],
    ) -> Self {
        let ids: Vec<_> = stops
            .iter()
            .map(<S as Borrow<Stop>>::borrow)
            .filter(|stop| self.overlaps(stop))
            .map(|stop| stop.workspace_id.clone())
            .collect();
        // A failure must not hide the stops themselves.
        let unregistered = store.unregistered_ids(namespace, &ids).await.ok();
        Self { unregistered, ..self }
    }

    /// Whether a stop covers any workspace in the scope.
    pub(crate) fn overlaps(&self, stop: &Stop) -> bool {
        self.overlaps_workspace(&stop.workspace_id)
    }

    /// Like [`Self::overlaps`], for a stop of this workspace.
    pub(super) fn overlaps_workspace(&self, stopped: &WorkspaceId) -> bool {
        let Some(scope) = &self.scope else { return false };
        self.filter.matches(stopped, scope.covers(self.path(stopped)))
    }

    /// Empty unless the stopped workspace is in one of the scope's subtrees.
    fn path(&self, stopped: &WorkspaceId) -> &[WorkspaceId] {
        match self.within.get(stopped) {
            Some(path) => path,
            None => &[],
        }
    }

    /// A stop as the caller sees it.
    pub(crate) fn view(&self, stop: &Stop) -> Option<proto::Stop> {
        self.view_with_end(stop, None)
    }

    /// Like [`Self::view`], with the event that resumed the stop.
    pub(super) fn view_with_end(
        &self,
        stop: &Stop,
        end: Option<&StopEvent>,
    ) -> Option<proto::Stop> {
        if !self.overlaps(stop) {
            return None;
        }

        let path = self.path(&stop.workspace_id);
        let roots = self.scope.as_ref()?.roots();
        Some(proto::Stop {
            reason: stop.event().redacted(path, roots).reason.to_string(),
            resumption: end.map(|end| resumption(stop, &end.redacted(path, roots))),
            workspace_unregistered: self
                .unregistered
                .as_ref()
                .map(|ids| ids.contains(&stop.workspace_id)),
            ..convert::stop(stop)
        })
    }
}

/// An erasure of a namespace reaches a stop's row before its last event, so the row decides.
fn resumption(stop: &Stop, end: &StopEvent) -> proto::Resumption {
    let time = Some(convert::timestamp(end.time));
    if stop.is_erased() {
        return proto::Resumption { time, erased: true, ..Default::default() };
    }

    proto::Resumption {
        time,
        resumed_by: end.actor.to_string(),
        resumed_by_alias: end.actor_alias.as_ref().map(ToString::to_string).unwrap_or_default(),
        reason: end.reason.to_string(),
        erased: false,
    }
}

/// Empty for a caller without a role, or with a role in all workspaces.
pub(crate) fn subtree_roots(scope: Option<&Scope>) -> &[WorkspaceId] {
    scope.and_then(Scope::roots).unwrap_or_default()
}
