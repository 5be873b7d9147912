//! Events about the tree of workspaces. The tree says who may decide, so the log tells its changes.

use approval_api::names::{Principal, WorkspaceId};
use jiff::Timestamp;

/// A workspace was moved or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkspaceEvent {
    /// The workspace.
    pub workspace_id: WorkspaceId,
    /// Its new parent. None: it is a root now, or deleted.
    pub parent_id: Option<WorkspaceId>,
    /// The parent that it had before.
    pub moved_from: Option<WorkspaceId>,
    /// Whether it was deleted. Its children are roots now.
    pub is_deleted: bool,
    /// The principal that did it.
    pub actor: Principal,
    /// The time.
    pub time: Timestamp,
}

impl WorkspaceEvent {
    const MOVED: &str = "WORKSPACE_MOVED";
    const DELETED: &str = "WORKSPACE_DELETED";

    /// The word for its kind in the database and in its leaf.
    pub fn word(&self) -> &'static str {
        if self.is_deleted { Self::DELETED } else { Self::MOVED }
    }

    /// Whether an event of a kind tells of a deletion. None: it is not about a workspace.
    pub fn deletes(word: &str) -> Option<bool> {
        match word {
            Self::MOVED => Some(false),
            Self::DELETED => Some(true),
            _ => None,
        }
    }
}
