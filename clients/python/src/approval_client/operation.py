"""An operation, and the request for its approval."""

import enum
import json
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple

from google.protobuf import json_format

from . import proto
from .context import canonical, hash_canonical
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


class ValidOperation(NamedTuple):
    """An operation that has passed the checks, with its request."""

    request: proto.RequireApprovalRequest
    request_hash: str
    sent: Operation
    """The operation with a copy of the request's context, because the caller's values may change."""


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


def request_for(operation: Operation) -> ValidOperation:
    """The request for an operation, without an idempotency key. Raises InvalidOperation if it is invalid."""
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

    # The caller's values are read only once, so the request, the hash and the copy cannot differ.
    copy = json.loads(context_json, object_pairs_hook=_unique_fields)
    request = proto.RequireApprovalRequest(**fields)
    request.context.SetInParent()
    request.context.update(copy)

    request_hash = hash_canonical(operation.workspace_id, operation.action, context_json)
    sent = operation if operation.context is None else replace(operation, context=copy)
    return ValidOperation(request, request_hash, sent)


def _unique_fields(pairs: list[tuple[str, object]]) -> dict[str, object]:
    """A mapping such as HTTP headers can repeat a key, and approvers would see only one of its values."""
    fields = dict(pairs)
    if len(fields) < len(pairs):
        raise json_format.ParseError("the context has a duplicate key")
    return fields
