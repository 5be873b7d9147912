//! Applies a caller's [`Scope`] to the stored tree of workspaces.

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::error::Error;
use approval_engine::auth::Scope;
use approval_store::{Store, approvals::listing::Selection};

pub(super) fn selection(scope: &Scope) -> Selection {
    match scope {
        Scope::All => Selection::All,
        Scope::Subtrees(roots) => Selection::Below(roots.clone()),
    }
}

/// Reads the tree only if the answer depends on it.
pub(super) async fn is_in_scope(
    scope: &Scope,
    store: &Store,
    namespace: &Namespace,
    workspace: &WorkspaceId,
) -> Result<bool, Error> {
    if scope.covers(std::slice::from_ref(workspace)) {
        return Ok(true);
    }
    Ok(scope.covers(&store.path(namespace, workspace).await?))
}
