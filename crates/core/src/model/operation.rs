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
    /// A denial applies to all operations with this hash. Normally it equals the request hash. For
    /// an HTTP request through a proxy it covers less, so that a slightly different HTTP request,
    /// which has another context, does not evade the denial.
    pub denial_hash: RequestHash,
    /// A digest of the action's `title`, `money` and `diff` in the policy when the operation was
    /// recorded. If those settings have changed since, people see raw values. `None` in an incoming
    /// call.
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

    /// The workspaces whose stops and refusals apply: first the operation's own workspace, then any
    /// [others](Proxied::other_workspaces) that a backend could read from the same URL.
    pub fn workspaces<'a>(
        &'a self,
        proxied: Option<&'a Proxied>,
    ) -> impl Iterator<Item = &'a WorkspaceId> {
        let others = proxied.map_or(&[][..], |proxied| &proxied.other_workspaces);
        [&self.workspace_id].into_iter().chain(others)
    }

    /// The separate denial hash of an operation that came through a proxy. `None` if the denial
    /// hash equals the request hash, as it does for a direct call.
    pub fn own_denial_hash(&self) -> Option<&RequestHash> {
        Some(&self.denial_hash).filter(|hash| **hash != self.request_hash)
    }

    /// Whether both have the same workspace, action and request hash (which covers the context),
    /// and also the same requester and `on_behalf_of`.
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
    /// Whether the route declares everything that the HTTP request contains. If not, a case in the
    /// policy can still lower the quorum, but cannot allow the operation without an approval.
    pub is_fully_declared: bool,
    /// Whether the path, or an unknown part of a gRPC message, could mean more than the context
    /// says. If so, no case applies, not even one with a smaller quorum.
    pub is_ambiguous: bool,
    /// Other workspaces that the backend may act on, such as `w1` for `W1` or `w1.json`.
    pub other_workspaces: Vec<WorkspaceId>,
    /// Whether the workspace comes from the request. The backend may then ignore its case, so a
    /// stop of `Acme` applies to `acme`.
    pub may_ignore_case: bool,
    /// The denial hashes of the other ways in which a backend could read the URL's path. No budget
    /// allows the operation while one of these is in a cooldown, or was recently denied, revoked or
    /// cancelled by a stop.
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
