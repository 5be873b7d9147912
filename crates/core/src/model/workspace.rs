//! Events about the workspace tree. The tree determines who may decide, so the log records its
//! changes.

use approval_api::names::{Principal, WorkspaceId};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The maximum number of levels in a tree, including the root and deleted workspaces.
pub const MAX_DEPTH: usize = 100;

/// A moved workspace and its ancestors, nearest first, before and after the move. They only decide
/// who gets the event: no subscriber sees them, and no proof covers them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovePaths {
    pub from: Vec<WorkspaceId>,
    pub to: Vec<WorkspaceId>,
}

/// A workspace was deleted, or put in a new place: moved, revived, or registered below a parent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkspaceEvent {
    pub workspace_id: WorkspaceId,
    /// Its new parent. None: it is a root now, or deleted.
    pub parent_id: Option<WorkspaceId>,
    /// The parent that it had before.
    pub moved_from: Option<WorkspaceId>,
    /// `None` for a deletion, because a deleted workspace keeps its place.
    pub paths: Option<MovePaths>,
    pub is_deleted: bool,
    /// The principal that did it.
    pub actor: Principal,
    pub time: Timestamp,
}

impl WorkspaceEvent {
    const MOVED: &str = "WORKSPACE_MOVED";
    const DELETED: &str = "WORKSPACE_DELETED";

    /// The event for a reader who sees only some paths: without a new parent that they cannot see.
    #[must_use]
    pub fn redacted(&self, is_visible: impl Fn(&[WorkspaceId]) -> bool) -> Self {
        let ancestors = self.paths.as_ref().and_then(|paths| paths.to.get(1..));
        let parent_id = self.parent_id.clone().filter(|_| ancestors.is_some_and(is_visible));
        Self { parent_id, ..self.clone() }
    }

    /// The name of its type in the database and in its leaf.
    pub fn type_name(&self) -> &'static str {
        if self.is_deleted { Self::DELETED } else { Self::MOVED }
    }

    /// Whether an event type is a deletion. `None` if it is not a workspace event.
    pub fn deletes(type_name: &str) -> Option<bool> {
        match type_name {
            Self::MOVED => Some(false),
            Self::DELETED => Some(true),
            _ => None,
        }
    }
}
