//! Applies the policy to a call, before the gate.

use std::sync::Arc;

use approval_core::{
    approval::{Terms, workspace::Placement},
    error::Error,
};
use approval_engine::auth::{Caller, permissions::Rpc};
use approval_limits::{Limit, MAX_SMALL_BYTES};
use approval_policy::{Requirement, groups_in};

use super::{ApprovalService, require::ParsedRequire};

impl ApprovalService {
    /// Whether and how an operation is gated for a caller. Reads the workspace's placement (its
    /// ancestors and tags) if the caller's role or the terms depend on it.
    pub(super) async fn apply_policy(
        &self,
        caller: &Caller,
        parsed: &ParsedRequire,
    ) -> Result<Requirement, Error> {
        let placement = self.placement_in_scope(caller, parsed).await?;
        if placement.is_none() || parsed.operation.context.as_str().len() <= MAX_SMALL_BYTES {
            return evaluate(caller, parsed, placement);
        }

        // The call's turn ended when it waited for the placement, and so did those of all calls
        // that shared that read.
        let share = self.limiter.share(Limit::LargeRequests, caller.principal());
        let turn = Box::pin(caller.call().wait_in_queue(&share)).await;
        let requirement = evaluate(caller, parsed, placement)?;
        drop(turn);

        // A requester can lengthen its own wait, so the workspace may have left its role's subtree.
        // The executor checks that again under the lock, but only for a gated call. No exemption
        // depends on the placement in any other way, because such a policy is invalid.
        if !matches!(requirement, Requirement::Gated(_)) {
            self.placement_in_scope(caller, parsed).await?;
        }
        Ok(requirement)
    }

    /// Fails unless the caller's role covers the workspace. `None` if neither the role nor the
    /// terms depend on the placement.
    async fn placement_in_scope(
        &self,
        caller: &Caller,
        parsed: &ParsedRequire,
    ) -> Result<Option<Arc<Placement>>, Error> {
        let ParsedRequire { namespace, operation, .. } = parsed;
        let scope = caller.scope_for(Rpc::RequireApproval, namespace).ok_or(Error::RoleMissing)?;
        let role_covers_directly = scope.covers(std::slice::from_ref(&operation.workspace_id));
        if role_covers_directly && !caller.policy().reads_placement(&operation.action) {
            return Ok(None);
        }

        let placement = self.store.placement(namespace, &operation.workspace_id).await?;
        if role_covers_directly || scope.covers(&placement.path) {
            Ok(Some(Arc::new(placement)))
        } else {
            Err(Error::RoleMissing)
        }
    }
}

/// A call with an `approval_id` goes to the gate even if the policy no longer requires an approval.
/// Otherwise that approval would stay unused, and permit the same operation again later.
fn evaluate(
    caller: &Caller,
    parsed: &ParsedRequire,
    placement: Option<Arc<Placement>>,
) -> Result<Requirement, Error> {
    let ParsedRequire { namespace, operation, proxied, reason, consumes, .. } = parsed;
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
                needs_confirmation: false,
                allows_reviewer: true,
                ..caller.policy().base_terms(operation)
            }
        }
        ungated @ (Requirement::Unlisted | Requirement::Exempt) => return Ok(ungated),
    };

    // Replace `{namespace}` in the names of the required groups.
    let approvers_from = groups_in(&terms.approvers_from, namespace);
    Ok(Requirement::Gated(Terms { placement, approvers_from, ..terms }))
}
