"""Gates the endpoints of a FastAPI application."""

from collections.abc import AsyncIterator, Callable
from typing import Annotated, Any

from fastapi import Depends, HTTPException, Request
from fastapi.responses import JSONResponse

from .gate import AsyncGate, AsyncPermit
from .held import Denied, Held, Pending, Unavailable
from .operation import Operation


def gated(gate: AsyncGate, operation: Callable[..., Any]) -> Callable[..., AsyncIterator[AsyncPermit]]:
    """A dependency for endpoints that may run only with an approval.

    `operation` returns the operation for a request. It is a dependency itself, so it can take
    path parameters, the body and the authenticated user. Have it take everything that determines
    what the endpoint does, so that an invalid request consumes no approval.

    It reports that the operation succeeded. A 4xx HTTPException means "failed", any other
    exception "unknown".
    """

    async def permitted(named: Annotated[Operation, Depends(operation)]) -> AsyncIterator[AsyncPermit]:
        async with await gate.require(named) as permit:
            try:
                yield permit
            except HTTPException as refusal:
                if refusal.status_code < 500:
                    permit.after_exception = "failed"
                raise

    return permitted


async def respond(_: Request, held: Exception) -> JSONResponse:
    """The response to a request whose operation is held. Register it:
    `app.add_exception_handler(Held, respond)`.
    """
    match held:
        case Pending(approval=approval):
            return _about(202, "pending_approval", approval, approval.reason)
        case Denied(approval=approval):
            response = _about(403, "denied", approval, held.reason)
            # Rounded up, because a client that returns too early is refused again.
            response.headers["retry-after"] = str(int(-(-held.retry_after // 1)))
            return response
        case Unavailable(fault="invalid"):
            return JSONResponse({"status": "invalid", "reason": str(held)}, 400)
        case Held():
            reason = "the approval authority gave no valid answer"
            return JSONResponse({"status": "unavailable", "reason": reason}, 503)
    raise held


def _about(status_code: int, status: str, approval: Any, reason: str) -> JSONResponse:
    body = {"status": status, "approval_id": approval.id, "action": approval.action, "reason": reason}
    return JSONResponse(body, status_code)
