"""Finds the requests that a tenant has too few approvers for."""

from database import query

from approval_client import proto


def blocked_reason(approval: proto.Approval) -> str | None:
    """The authority's own `blocked_reason` stays empty here, because it cannot count a group."""
    if approval.state != proto.APPROVAL_STATE_PENDING:
        return None
    approvers = query(
        """WITH RECURSIVE path (id) AS (
            VALUES (?2) UNION SELECT parent_id FROM workspaces JOIN path USING (id) WHERE tenant = ?1
        )
        SELECT is_owner FROM users WHERE tenant = ?1 AND (is_owner OR leads IN path) AND (?3 OR id != ?4)""",
        approval.namespace,
        approval.workspace_id,
        approval.self_approval,
        approval.on_behalf_of,
    )
    if len(approvers) < approval.approvals_required:
        return f"too few approvers: it needs {approval.approvals_required}, and has {len(approvers)}; add an owner"
    # The owners are the only group that the policy names in approvers_from.
    if sum(approver["is_owner"] for approver in approvers) < len(approval.approvers_from):
        return "an owner other than the requester must approve; add an owner"
    return None
