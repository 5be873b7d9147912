"""Responds to held requests and reports results in an ASGI application, such as FastAPI or Starlette."""

import asyncio
import json
import logging
import math
from collections.abc import Awaitable, Callable

from . import proto, question
from .errors import ApprovalError, Denied, InvalidOperation, Pending, Refused, pending_message
from .exchange import Exchange, Message, Receive, Scope, Send

log = logging.getLogger(__package__)

# Marks a request that an outer HeldMiddleware already watches.
_WATCHED = "approval_client.watched"


class HeldMiddleware:
    """Turns `ApprovalError` into an HTTP response: 202 if the operation is pending, 403 if it was
    denied or refused, 400 if it is invalid, and otherwise 503.

    While an endpoint runs, it also changes how gates and permits behave:

    - If an operation sets no context, `require` refuses a request with a query or a body.
    - A disconnect ends the gate's wait for a decision, which leaves the approval unused.
    - The response decides the result of a permit's `with` block: 409 is a failure, a stream that
      breaks off is unknown, and after 202 your job reports. If the endpoint calls `require` several
      times, this applies to the last call.

    Add it with `add_middleware`, also to each mounted application, because an application turns
    exceptions into a 500 before anything outside sees them.

    Put it outside any idempotency middleware, which then sees an exception and releases its key.
    It would store the response of an exception handler, and replay it after the approval.
    """

    def __init__(self, app: Callable[[Scope, Receive, Send], Awaitable[None]]) -> None:
        self.app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return await self.app(scope, receive, send)
        if scope.get(_WATCHED) or not _runs_on_asyncio():
            return await self._respond(scope, receive, send)

        scope[_WATCHED] = True
        exchange = Exchange(scope, receive, send)
        await exchange.run(lambda: self._respond(scope, exchange.receive, exchange.send))

    async def _respond(self, scope: Scope, receive: Receive, send: Send) -> None:
        started = False

        async def send_and_record(message: Message) -> None:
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


def _runs_on_asyncio() -> bool:
    """Starlette also runs on Trio, whose tasks an Exchange cannot start."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


def _status_and_fields(held: ApprovalError) -> tuple[int, dict[str, object]]:
    match held:
        case Pending():
            fields = _approval_fields("pending_approval", held.approval, held.approval.reason)
            details = {
                "url": held.url,
                "blocked_reason": held.blocked_reason,
                "previous_denial_reason": held.approval.previous_denial_reason,
            }
            fields |= {name: value for name, value in details.items() if value}
            if held.requested_change:
                # The sender of an HTTP request has no way to withdraw.
                fields |= {"change_requested": True, "message": pending_message(held, question.ADVICE)}
            return 202, fields
        case Denied():
            fields = _approval_fields("denied", held.approval, held.reason)
            if held.requested_change:
                fields |= {"change_requested": True, "message": str(held)}
            return 403, fields
        case InvalidOperation():
            return 400, {"status": "invalid", "code": held.reason or "FIELD_INVALID", "message": str(held)}
    log.warning("an operation is held: %s", held)
    if isinstance(held, Refused):
        # The message stays in the log, because it can contain a stop's reason.
        message = "the approval authority refused the call"
        return 403, {"status": "refused", "code": held.reason or "REFUSED", "message": message}
    return 503, {"status": "unavailable", "code": "UNAVAILABLE", "message": "the approval authority is unavailable"}


def _approval_fields(status: str, approval: proto.Approval, reason: str) -> dict[str, object]:
    return {"status": status, "approval_id": approval.id, "action": approval.action, "reason": reason}
