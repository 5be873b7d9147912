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
    /// proxied requests, where two spellings of one request have different contexts.
    pub denial_hash: RequestHash,
    /// For a proxied request: whether its route names every part of the request. If not, no case in
    /// the policy can allow it.
    pub is_fully_declared: bool,
    /// For a proxied request: whether its path, or an unknown part of its gRPC message, could mean
    /// more than the context says. If so, no case applies, not even one with a smaller quorum.
    pub is_ambiguous: bool,
    /// For a proxied request: other workspaces that the backend may act on, such as `w1` for `W1`
    /// or `w1.json`. Not stored.
    pub other_workspaces: Vec<WorkspaceId>,
    /// For a proxied request whose sender spells the workspace: the backend may ignore its case, so
    /// a stop of `Acme` applies to `acme`. Not stored.
    pub may_ignore_case: bool,
    /// The denial hashes of such other spellings. No budget allows the operation while one of them
    /// is denied or blocked. Not stored.
    pub other_denial_hashes: Vec<RequestHash>,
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
            is_fully_declared: false,
            is_ambiguous: false,
            other_workspaces: Vec::new(),
            may_ignore_case: false,
            other_denial_hashes: Vec::new(),
            display_digest: None,
            requested_by,
            on_behalf_of,
        }
    }

    /// The workspaces whose stops refuse it: its own first, then the other spellings.
    pub fn workspaces(&self) -> impl Iterator<Item = &WorkspaceId> {
        [&self.workspace_id].into_iter().chain(&self.other_workspaces)
    }

    /// Whether the backend may take it for an operation with this denial hash.
    pub fn may_be(&self, denial_hash: &RequestHash) -> bool {
        self.denial_hash == *denial_hash || self.other_denial_hashes.contains(denial_hash)
    }

    /// The denial hash, if it differs from the request hash.
    pub fn own_denial_hash(&self) -> Option<&RequestHash> {
        Some(&self.denial_hash).filter(|hash| **hash != self.request_hash)
    }

    /// Whether it contains nothing beyond what its denial hash covers. A proxied request with an
    /// unnamed `?dry_run=true` shares the hash of the real one, but its run must not count as a run
    /// of the real one.
    pub fn is_plain(&self) -> bool {
        self.is_fully_declared || self.own_denial_hash().is_none()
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

/// The identity of an operation within its namespace.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OperationKey {
    workspace_id: WorkspaceId,
    action: Action,
    request_hash: RequestHash,
    requested_by: Principal,
    on_behalf_of: Option<OnBehalfOf>,
}
