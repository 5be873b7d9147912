"""Validates the authority's response. It permits an operation only if every field is known and
matches the request.
"""

from . import proto
from .held import Denied, Pending, Unavailable


def read(
    asked: proto.RequireApprovalRequest, request_hash: str, answer: proto.RequireApprovalResponse
) -> proto.Approval | None:
    """The consumed approval, or None if the policy requires none. Raises Held for every other
    answer.
    """
    outcome = answer.outcome
    if not answer.HasField("approval"):
        if outcome == proto.OUTCOME_NOT_REQUIRED:
            return None
        raise _untrue("it has no approval")
    approval = answer.approval
    check_operation(asked, request_hash, approval)
    if outcome == proto.OUTCOME_PENDING:
        raise Pending(approval, answer.url)
    if outcome == proto.OUTCOME_DENIED:
        raise Denied(approval, answer.retry_after.ToTimedelta().total_seconds())
    if outcome != proto.OUTCOME_APPROVED:
        raise _untrue(f"outcome {outcome} is unknown, or includes an approval although none is required")
    if asked.approval_id not in ("", approval.id):
        raise _untrue("its approval is not the requested one")
    if approval.state != proto.APPROVAL_STATE_CONSUMED:
        raise _untrue("its approval was not consumed")
    # Anyone who requests the same operation sees its denial, but only the requester sees a
    # permission.
    if approval.on_behalf_of != asked.on_behalf_of:
        raise _untrue("its approval was requested on behalf of someone else")
    return approval


def check_operation(asked: proto.RequireApprovalRequest, request_hash: str, approval: proto.Approval) -> None:
    """Raises Unavailable if an approval is for another operation."""
    about = (approval.namespace, approval.workspace_id, approval.action, approval.request_hash)
    if not approval.id or about != (asked.namespace, asked.workspace_id, asked.action, request_hash):
        raise _untrue("its approval is for another operation")


def _untrue(why: str) -> Unavailable:
    return Unavailable("untrue", f"the authority's response is invalid: {why}")
