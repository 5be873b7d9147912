"""Responds to held requests in an ASGI application, such as FastAPI or Starlette."""

import json
import logging
import math
from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any

from . import proto
from .errors import ApprovalError, Denied, InvalidOperation, Pending, Refused

log = logging.getLogger(__package__)

_Scope = MutableMapping[str, Any]
_Message = MutableMapping[str, Any]
_Receive = Callable[[], Awaitable[_Message]]
_Send = Callable[[_Message], Awaitable[None]]


class HeldMiddleware:
    """Turns `ApprovalError` into an HTTP response: 202 if the operation is pending, 403 if it was
    denied or refused, 400 if it is invalid, and otherwise 503.

    Add it with `add_middleware`, also to each mounted application, because an application turns
    exceptions into a 500 before anything outside sees them.

    Put it outside any idempotency middleware, which then sees an exception and releases its key.
    It would store the response of an exception handler, and replay it after the approval.
    """

    def __init__(self, app: Callable[[_Scope, _Receive, _Send], Awaitable[None]]) -> None:
        self.app = app

    async def __call__(self, scope: _Scope, receive: _Receive, send: _Send) -> None:
        if scope["type"] != "http":
            return await self.app(scope, receive, send)
        started = False

        async def send_and_record(message: _Message) -> None:
            nonlocal started
            started = started or message["type"] == "http.response.start"
            await send(message)

        try:
            await self.app(scope, receive, send_and_record)
        except ApprovalError as held:
            if started:
                raise
            status, fields = _status_and_fields(held)
            body = json.dumps(fields).encode()
            headers = [(b"content-type", b"application/json"), (b"content-length", b"%d" % len(body))]
            if isinstance(held, Denied):
                # Rounded up, because a client that returns too early is refused again.
                headers.append((b"retry-after", b"%d" % math.ceil(held.retry_after)))
            await send({"type": "http.response.start", "status": status, "headers": headers})
            await send({"type": "http.response.body", "body": body})


def _status_and_fields(held: ApprovalError) -> tuple[int, dict[str, str]]:
    match held:
        case Pending():
            fields = _approval_fields("pending_approval", held.approval, held.approval.reason)
            details = {
                "url": held.url,
                "blocked_reason": held.blocked_reason,
                "previous_denial_reason": held.approval.previous_denial_reason,
            }
            return 202, fields | {name: value for name, value in details.items() if value}
        case Denied():
            return 403, _approval_fields("denied", held.approval, held.reason)
        case InvalidOperation():
            return 400, {"status": "invalid", "code": held.reason or "FIELD_INVALID", "message": str(held)}
    log.warning("an operation is held: %s", held)
    if isinstance(held, Refused):
        # The message stays in the log, because it can contain a stop's reason.
        message = "the approval authority refused the call"
        return 403, {"status": "refused", "code": held.reason or "REFUSED", "message": message}
    return 503, {"status": "unavailable", "code": "UNAVAILABLE", "message": "the approval authority is unavailable"}


def _approval_fields(status: str, approval: proto.Approval, reason: str) -> dict[str, str]:
    return {"status": status, "approval_id": approval.id, "action": approval.action, "reason": reason}
