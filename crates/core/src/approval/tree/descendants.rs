//! The effect of a change on each workspace of a subtree.

use approval_api::names::{Principal, WorkspaceId};
use jiff::Timestamp;

use super::{Node, NodeUpdate};
use crate::approval::workspace::{WorkspaceEvent, WorkspaceEventKind};

/// The effect of a change on a descendant. It depends only on the descendant's own node, so a large
/// subtree can be changed in chunks.
#[derive(Clone, Debug)]
pub enum DescendantChange {
    /// Raises the [`Node::replay_cutoff`] to this time.
    RaiseCutoff(Timestamp),
    Delete {
        actor: Principal,
        time: Timestamp,
    },
}

impl DescendantChange {
    /// The new version of a node. `None` if the node stays as it is.
    pub fn update(&self, id: &WorkspaceId, old: Node) -> Option<NodeUpdate> {
        match self {
            // A tombstone gets a later cutoff when it is created again.
            _ if old.is_deleted => None,
            Self::RaiseCutoff(cutoff) if old.replay_cutoff >= Some(*cutoff) => None,
            Self::RaiseCutoff(cutoff) => {
                let node = Node { replay_cutoff: Some(*cutoff), ..old };
                Some(NodeUpdate { id: id.clone(), node, event: None })
            }
            Self::Delete { actor, time } => {
                let event = WorkspaceEvent {
                    kind: WorkspaceEventKind::Deleted,
                    workspace_id: id.clone(),
                    parent_id: None,
                    moved_from: old.parent_id.clone(),
                    paths: None,
                    tags: old.tags.clone(),
                    actor: actor.clone(),
                    time: *time,
                };
                let node = Node { is_deleted: true, ..old };
                Some(NodeUpdate { id: id.clone(), node, event: Some(event) })
            }
        }
    }
}
