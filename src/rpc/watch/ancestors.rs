//! The ancestors of a subscriber's workspaces. Their stops apply to it too, and their moves change
//! which stops apply.
//!
//! A stream reads its ancestors at the first stop or move that may concern an ancestor. From then
//! on, only an ancestor's stop or move wakes the stream, which then reads the ancestors again.

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::{
    approval::{
        Entry, EntryKind,
        stop_visibility::StopFilter,
        workspace::{MovePaths, WorkspaceEventKind},
    },
    error::Error,
};
use approval_engine::feed::Topic;
use approval_store::{Store, log::events::LoggedEvent};
use futures_util::future::try_join_all;

use super::{
    filter::{EventFilter, MAX_TOPICS},
    memory::FilterMemory,
};

/// How many paths one stream asks for at a time, so that a large filter does not hold up the
/// streams that share its reads.
const MAX_QUEUED_PATHS: usize = 8;

pub(super) struct Ancestors {
    watched: StopFilter,
    /// Set if the filter names a workspace outside the subscriber's roles, and holds the ancestors
    /// of the roles' workspaces. A stream must not reveal where the named workspace is. So the
    /// stream gets every move that may have separated that workspace from the roles' subtrees: each
    /// move out of the subtrees, of their roots, and of these ancestors.
    hidden: Option<StopFilter>,
    /// The ancestors were read after this revision had been committed.
    revision: i64,
}

impl Ancestors {
    /// `revision` must have been committed already. Cancel safe.
    ///
    /// Their memory counts as they arrive, because a filter can have a hundred times its own size
    /// in ancestors. So this also fails as [`FilterMemory::resize`] does.
    pub(super) async fn read(
        store: &Store,
        namespace: &Namespace,
        filter: &EventFilter,
        memory: &mut FilterMemory,
        revision: i64,
    ) -> Result<Self, Error> {
        let mut ancestors = Self { watched: StopFilter::default(), hidden: None, revision };
        ancestors.add(&filter.workspaces, store, namespace, filter, memory).await?;

        // The filter may select a role's workspace without naming it.
        if filter.workspaces.is_empty() || filter.include_descendants && ancestors.hidden.is_some()
        {
            let roots = filter.read_scope.scope.roots().unwrap_or_default();
            ancestors.add(roots, store, namespace, filter, memory).await?;
        }
        Ok(ancestors)
    }

    async fn add(
        &mut self,
        workspaces: &[WorkspaceId],
        store: &Store,
        namespace: &Namespace,
        filter: &EventFilter,
        memory: &mut FilterMemory,
    ) -> Result<(), Error> {
        for chunk in workspaces.chunks(MAX_QUEUED_PATHS) {
            let reads = chunk.iter().map(|workspace| store.path_for_stream(namespace, workspace));
            for path in try_join_all(reads).await? {
                self.insert(&path, filter);
            }
            memory.resize(filter, self.ids())?;
        }
        Ok(())
    }

    fn insert(&mut self, path: &[WorkspaceId], filter: &EventFilter) {
        if filter.watches(path) {
            self.watched.insert(path);
        } else if filter.read_scope.scope.covers(path) {
            self.hidden.get_or_insert_default().insert(path);
        } else {
            self.hidden.get_or_insert_default();
        }
    }

    /// The ids that are kept in memory.
    pub(super) fn ids(&self) -> impl Iterator<Item = &WorkspaceId> {
        self.watched.ancestors().iter().chain(self.hidden.iter().flat_map(StopFilter::ancestors))
    }

    /// Topics that include every event that [`matches`](Self::matches) or
    /// [outdates](Self::is_outdated_by) them, together with the filter's own topics.
    pub(super) fn topics(&self) -> Vec<Topic> {
        let ancestors = self.watched.ancestors();
        if self.hidden.is_some() || ancestors.len() > MAX_TOPICS {
            return vec![Topic::AnyAncestor];
        }
        ancestors.iter().cloned().map(Topic::Ancestor).collect()
    }

    /// Whether the subscriber gets a stop or a move of a workspace that it does not watch.
    pub(super) fn matches(&self, logged: &LoggedEvent, filter: &EventFilter) -> bool {
        let Some(moved) = logged.entry.as_move() else {
            return self.watched.matches(logged.entry.workspace_id(), false);
        };
        if self.watched.matches_move(moved) {
            return true;
        }

        let (Some(of_roles), Some(MovePaths { from, to })) = (&self.hidden, &moved.paths) else {
            return false;
        };
        let scope = &filter.read_scope.scope;
        let leaves_roles = scope.covers(from) && !scope.covers(to);
        // An ancestor may have taken a root out of the filter before the root itself moved. That
        // earlier move no longer matches, so the root's move must report the change.
        let moves_root = filter.include_descendants
            && scope.roots().unwrap_or_default().contains(&moved.workspace_id);
        of_roles.matches_move(moved) || leaves_roles || moves_root
    }

    /// Whether they must be read again before they are matched with this event or a later one.
    pub(super) fn is_outdated_by(&self, logged: &LoggedEvent, filter: &EventFilter) -> bool {
        if logged.revision <= self.revision {
            return false;
        }

        let workspace = logged.entry.workspace_id();
        let is_ancestor = self.watched.ancestors().contains(workspace);
        match logged.entry.kind() {
            // Retention removes a deleted workspace from its ancestors without an event.
            EntryKind::Stopped | EntryKind::Resumed => is_ancestor,
            EntryKind::Workspace(WorkspaceEventKind::Created) => filter.names(workspace),
            EntryKind::Workspace(WorkspaceEventKind::Moved) => {
                is_ancestor || filter.names(workspace) || self.may_reveal(&logged.entry, filter)
            }
            EntryKind::Workspace(WorkspaceEventKind::TagsChanged | WorkspaceEventKind::Deleted)
            | EntryKind::Approval(_)
            | EntryKind::BudgetUsed => false,
        }
    }

    /// Whether a move may bring a workspace of the filter into the roles' subtrees, or a role's
    /// workspace into the filter.
    fn may_reveal(&self, moved: &Entry, filter: &EventFilter) -> bool {
        let (Some(of_roles), Some(MovePaths { from, to })) = (&self.hidden, moved.move_paths())
        else {
            return false;
        };
        let scope = &filter.read_scope.scope;
        of_roles.ancestors().contains(moved.workspace_id())
            || !scope.covers(from) && (scope.covers(to) || filter.selects(to))
    }
}
