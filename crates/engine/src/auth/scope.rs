//! The part of a namespace that a caller has permissions for.

use approval_api::names::{Principal, WorkspaceId};

/// The approvals of a namespace that a caller may see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadScope {
    /// All approvals in these workspaces.
    pub scope: Scope,
    /// All approvals that this principal has requested.
    pub requested_by: Option<Principal>,
}

/// The workspaces of a namespace in which a caller may make a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    All,
    /// These workspaces and their descendants.
    Subtrees(Vec<WorkspaceId>),
}

impl Scope {
    /// Whether a workspace is in scope. `path` is the workspace and its ancestors.
    pub fn covers(&self, path: &[WorkspaceId]) -> bool {
        match self {
            Self::All => true,
            Self::Subtrees(roots) => path.iter().any(|workspace| roots.contains(workspace)),
        }
    }

    /// The roots of the subtrees. `None` for all workspaces.
    pub fn roots(&self) -> Option<&[WorkspaceId]> {
        match self {
            Self::All => None,
            Self::Subtrees(roots) => Some(&roots[..]),
        }
    }

    /// The part of a path that puts its workspace in scope: up to the nearest workspace that the
    /// scope names. Empty if the scope is all workspaces, None if the workspace is not in scope.
    pub fn part_of<'a>(&self, path: &'a [WorkspaceId]) -> Option<&'a [WorkspaceId]> {
        match self {
            Self::All => Some(&[]),
            Self::Subtrees(roots) => {
                let nearest = path.iter().position(|workspace| roots.contains(workspace))?;
                path.get(..=nearest)
            }
        }
    }
}
