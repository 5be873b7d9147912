//! Events about the workspace tree. The tree determines who may decide, so the log records its
//! changes.

use std::collections::BTreeSet;

use approval_api::names::{Principal, Tag, WorkspaceId};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr};

/// The maximum number of levels in a tree, including the root and deleted workspaces.
pub const MAX_DEPTH: usize = 100;

/// The maximum number of tags of one workspace, without those that it inherits.
pub const MAX_TAGS: usize = 16;

pub type Tags = BTreeSet<Tag>;

/// A workspace's place in the tree. Roles and conditions depend on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Placement {
    /// The workspace and its ancestors, nearest first. Empty if it is not in the tree.
    pub path: Vec<WorkspaceId>,
    /// The tags of all of these.
    pub tags: Tags,
}

/// A workspace and its ancestors, nearest first, before and after an event. They only decide
/// who gets the event: no subscriber sees them, and no proof covers them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovePaths {
    pub from: Vec<WorkspaceId>,
    pub to: Vec<WorkspaceId>,
}

/// Converts to and from the event's type in the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, IntoStaticStr)]
pub enum WorkspaceEventKind {
    /// Registered, or revived after a deletion.
    #[strum(serialize = "WORKSPACE_CREATED")]
    Created,
    #[strum(serialize = "WORKSPACE_MOVED")]
    Moved,
    #[strum(serialize = "WORKSPACE_TAGS_CHANGED")]
    TagsChanged,
    #[strum(serialize = "WORKSPACE_DELETED")]
    Deleted,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkspaceEvent {
    pub kind: WorkspaceEventKind,
    pub workspace_id: WorkspaceId,
    /// The workspace's parent after the event. None: it is a root, or the event deletes it.
    pub parent_id: Option<WorkspaceId>,
    /// The parent that it had before a move or a deletion.
    pub moved_from: Option<WorkspaceId>,
    /// `None` for a deletion, because a deleted workspace keeps its place.
    pub paths: Option<MovePaths>,
    /// The workspace's own tags after the event.
    pub tags: Tags,
    /// The principal that did it.
    pub actor: Principal,
    pub time: Timestamp,
}

impl WorkspaceEvent {
    /// The event for a reader who sees only some paths: without a new parent that they cannot see.
    #[must_use]
    pub fn redacted(&self, is_visible: impl Fn(&[WorkspaceId]) -> bool) -> Self {
        let ancestors = self.paths.as_ref().and_then(|paths| paths.to.get(1..));
        if ancestors.is_some_and(is_visible) {
            return self.clone();
        }
        Self { parent_id: None, ..self.clone() }
    }

    /// The name of its type in the database and in its leaf.
    pub fn type_name(&self) -> &'static str {
        self.kind.into()
    }
}
