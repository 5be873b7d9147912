//! Applies the policy to a call, before the gate.

use std::sync::Arc;

use approval_core::{
    approval::{Operation, Terms},
    error::Error,
};
use approval_engine::{
    auth::{Caller, permissions::Rpc},
    turns::{Class, MAX_SMALL_BYTES},
};
use approval_policy::{Requirement, groups_in};

use super::{ApprovalService, require::ParsedRequire};

impl ApprovalService {
    /// Whether and how an operation is gated for a caller. Reads the workspace's placement (its
    /// ancestors and tags) if the caller's role or the terms depend on it.
    ///
    /// A call with an `approval_id` goes to the gate even if the policy no longer requires an
    /// approval. Otherwise that approval would stay unused, and permit the same operation again
    /// later.
    pub(super) async fn apply_policy(
        &self,
        caller: &Caller,
        parsed: &ParsedRequire,
    ) -> Result<Requirement, Error> {
        let ParsedRequire { namespace, operation, proxied, reason, consumes, .. } = parsed;
        let Operation { workspace_id, action, .. } = operation;

        let scope = caller.scope_for(Rpc::RequireApproval, namespace).ok_or(Error::RoleMissing)?;
        let role_covers_directly = scope.covers(std::slice::from_ref(workspace_id));
        let placement = if !role_covers_directly || caller.policy().reads_placement(action) {
            Some(Arc::new(self.store.placement(namespace, workspace_id).await?))
        } else {
            None
        };
        if !role_covers_directly
            && !placement.as_ref().is_some_and(|placement| scope.covers(&placement.path))
        {
            return Err(Error::RoleMissing);
        }

        // The call's turn ended when it waited for the placement, and so did those of all calls
        // that shared that read.
        let _turn = if placement.is_some() && operation.context.as_str().len() > MAX_SMALL_BYTES {
            let queue = self.turns.queue(caller.principal(), Class::Write);
            Some(Box::pin(queue.turn()).await)
        } else {
            None
        };

        let terms = match caller.policy().requirement(
            operation,
            proxied.as_ref(),
            reason,
            placement.as_deref(),
        )? {
            Requirement::Gated(terms) => terms,
            Requirement::Unlisted | Requirement::Exempt if consumes.named().is_some() => {
                // Use the weakest terms, so that the gate doesn't cancel the named approval for a
                // stricter policy. No request can get these terms, because a call with an
                // `approval_id` never creates a request.
                Terms {
                    approvals_required: 1,
                    approvers_from: [].into(),
                    self_approval: true,
                    ..caller.policy().base_terms(operation)
                }
            }
            ungated @ (Requirement::Unlisted | Requirement::Exempt) => return Ok(ungated),
        };

        // Replace `{namespace}` in the names of the required groups.
        let approvers_from = groups_in(&terms.approvers_from, namespace);
        Ok(Requirement::Gated(Terms { placement, approvers_from, ..terms }))
    }
}
