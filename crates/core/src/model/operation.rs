//! Operations: what a backend wants to do.

use std::sync::Arc;

use approval_api::{
    digest::{Context, RequestHash},
    names::{Action, OnBehalfOf, Principal, WorkspaceId},
};

/// An operation and its requester. An approval for one operation never authorises another.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Operation {
    /// The workspace it acts in.
    pub workspace_id: WorkspaceId,
    pub action: Action,
    pub context: Context,
    /// Binds workspace, action and context together.
    pub request_hash: RequestHash,
    /// A denial applies to all operations with this hash. It equals the request hash except for
    /// proxied requests, where two variants of one request have different contexts.
    pub denial_hash: RequestHash,
    /// Identifies the settings with which its action was displayed when it was recorded. `None`
    /// until the call is recorded.
    pub display_digest: Option<Arc<str>>,
    /// The calling principal.
    pub requested_by: Principal,
    /// The person or agent it acts for.
    pub on_behalf_of: Option<OnBehalfOf>,
}

impl Operation {
    /// Creates an operation and computes its hash.
    pub fn new(
        workspace_id: WorkspaceId,
        action: Action,
        context: Context,
        requested_by: Principal,
        on_behalf_of: Option<OnBehalfOf>,
    ) -> Self {
        let request_hash = RequestHash::of(&workspace_id, &action, &context);
        let denial_hash = request_hash;
        Self {
            workspace_id,
            action,
            context,
            request_hash,
            denial_hash,
            display_digest: None,
            requested_by,
            on_behalf_of,
        }
    }

    /// The workspaces whose stops and refusals apply to it: its own first, then those of its path
    /// variants.
    pub fn workspaces<'a>(
        &'a self,
        proxied: Option<&'a Proxied>,
    ) -> impl Iterator<Item = &'a WorkspaceId> {
        let others = proxied.map_or(&[][..], |proxied| &proxied.other_workspaces);
        [&self.workspace_id].into_iter().chain(others)
    }

    /// The denial hash, if it differs from the request hash.
    pub fn own_denial_hash(&self) -> Option<&RequestHash> {
        Some(&self.denial_hash).filter(|hash| **hash != self.request_hash)
    }

    /// Whether the two are the same operation.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.request_hash == other.request_hash && self.key() == other.key()
    }

    /// Identifies the operation. At most one approval is open for it.
    pub fn key(&self) -> OperationKey {
        OperationKey {
            workspace_id: self.workspace_id.clone(),
            action: self.action.clone(),
            request_hash: self.request_hash,
            requested_by: self.requested_by.clone(),
            on_behalf_of: self.on_behalf_of.clone(),
        }
    }
}

/// How else a backend may interpret a request that came through a proxy. It belongs to one call,
/// and is never stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proxied {
    /// Whether the route names every part of the request. If not, no case in the policy can allow
    /// it.
    pub is_fully_declared: bool,
    /// Whether the path, or an unknown part of a gRPC message, could mean more than the context
    /// says. If so, no case applies, not even one with a smaller quorum.
    pub is_ambiguous: bool,
    /// Other workspaces that the backend may act on, such as `w1` for `W1` or `w1.json`.
    pub other_workspaces: Vec<WorkspaceId>,
    /// Whether the workspace comes from the request. The backend may then ignore its case, so a
    /// stop of `Acme` applies to `acme`.
    pub may_ignore_case: bool,
    /// The denial hashes of the request's path variants. No budget allows the operation while one
    /// of them is denied or blocked.
    pub other_denial_hashes: Vec<RequestHash>,
}

/// The identity of an operation within its namespace.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OperationKey {
    pub workspace_id: WorkspaceId,
    pub action: Action,
    pub request_hash: RequestHash,
    pub requested_by: Principal,
    pub on_behalf_of: Option<OnBehalfOf>,
}
