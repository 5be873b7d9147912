"""The HTTP request and response within which a gate is called. `HeldMiddleware` provides it."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, MutableMapping
from concurrent.futures import Future
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from .errors import InvalidOperation
from .operation import Operation
from .requests import OperationResult

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]

Report = tuple[OperationResult, str]
"""A result and its detail."""

# A disconnect arrives only after the body, so a wait reads this much of it ahead of the endpoint.
_MAX_READ_AHEAD_BYTES = 1 << 20

# gRPC and Connect streams answer a failure with status 200.
_RPC_CONTENT_TYPES = (b"application/grpc", b"application/connect+")

_UNCOVERED_INPUT = (
    "the request has a query or a body, but the operation sets no context, so an approval would not cover them: "
    "put the parameters into the context, or set an empty context if the handler ignores them"
)

_CURRENT: ContextVar[Exchange | None] = ContextVar("approval_exchange", default=None)


def current() -> Exchange | None:
    """The exchange of the running endpoint. None in a stream or a background task, whose response has begun."""
    exchange = _CURRENT.get()
    return exchange if exchange and exchange.is_open else None


@dataclass
class _EndedBlock:
    """The `with` block of a permit, whose result is not reported yet."""

    number: int
    own_report: Report
    send: Callable[[Report], Awaitable[None]]


class Exchange:
    """Watches one request and its response. Pass `receive` and `send` to the application."""

    def __init__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self._receive, self._send = receive, send
        self._loop = asyncio.get_running_loop()
        self._receiving = asyncio.Lock()
        self._read_ahead: deque[Message] = deque()
        self._blocks: list[_EndedBlock] = []

        headers = dict(scope["headers"])
        has_body = b"transfer-encoding" in headers or bool(headers.get(b"content-length", b"").strip(b"0"))
        self._has_input = has_body or bool(scope.get("query_string"))
        self._is_rpc = headers.get(b"content-type", b"").lower().startswith(_RPC_CONTENT_TYPES)

        self._calls = 0
        self._status: int | None = None
        self._is_disconnected = False
        self._is_complete = False
        self._has_ended = False

    @property
    def is_open(self) -> bool:
        """Whether the response has yet to begin."""
        return self._status is None and not self._has_ended

    async def run(self, handle: Callable[[], Awaitable[None]]) -> None:
        """Handles the request, and then reports the results of its permits."""
        token = _CURRENT.set(self)
        try:
            await handle()
        except BaseException:
            # Starlette's BaseHTTPMiddleware ends a stream that broke off before it raises.
            self._is_complete = False
            raise
        finally:
            _CURRENT.reset(token)
            self._has_ended = True
            for block in self._blocks:
                if report := self._report_for(block):
                    await block.send(report)

    async def receive(self) -> Message:
        async with self._receiving:
            return self._read_ahead.popleft() if self._read_ahead else await self._next_message()

    async def send(self, message: Message) -> None:
        if message["type"] == "http.response.start":
            self._status = message["status"]
        await self._send(message)
        if message["type"] in ("http.response.body", "http.response.pathsend") and not message.get("more_body"):
            self._is_complete = True

    def begin_call(self, operation: Operation) -> int:
        """Numbers a call to the gate. Raises InvalidOperation if its approval would not cover the request."""
        self._calls += 1
        if operation.context is None and self._has_input:
            raise InvalidOperation(_UNCOVERED_INPUT)
        return self._calls

    def defer(self, number: int, own_report: Report, send: Callable[[Report], Awaitable[None]]) -> None:
        """Reports the result of a call's block once the response has ended."""
        self._blocks.append(_EndedBlock(number, own_report, send))

    @contextmanager
    def watch_client(self) -> Iterator[Future[None]]:
        """A future that is done when the client has disconnected. Any thread may call this."""
        disconnected = asyncio.run_coroutine_threadsafe(self._until_disconnect(), self._loop)
        try:
            yield disconnected
        finally:
            disconnected.cancel()

    async def _until_disconnect(self) -> None:
        while not self._is_disconnected and self._read_ahead_bytes() < _MAX_READ_AHEAD_BYTES:
            async with self._receiving:
                if not self._is_disconnected:
                    self._read_ahead.append(await self._next_message())
        # Servers also announce a disconnect after the response, which must not end a task that outlives it.
        if not (self._is_disconnected and self.is_open):
            await self._loop.create_future()

    def _read_ahead_bytes(self) -> int:
        return sum(len(message.get("body", b"")) for message in self._read_ahead)

    async def _next_message(self) -> Message:
        message = await self._receive()
        # With HTTP/2, no header has to announce a body.
        self._has_input |= bool(message.get("body"))
        self._is_disconnected |= message["type"] == "http.disconnect"
        return message

    def _report_for(self, block: _EndedBlock) -> Report | None:
        # The response is about the endpoint's last operation, which may even have been held.
        if block.number < self._calls:
            return block.own_report
        if self._status is None:
            return "unknown", "the handler did not respond"

        report = _report_for_response(self._status, self._is_complete, self._is_rpc)
        has_swallowed_exception = block.own_report[0] != "succeeded" and report and report[0] == "succeeded"
        return block.own_report if has_swallowed_exception else report


def _report_for_response(status: int, is_complete: bool, is_rpc: bool) -> Report | None:
    """None if the operation has not ended."""
    detail = f"HTTP {status}"
    if is_rpc:
        return "unknown", f"{detail}, the RPC's result was not read"
    # The handler has queued a job, which can report its own result.
    if status == 202:
        return None
    # 207 can list failures in its body. A call that timed out or was cancelled may have run.
    if status in (207, 408, 499):
        return "unknown", detail
    if 200 <= status < 300 or status == 303:
        return ("succeeded", detail) if is_complete else ("unknown", f"{detail}, the response did not complete")
    return "failed" if 400 <= status < 500 else "unknown", detail
