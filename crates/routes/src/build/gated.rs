//! What a gated route or tool makes of a request.

use approval_api::{
    digest::{Context, RequestHash},
    names::{Action, Namespace, OnBehalfOf, Principal, Text, WorkspaceId},
};
use approval_core::approval::{Operation, Proxied};

use crate::Wait;

/// A request that needs an approval.
#[derive(Clone, Debug, PartialEq)]
pub struct GatedRequest {
    pub namespace: Namespace,
    pub workspace_id: WorkspaceId,
    /// As in [`Proxied::other_workspaces`].
    pub other_workspaces: Vec<WorkspaceId>,
    /// As in [`Proxied::may_ignore_case`].
    pub may_ignore_case: bool,
    pub action: Action,
    /// Everything that the approval is bound to.
    pub context: Context,
    /// A denial applies to all requests with this hash.
    pub denial_hash: RequestHash,
    /// As in [`Proxied::other_denial_hashes`].
    pub other_denial_hashes: Vec<RequestHash>,
    /// The values that the route neither reads nor ignores, such as `query:force`. No case allows
    /// a request that has any. The sender chose their names, so escape them.
    pub undeclared: Vec<String>,
    /// As in [`Proxied::is_ambiguous`].
    pub is_ambiguous: bool,
    /// A summary of the request, for approvers.
    pub reason: Text,
    /// How long the request waits for a decision if it is held.
    pub wait: Wait,
    /// Whether the backend recognises a repeated `Idempotency-Key` itself.
    pub idempotent: bool,
}

impl GatedRequest {
    /// The operation, if this principal asks for it.
    pub fn operation(&self, requester: Principal, on_behalf_of: Option<OnBehalfOf>) -> Operation {
        let workspace_id = self.workspace_id.clone();
        let action = self.action.clone();
        let operation =
            Operation::new(workspace_id, action, self.context.clone(), requester, on_behalf_of);
        Operation { denial_hash: self.denial_hash, ..operation }
    }

    /// The facts that the policy and the gate need besides the operation.
    pub fn proxied(&self) -> Proxied {
        Proxied {
            is_fully_declared: self.undeclared.is_empty(),
            is_ambiguous: self.is_ambiguous,
            other_workspaces: self.other_workspaces.clone(),
            may_ignore_case: self.may_ignore_case,
            other_denial_hashes: self.other_denial_hashes.clone(),
        }
    }
}
