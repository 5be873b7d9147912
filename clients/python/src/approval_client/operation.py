"""An operation, and the request for its approval."""

import enum
import json
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from google.protobuf import json_format

from . import proto
from .context import canonical, request_hash
from .errors import InvalidOperation
from .fields import type_problems


class Nobody(enum.Enum):
    """The type of NOBODY."""

    NOBODY = "nobody"


NOBODY: Final = Nobody.NOBODY
"""In place of a user: the backend acts for itself."""


@dataclass(frozen=True, kw_only=True)
class Operation:
    """An operation that may need an approval. Its approval covers exactly these values, except the
    reason.
    """

    workspace_id: str
    action: str
    on_behalf_of: str | Nobody
    """The requesting user, under the name that they would approve with, or NOBODY. Each user needs
    their own approval, and cannot approve it themselves.
    """
    context: Mapping[str, object] | None = None
    """The parameters that decide what the operation does, as JSON. Default: none."""
    reason: str = ""
    """Why the operation is wanted, for approvers to read."""
    namespace: str = "default"
    """The namespace, if the authority serves several."""


def approval_request_for(request: proto.RequireApprovalRequest) -> proto.PrepareApprovalRequest:
    """The request that only asks for approval, without consuming it."""
    return proto.PrepareApprovalRequest(
        namespace=request.namespace,
        workspace_id=request.workspace_id,
        action=request.action,
        reason=request.reason,
        context=request.context,
        on_behalf_of=request.on_behalf_of,
    )


def request_for(operation: Operation) -> tuple[proto.RequireApprovalRequest, str]:
    """The request for an operation, without an idempotency key, and its hash. Raises
    InvalidOperation if it is invalid.
    """
    fields: dict[str, Any] = {
        "namespace": operation.namespace,
        "workspace_id": operation.workspace_id,
        "action": operation.action,
        "reason": operation.reason,
        "on_behalf_of": "" if operation.on_behalf_of is NOBODY else operation.on_behalf_of,
    }

    problems = type_problems(proto.RequireApprovalRequest, fields)
    if operation.on_behalf_of == "":
        problems.append("on_behalf_of is empty: set it to the user, or to NOBODY")
    if operation.namespace == "":
        problems.append("namespace is empty: set it to the tenant, or omit it")
    context = {} if operation.context is None else operation.context
    try:
        context_json = canonical(context)
    except ValueError as error:
        problems.append(f"context {error}")
    if problems:
        raise InvalidOperation(f"invalid operation: {'; '.join(problems)}")

    request = proto.RequireApprovalRequest(**fields)
    json_format.Parse(context_json, request.context)
    return request, request_hash(operation.workspace_id, operation.action, json.loads(context_json))


def as_sent(operation: Operation, request: proto.RequireApprovalRequest) -> Operation:
    """The operation with a copy of its request's context, because the caller's values may change."""
    if operation.context is None:
        return operation
    # Protobuf has only floats. The canonical form turns whole numbers back into integers.
    return replace(operation, context=json.loads(canonical(json_format.MessageToDict(request.context))))
