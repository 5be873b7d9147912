"""Gates the endpoints of a FastAPI application."""

from collections.abc import AsyncIterator, Callable
from typing import Annotated, Any

from fastapi import Depends, HTTPException, Request

from .asgi import response_started
from .errors import ApprovalError
from .gate import AsyncGate, AsyncPermit
from .operation import Operation


def gated(gate: AsyncGate, operation: Callable[..., Any]) -> Callable[..., AsyncIterator[AsyncPermit]]:
    """A dependency for endpoints that may run only with an approval.

    `operation` returns the operation for a request. It is a dependency itself, so it can take
    path parameters, the body and the authenticated user. Have it take everything that determines
    what the endpoint does, so that an invalid request consumes no approval.

    It reports that the operation succeeded. A 4xx HTTPException means "failed", any other
    exception "unknown". Add `approval_client.asgi.HeldMiddleware` to respond to held requests.
    """

    async def permitted(
        request: Request, resolved: Annotated[Operation, Depends(operation)]
    ) -> AsyncIterator[AsyncPermit]:
        if response_started(request.scope):
            raise ApprovalError("the response has already been sent")
        async with await gate.require(resolved) as permit:
            try:
                yield permit
            except HTTPException as refusal:
                if refusal.status_code < 500:
                    permit.result_on_exception = "failed"
                raise

    return permitted
