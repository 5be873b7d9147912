//! What a requester may read of an approval.

use approval_api::{names::Principal, proto};
use approval_core::{
    approval::{Annotations, Approval, Operation},
    error::Error,
};
use approval_policy::Policy;

use super::{with_context, without_highlights};

/// Removes the last run from an approval that its requester or a reviewer reads. The title may name
/// the parameters of another requester's operation, or of another action.
pub fn hide_last_run(approval: &mut proto::Approval, reader: &Principal, policy: &Policy) {
    if (approval.requested_by == reader.as_str() || policy.people().is_reviewer(reader))
        && let Some(series) = &mut approval.series
    {
        series.last_run = None;
    }
}

/// Removes the aliases from an approval that a requester reads. They are usually addresses, and an
/// agent could use them to put pressure on its approvers.
pub(crate) fn hide_aliases(approval: &mut proto::Approval) {
    approval.requester_alias.clear();
    approval.closed_by_alias.clear();
    if let Some(follow_up) = &mut approval.follow_up {
        follow_up.actor_alias.clear();
    }
    for verdict in &mut approval.verdicts {
        verdict.approver_alias.clear();
    }
}

/// An approval in the gate's response, which has no annotations, highlights or aliases.
pub(crate) fn for_requester(
    approval: &Approval,
    policy: &Policy,
) -> Result<proto::Approval, Error> {
    let title = policy.title(&approval.request.operation);
    let mut summary = without_highlights(approval, &Annotations::default(), policy, title);
    hide_aliases(&mut summary);
    with_context(summary, approval)
}

/// A denial in the gate's response to a call for `operation`.
///
/// If somebody else made the denied request, the caller learns only the decision. Even the context
/// is the caller's own, because that of a proxied request has its sender's headers.
pub(crate) fn denial_for_requester(
    denial: &Approval,
    operation: &Operation,
    policy: &Policy,
) -> Result<proto::Approval, Error> {
    let mut denied = for_requester(denial, policy)?;
    let Operation { requested_by, on_behalf_of, .. } = &denial.request.operation;
    if *requested_by == operation.requested_by && *on_behalf_of == operation.on_behalf_of {
        return Ok(denied);
    }

    // The other requester may have confirmed their own request.
    denied.verdicts.retain(|verdict| verdict.decision() == proto::Decision::Deny);
    Ok(proto::Approval {
        workspace_id: operation.workspace_id.to_string(),
        action: operation.action.to_string(),
        context: Some(proto::context::object(&operation.context).map_err(Error::internal)?),
        request_hash: operation.request_hash.to_string(),
        title: policy.title(operation),
        id: denied.id,
        namespace: denied.namespace,
        state: denied.state,
        version: denied.version,
        verdicts: denied.verdicts,
        decide_time: denied.decide_time,
        close_time: denied.close_time,
        closed_by: denied.closed_by,
        close_reason: denied.close_reason,
        cooldown_end_time: denied.cooldown_end_time,
        change_requested: denied.change_requested,
        ..Default::default()
    })
}
