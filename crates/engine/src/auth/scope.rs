//! The part of a namespace that a caller has permissions for.

use approval_api::{
    names::{Action, Principal, WorkspaceId},
    selector::Selector,
};

/// The approvals of a namespace that a caller may see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadScope {
    /// All approvals in these workspaces.
    pub scope: Scope,
    /// All approvals that this principal has requested.
    pub requested_by: Option<Principal>,
    /// Set for a reviewer. It sees only the approvals of these actions in `scope`, and no stops,
    /// workspaces or budget uses.
    pub only_actions: Option<Selector<Action>>,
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

    /// The nearest workspace on a path that the scope names. `None` if the scope is all workspaces,
    /// or does not cover the path.
    pub fn nearest_root<'a>(&self, path: &'a [WorkspaceId]) -> Option<&'a WorkspaceId> {
        let roots = self.roots()?;
        path.iter().find(|workspace| roots.contains(workspace))
    }
}
