"""Builds the requests that both gates check before they send them."""

import enum
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final, Literal, TypedDict

from . import proto
from .errors import InvalidOperation
from .fields import build

Decision = Literal["approve", "deny"]
DECISIONS = {"approve": proto.DECISION_APPROVE, "deny": proto.DECISION_DENY}

OperationResult = Literal["succeeded", "failed", "unknown"]
_RESULTS = {
    "succeeded": proto.OPERATION_RESULT_SUCCEEDED,
    "failed": proto.OPERATION_RESULT_FAILED,
    "unknown": proto.OPERATION_RESULT_UNKNOWN,
}


def result_of(name: OperationResult) -> proto.OperationResult:
    """Raises InvalidOperation for an unknown name."""
    if not isinstance(name, str) or name not in _RESULTS:
        raise InvalidOperation(f"result must be one of {', '.join(map(repr, _RESULTS))}")
    return _RESULTS[name]


class Root(enum.Enum):
    """The type of ROOT."""

    ROOT = "root"


ROOT: Final = Root.ROOT
"""In place of a parent: the workspace is a root of the tree."""


@dataclass(frozen=True, kw_only=True)
class ShownApproval:
    """Identifies the request that an approver saw. Their page sends it back with the verdict."""

    id: str
    request_hash: str
    last_run_id: str = ""
    """`series.last_run.id`, if the approval has one."""
    namespace: str = "default"
    """Take it from the user's session."""


class ApprovalFilters(TypedDict, total=False):
    """The fields of ListApprovalsRequest. An empty filter matches everything."""

    namespace: str
    workspace_ids: list[str]
    include_descendants: bool
    states: Sequence[proto.ApprovalState]
    actions: list[str]
    person: str
    """Part of the name of a requester or an approver."""
    on_behalf_of: str
    """Must match exactly."""
    start_time: datetime
    end_time: datetime
    """Exclusive."""
    budget_uses: proto.BudgetUses
    before_id: str
    id_suffix: str
    """The last 4 to 32 digits of an id. Servers before 0.3.0 ignore it."""
    page_size: int
    """Default: 50. At most 500."""
    page_token: str


def decide_request(
    shown: proto.Approval | ShownApproval, decision: Decision, reason: str, allow_retry: bool
) -> proto.DecideRequest:
    if decision not in DECISIONS:
        raise InvalidOperation('decision must be "approve" or "deny"')
    # The authority skips the comparison if the hash is empty.
    if decision == "approve" and not shown.request_hash:
        raise InvalidOperation("request_hash is empty: pass the hash that the approver was shown")
    return build(
        proto.DecideRequest,
        namespace=shown.namespace,
        approval_id=shown.id,
        request_hash=shown.request_hash,
        last_run_id=shown.last_run_id if isinstance(shown, ShownApproval) else shown.series.last_run.id,
        decision=DECISIONS[decision],
        reason=reason,
        allow_retry=allow_retry,
    )


def put_workspace_request(
    namespace: str, workspace_id: str, parent_id: str | Root, display_name: str, tags: Sequence[str] | None
) -> proto.PutWorkspaceRequest:
    if parent_id is ROOT:
        parent_id = ""
    elif not parent_id:
        raise InvalidOperation("parent_id is empty: set it to the parent, or to ROOT")
    workspace = build(
        proto.Workspace, namespace=namespace, id=workspace_id, parent_id=parent_id, display_name=display_name
    )
    if isinstance(tags, str):
        raise InvalidOperation("tags must be a list of names")
    if tags is not None:
        workspace.tags.CopyFrom(build(proto.WorkspaceTags, names=tags))
    return proto.PutWorkspaceRequest(workspace=workspace)
