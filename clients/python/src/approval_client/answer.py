"""Validates the authority's response. It permits an operation only if every field is known and
matches the request.
"""

from typing import Any

from . import proto
from .errors import Denied, InvalidResponse, Pending


def validate_response(
    request: proto.RequireApprovalRequest, request_hash: str, response: proto.RequireApprovalResponse
) -> proto.Approval | None:
    """The consumed approval, or None if the policy requires none. Raises ApprovalError for every
    other response.
    """
    outcome = response.outcome
    if not response.HasField("approval"):
        if outcome == proto.OUTCOME_NOT_REQUIRED:
            return None
        raise _invalid("it has no approval")

    approval = response.approval
    check_operation(request, request_hash, approval)
    if outcome == proto.OUTCOME_PENDING:
        raise Pending(approval, response.url, response.blocked_reason)
    if outcome == proto.OUTCOME_DENIED:
        raise Denied(approval, response.retry_after.ToTimedelta().total_seconds())
    if outcome != proto.OUTCOME_APPROVED:
        raise _invalid(f"outcome {outcome} is unknown, or includes an approval although none is required")

    if request.approval_id not in ("", approval.id):
        raise _invalid("its approval is not the requested one")
    if approval.state != proto.APPROVAL_STATE_CONSUMED:
        raise _invalid("its approval was not consumed")
    # Anyone who requests the same operation sees its denial, but only the requester sees a
    # permission.
    if approval.on_behalf_of != request.on_behalf_of:
        raise _invalid("its approval was requested on behalf of someone else")
    return approval


def check_operation(request: proto.RequireApprovalRequest, request_hash: str, approval: proto.Approval) -> None:
    """Raises InvalidResponse if an approval is for another operation."""
    operation = (approval.namespace, approval.workspace_id, approval.action, approval.request_hash)
    if not approval.id or operation != (request.namespace, request.workspace_id, request.action, request_hash):
        raise _invalid("its approval is for another operation")


def approval_of(response: Any) -> proto.Approval:
    """Raises InvalidResponse if the response has none."""
    if not response.HasField("approval"):
        raise _invalid("it has no approval")
    approval: proto.Approval = response.approval
    return approval


def workspace_of(response: proto.PutWorkspaceResponse) -> proto.Workspace:
    """Raises InvalidResponse if the response has none."""
    if not response.HasField("workspace"):
        raise _invalid("it has no workspace")
    return response.workspace


def _invalid(why: str) -> InvalidResponse:
    return InvalidResponse(f"the authority's response is invalid: {why}")
