//! Decides which events a subscriber has asked for and may read.

use std::sync::Arc;

use approval_api::{names::WorkspaceId, proto::EventType};
use approval_core::approval::{
    Entry,
    stop_visibility::{AncestorMove, StopFilter},
};
use approval_engine::{
    auth::{ReadScope, Scope},
    feed::Topic,
};
use approval_store::log::events::LoggedEvent;

use crate::proto::convert;

/// A subscriber with more subtrees in its roles, or with more ancestors, gets one wider topic
/// instead, because each topic takes memory for as long as the stream lasts.
pub(super) const MAX_TOPICS: usize = 100;

/// The events that a subscriber gets.
pub(super) struct EventFilter {
    pub(super) read_scope: ReadScope,
    pub(super) workspaces: Vec<WorkspaceId>,
    pub(super) include_descendants: bool,
    pub(super) types: Vec<EventType>,
}

impl EventFilter {
    /// Topics that include every event that [`matches`](Self::matches).
    pub(super) fn topics(&self) -> Vec<Topic> {
        if !self.workspaces.is_empty() {
            return self.workspaces.iter().cloned().map(Topic::Subtree).collect();
        }
        match &self.read_scope.scope {
            Scope::All => vec![Topic::All],
            Scope::Subtrees(roots) if roots.len() > MAX_TOPICS => vec![Topic::All],
            Scope::Subtrees(roots) => {
                let own = self.read_scope.requested_by.clone().map(Topic::Requester);
                roots.iter().cloned().map(Topic::Subtree).chain(own).collect()
            }
        }
    }

    pub(super) fn matches(&self, logged: &LoggedEvent) -> bool {
        if let Some(actions) = &self.read_scope.only_actions {
            let event = logged.entry.of_approval();
            if !event.is_some_and(|event| actions.selects(&event.approval.request.operation.action))
            {
                return false;
            }
        }

        if let Entry::Stop(event) = &logged.entry {
            return self.has_type(logged)
                && self.has_subtrees()
                && StopFilter::always_matches(&event.workspace_id, self.watches(&logged.path));
        }

        // Both must hold on the same side of a move, or a filter could reveal the other side.
        self.has_type(logged)
            && logged.paths().any(|path| {
                self.selects(path) && (self.is_own(logged) || self.is_in_scope(logged, path))
            })
    }

    fn has_type(&self, logged: &LoggedEvent) -> bool {
        self.types.is_empty() || self.types.contains(&convert::entry_type(logged.entry.kind()))
    }

    /// A requester without another role has none, and gets only the events of its own calls. A
    /// reviewer has none either, because it reads only approvals.
    fn has_subtrees(&self) -> bool {
        self.read_scope.scope != Scope::Subtrees(Vec::new())
            && self.read_scope.only_actions.is_none()
    }

    /// Whether the subscriber can get any event about an ancestor of a watched workspace.
    pub(super) fn follows_ancestors(&self) -> bool {
        const TYPES: [EventType; 3] =
            [EventType::Stopped, EventType::Resumed, EventType::WorkspaceMoved];
        let watches_all = self.workspaces.is_empty() && self.read_scope.scope == Scope::All;
        let has_types = self.types.is_empty() || TYPES.iter().any(|one| self.types.contains(one));
        self.has_subtrees() && !watches_all && has_types
    }

    /// Whether the subscriber gets an event if it is about an ancestor of a watched workspace.
    pub(super) fn matches_above(&self, logged: &LoggedEvent) -> bool {
        (matches!(logged.entry, Entry::Stop(_)) || logged.entry.as_move().is_some())
            && self.has_type(logged)
            && self.follows_ancestors()
    }

    /// Whether the request or the subscriber's roles name a workspace.
    pub(super) fn names(&self, workspace: &WorkspaceId) -> bool {
        let roots = self.read_scope.scope.roots().unwrap_or_default();
        roots.contains(workspace) || self.workspaces.contains(workspace)
    }

    /// Whether the subscriber has asked for the first workspace of a path, and may read it.
    pub(super) fn watches(&self, path: &[WorkspaceId]) -> bool {
        self.selects(path) && self.read_scope.scope.covers(path)
    }

    /// Whether the subscriber has asked for the first workspace of a path.
    pub(super) fn selects(&self, path: &[WorkspaceId]) -> bool {
        let levels = if self.include_descendants { path.len() } else { 1 };
        self.workspaces.is_empty()
            || path.iter().take(levels).any(|id| self.workspaces.contains(id))
    }

    /// An event as the subscriber sees it.
    pub(super) fn redact(&self, logged: Arc<LoggedEvent>) -> Arc<LoggedEvent> {
        let scope = &self.read_scope.scope;
        let entry = match &logged.entry {
            _ if *scope == Scope::All => return logged,
            Entry::Stop(event) => Entry::Stop(event.redacted(&logged.path, scope.roots())),
            Entry::Workspace(event) => Entry::Workspace(event.redacted(|path| scope.covers(path))),
            Entry::Approval(_) | Entry::BudgetUsed(_) => return logged,
        };
        Arc::new(LoggedEvent { entry, ..(*logged).clone() })
    }

    /// The move of an ancestor as the subscriber sees it. `None` for other events.
    pub(super) fn ancestor_move(&self, logged: &LoggedEvent) -> Option<AncestorMove> {
        let moved = logged.entry.as_move()?;
        Some(AncestorMove::new(moved, &logged.path, |path| self.read_scope.scope.covers(path)))
    }

    /// An escalation also needs permission to read its approval, which may have moved away since.
    fn is_in_scope(&self, logged: &LoggedEvent, path: &[WorkspaceId]) -> bool {
        let scope = &self.read_scope.scope;
        scope.covers(path) && (logged.approval_event().is_none() || scope.covers(&logged.origin))
    }

    /// Whether the subscriber has requested the approval or used the budget. It does not learn
    /// which other workspaces an approval was escalated to.
    fn is_own(&self, logged: &LoggedEvent) -> bool {
        let subscriber = self.read_scope.requested_by.as_ref();
        match &logged.entry {
            Entry::Approval(event) => {
                let operation = &event.approval.request.operation;
                subscriber == Some(&operation.requested_by)
                    && event.workspace_id == operation.workspace_id
            }
            Entry::BudgetUsed(event) => subscriber == Some(&event.actor),
            Entry::Workspace(_) | Entry::Stop(_) => false,
        }
    }
}
