//! Events about the workspace tree. The tree determines who may decide, so the log records its
//! changes.

use approval_api::names::{Principal, WorkspaceId};
use jiff::Timestamp;

/// A workspace was moved or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkspaceEvent {
    pub workspace_id: WorkspaceId,
    /// Its new parent. None: it is a root now, or deleted.
    pub parent_id: Option<WorkspaceId>,
    /// The parent that it had before.
    pub moved_from: Option<WorkspaceId>,
    /// Whether it was deleted. Its children are roots now.
    pub is_deleted: bool,
    /// The principal that did it.
    pub actor: Principal,
    pub time: Timestamp,
}

impl WorkspaceEvent {
    const MOVED: &str = "WORKSPACE_MOVED";
    const DELETED: &str = "WORKSPACE_DELETED";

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
