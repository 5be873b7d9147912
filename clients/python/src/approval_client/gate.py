"""The gates, for threads and for asyncio."""

import asyncio
import copy
import logging
import sys
import threading
import time
import uuid
from collections.abc import Sequence
from concurrent.futures import Future
from contextlib import AbstractContextManager, nullcontext, suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Self
from weakref import WeakSet

import grpc
import grpc.aio
from google.protobuf.message import Message

from . import exchange, proto, tokens
from .answer import check_operation, validate_response
from .async_methods import AsyncMethods
from .channels import Channels
from .errors import ApprovalError, Closed, InvalidOperation
from .exchange import Exchange, Report
from .fields import build
from .methods import Methods
from .operation import Operation, ValidOperation, approval_request_for, request_for
from .requests import OperationResult, result_of
from .servers import METHODS, Attempts, Servers
from .subscription import AsyncSubscription, Subscription, close_channel
from .tls import Tls

log = logging.getLogger(__package__)


class _Gate:
    """The base class of both gates."""

    def __init__(
        self,
        urls: str | Sequence[str],
        token_file: str | Path | None = None,
        *,
        token: tokens.Token | None = None,
        tls: Tls | None = None,
        allow_plaintext: bool = False,
        keep_order: bool = False,
        deadline: float = 10.0,
        wait: float = 0.0,
    ) -> None:
        """Creates a gate to the servers of one authority, which need not be running yet. Raises
        ValueError if a setting is invalid.

        `token_file` is read for each call: to renew the token, replace the file. Or pass `token`,
        as a string or as a function that returns the current one.
        `allow_plaintext` allows non-TLS URLs to other hosts, for a service mesh that encrypts
        the connection. `deadline` is the maximum duration of a call in seconds, including
        retries. `wait` is how many of those seconds the authority may wait for a decision: at
        most 60, and in effect at most four fifths of them. The gate shuffles `urls` once, so that
        gates spread their load, unless `keep_order` is set.
        """
        if token is not None and token_file is not None:
            raise ValueError("pass either token or token_file")
        if token is not None:
            token = tokens.checked(token)
        elif token_file is not None:
            token = tokens.TokenFile(token_file)
        self._servers = Servers(
            urls, token, tls=tls, allow_plaintext=allow_plaintext, keep_order=keep_order, deadline=deadline, wait=wait
        )

        self._channels: dict[asyncio.AbstractEventLoop | None, Channels] = {}
        self._subscriptions: WeakSet[Any] = WeakSet()
        # The gates that this one was made from, and the `closed` events of those made from it.
        self._origins: tuple[_Gate, ...] = ()
        self._derived: WeakSet[threading.Event] = WeakSet()
        # Guards these collections, so that `close` misses nothing.
        self._lock = threading.RLock()

    def with_token(self, token: tokens.Token) -> Self:
        """A gate that calls with another token, such as that of a signed-in user. It shares this
        gate's connections, so make one for each call. You need not close it.
        """
        gate = copy.copy(self)
        gate._servers = copy.copy(self._servers)
        gate._servers.token = tokens.checked(token)
        gate._servers.closed = threading.Event()
        gate._origins = (self, *self._origins)
        gate._subscriptions, gate._derived = WeakSet(), WeakSet()
        with self._lock:
            for origin in gate._origins:
                origin._derived.add(gate._servers.closed)
            if self._servers.closed.is_set():
                gate._servers.closed.set()
        return gate

    def _method(
        self, api: Any, connection: int, request: Message, loop: asyncio.AbstractEventLoop | None = None
    ) -> Any:
        with self._lock:
            self._servers.check_open()
            # Channels for asyncio belong to a loop, and some agent frameworks start a loop for
            # each call.
            if loop not in self._channels:
                for closed in [other for other in tuple(self._channels) if other and other.is_closed()]:
                    self._channels.pop(closed, None)
            channel = self._channels.setdefault(loop, Channels(api)).get(self._servers, connection)
            path, response = METHODS[request.DESCRIPTOR.full_name]
            return channel.unary_unary(path, type(request).SerializeToString, response.FromString)

    def _take_unused_channels(self, loop: asyncio.AbstractEventLoop | None = None) -> list[Any]:
        with self._lock:
            channels = self._channels.get(loop)
            return channels.take_unused() if channels else []

    def _track(self, subscription: Subscription | AsyncSubscription) -> None:
        with self._lock:
            for gate in (self, *self._origins):
                gate._subscriptions.add(subscription)

    def _mark_closed(self) -> list[Any]:
        """Refuses new calls, and returns the subscriptions to close."""
        with self._lock:
            for closed in (self._servers.closed, *self._derived):
                closed.set()
            return list(self._subscriptions)


def _pause_seconds(response: proto.RequireApprovalResponse, wait: float, started: float) -> float:
    """A busy server ignores `wait`. A pending call still takes a second, so that a loop cannot spin."""
    if response.outcome != proto.OUTCOME_PENDING:
        return 0
    return max(started + min(wait, 1) - time.monotonic(), 0)


def _require_request(operation: Operation, approval_id: str | None, key: str | None) -> ValidOperation:
    """Like `request_for`, with the approval's id and the idempotency key of one attempt."""
    if approval_id == "":
        raise InvalidOperation("approval_id is empty: pass an id, or None")
    if key == "":
        raise InvalidOperation("idempotency_key is empty: pass a random key, or None")
    if key and not approval_id:
        raise InvalidOperation("idempotency_key needs an approval_id")
    valid = request_for(operation)
    attempt = build(
        proto.RequireApprovalRequest,
        approval_id="" if approval_id is None else approval_id,
        idempotency_key=str(uuid.uuid4()) if key is None else key,
    )
    valid.request.MergeFrom(attempt)
    return valid


def _may_wait(first_response: proto.RequireApprovalResponse, wait: float) -> bool:
    """Within an HTTP request, the first call never waits, and a disconnect doesn't cancel it, because
    it may be consuming an approval that was given earlier. Only a second call waits.
    """
    return bool(wait) and first_response.outcome == proto.OUTCOME_PENDING


class _Permit:
    """Permission to execute one operation, once."""

    def __init__(self, gate: Any, operation: Operation, approval: proto.Approval | None, replayed: bool) -> None:
        self._gate = gate
        self._entered = threading.Lock()
        # The HTTP request whose response decides the result, and the number of its call to the gate.
        self._exchange: tuple[Exchange, int] | None = None
        self.is_reported = False
        """Whether the result was reported, or needs no report."""
        self.report_on_exit: tuple[OperationResult, str] = ("succeeded", "no exception was raised")
        """The result and detail that a `with` block reports if it ends without an exception."""
        self.operation = operation
        """The operation to execute. Its context is a copy of the JSON that was sent."""
        self.approval = approval
        """The approval that was used. None if the policy requires none."""
        self.replayed = replayed
        """Whether the authority had already allowed a call with this idempotency key. If the key is
        your own, the operation may have run. Otherwise, only a response was lost.
        """

    def for_tool(self) -> Self:
        """Makes the `with` block report its own result, even within an HTTP request. Returns the permit."""
        self._exchange = None
        return self

    async def _send_async(self, report: Report) -> None:
        raise NotImplementedError

    def _enter(self) -> None:
        if self.is_reported or not self._entered.acquire(blocking=False):
            raise Closed("this permit was already used: call require for each attempt", "NOT_APPROVED", "CONSUMED")

    def _report(self, result: OperationResult, detail: str = "") -> proto.ReportResultRequest | None:
        """The request that reports a result. None if no approval was used."""
        self.is_reported = True
        if self.approval is None:
            return None
        return proto.ReportResultRequest(
            namespace=self.approval.namespace, approval_id=self.approval.id, result=result_of(result), detail=detail
        )

    def _exit_report(self, error: type[BaseException] | None) -> Report | None:
        """The report at the end of a `with` block. None if the block has reported a result itself, or
        if that is left to the HTTP response.
        """
        if self.is_reported:
            return None
        # The exception's text can hold secrets.
        report: Report = self.report_on_exit if error is None else ("unknown", "an exception was raised")
        if self._exchange and self._exchange[0].is_open:
            self._exchange[0].defer(self._exchange[1], report, self._send_async)
            return None
        return report


class Permit(_Permit):
    """Permission to execute one operation, once.

    As a context manager it reports that the operation succeeded. After an exception such as a
    timeout, the operation may have taken effect, so the result is "unknown". If you know that it
    failed, call `report("failed")` in the block. Behind `HeldMiddleware`, the HTTP response decides
    the result instead.

    A permit works once: a second block, or a block after `report`, raises Closed.
    """

    def report(self, result: OperationResult) -> None:
        """Reports the operation's result. The operation has already run, so just log any error."""
        if request := self._report(result):
            self._gate.call(request)

    def __enter__(self) -> Permit:
        self._enter()
        return self

    def __exit__(self, kind: type[BaseException] | None, _: BaseException | None, __: TracebackType | None) -> None:
        if report := self._exit_report(kind):
            self._send(report)

    def _send(self, report: Report) -> None:
        try:
            if not self.is_reported and (request := self._report(*report)):
                self._gate.call(request)
        except ApprovalError as error:
            log.warning("cannot report the result of an operation: %s", error)

    async def _send_async(self, report: Report) -> None:
        with _anyio_shield():
            await asyncio.to_thread(self._send, report)


def _anyio_shield() -> AbstractContextManager[object]:
    """Protects a report from anyio, which cancels every `await` in a cancelled scope, whereas asyncio
    cancels only one. The gate's deadline still limits the report.
    """
    # If nobody has imported anyio, there is no such scope.
    anyio = sys.modules.get("anyio")
    return anyio.CancelScope(shield=True) if anyio else nullcontext()


class AsyncPermit(_Permit):
    """Permission to execute one operation, once.

    As a context manager it reports that the operation succeeded. After an exception such as a
    timeout, the operation may have taken effect, so the result is "unknown". If you know that it
    failed, call `report("failed")` in the block. Behind `HeldMiddleware`, the HTTP response decides
    the result instead.

    A permit works once: a second block, or a block after `report`, raises Closed.
    """

    async def report(self, result: OperationResult) -> None:
        """Reports the operation's result. The operation has already run, so just log any error."""
        if request := self._report(result):
            with _anyio_shield():
                await self._gate.call(request)

    async def __aenter__(self) -> AsyncPermit:
        self._enter()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, _: BaseException | None, __: TracebackType | None
    ) -> None:
        if report := self._exit_report(kind):
            await self._send_async(report)

    async def _send_async(self, report: Report) -> None:
        try:
            if not self.is_reported and (request := self._report(*report)):
                with _anyio_shield():
                    await self._gate.call(request)
        except ApprovalError as error:
            log.warning("cannot report the result of an operation: %s", error)


def _call_until(cancel: Future[None], method: Any, request: Message, options: dict[str, Any]) -> Any:
    if cancel.done():
        raise grpc.FutureCancelledError
    call = method.future(request, **options)
    cancel.add_done_callback(lambda _: call.cancel())
    return call.result()


class Gate(_Gate, Methods):
    """A synchronous gate for threads. One per process is enough.

    All methods retry temporary errors until the deadline, and raise an ApprovalError. After
    Unavailable, the call may still have taken effect. A `reason` has at most 2,000 characters.
    """

    def require(
        self, operation: Operation, approval_id: str | None = None, *, idempotency_key: str | None = None
    ) -> Permit:
        """Returns if the operation may be executed now, once. Otherwise it raises Pending, Denied
        or another ApprovalError.

        Each call is a new attempt with its own idempotency key. If a response is lost, it
        retries with the same key.

        After a pause, pass the approval that you waited for as `approval_id`. The call then
        consumes only that approval, and never creates a new request. If it is closed,
        the error is Closed, with its state. An empty id raises InvalidOperation.

        With `approval_id`, you can pass your own `idempotency_key` of at most 128 bytes, so that a
        worker can repeat the call after a crash. It works until the result is reported, for at most
        ten minutes. **Two calls with one key are both allowed**, so hold a lock until you have
        recorded that the operation ran. A key must be random, and must never come from an agent.
        """
        request, request_hash, sent = _require_request(operation, approval_id, idempotency_key)
        http = exchange.current()
        if http is None:
            response = self._wait(request)
            return Permit(self, sent, validate_response(request, request_hash, response), response.replayed)

        number = http.begin_call(operation)
        response = self._call(request, 0)
        if _may_wait(response, self._servers.wait):
            with http.watch_client() as disconnected, suppress(grpc.FutureCancelledError):
                response = self._wait(request, disconnected)
        permit = Permit(self, sent, validate_response(request, request_hash, response), response.replayed)
        permit._exchange = http, number
        return permit

    def _wait(self, request: Message, cancel: Future[None] | None = None) -> Any:
        started = time.monotonic()
        response = self._call(request, self._servers.wait, cancel)
        if pause := _pause_seconds(response, self._servers.wait, started):
            self._servers.closed.wait(pause)
        return response

    def prepare_approval(self, operation: Operation) -> proto.PrepareApprovalResponse:
        """Requests approval for an operation that you want to execute later.

        This alone never permits the operation: call `require` with the approval's id first. The
        response has no approval if none is needed, so pass `response.approval.id or None`.
        """
        request, request_hash, _ = request_for(operation)
        response: proto.PrepareApprovalResponse = self.call(approval_request_for(request))
        if response.HasField("approval"):
            check_operation(request, request_hash, response.approval)
        return response

    def call(self, request: Message) -> Any:
        """Sends any request of the API, with this gate's token and retries, but without the checks
        of the other methods.
        """
        return self._call(request, 0)

    def subscribe(self, request: proto.WatchApprovalsRequest) -> Subscription:
        """Streams the requested events on a dedicated connection.

        The subscription connects at its first read. To see the event of a call that you are about
        to make, read the first bookmark before you make the call.
        """
        subscription = Subscription(self._servers, request)
        self._track(subscription)
        return subscription

    def _call(self, request: Message, wait: float, cancel: Future[None] | None = None) -> Any:
        """Raises `grpc.FutureCancelledError` once `cancel` is done."""
        for channel in self._take_unused_channels():
            channel.close()
        attempts = Attempts(self._servers, wait)
        while True:
            try:
                method, options = self._method(grpc, attempts.connection, request), attempts.begin(request)
                response = _call_until(cancel, method, request, options) if cancel else method(request, **options)
                attempts.succeeded()
                return response
            except grpc.RpcError as error:
                delay = attempts.failed(error)
            except ValueError:
                # gRPC raises this if another thread has just closed the channel.
                self._servers.check_open()
                raise
            self._servers.closed.wait(delay)

    def close(self) -> None:
        """Closes the connections and ends all subscriptions, including those of `with_token` gates.
        Calls in progress and later ones raise Unavailable.

        Closing a gate from `with_token` leaves the original gate and the connections open, so a
        request that was already sent can still get its response.
        """
        for subscription in self._mark_closed():
            subscription.close()
        if self._origins:
            return
        for channel in self._channels.pop(None, Channels(grpc)).all():
            channel.close()


class AsyncGate(_Gate, AsyncMethods):
    """A gate for asyncio. One per process is enough."""

    async def require(
        self, operation: Operation, approval_id: str | None = None, *, idempotency_key: str | None = None
    ) -> AsyncPermit:
        """Like `Gate.require`. If you cancel it, the approval may be consumed even though nothing
        was executed.
        """
        request, request_hash, sent = _require_request(operation, approval_id, idempotency_key)
        http = exchange.current()
        if http is None:
            response = await self._wait(request)
            return AsyncPermit(self, sent, validate_response(request, request_hash, response), response.replayed)

        number = http.begin_call(operation)
        response = await self._call(request, 0)
        if _may_wait(response, self._servers.wait):
            response = await self._wait_while_connected(request, http) or response
        permit = AsyncPermit(self, sent, validate_response(request, request_hash, response), response.replayed)
        permit._exchange = http, number
        return permit

    async def _wait(self, request: Message) -> Any:
        started = time.monotonic()
        response = await self._call(request, self._servers.wait)
        if pause := _pause_seconds(response, self._servers.wait, started):
            await asyncio.sleep(pause)
        return response

    async def _wait_while_connected(self, request: Message, http: Exchange) -> Any:
        """None if the client disconnects first."""
        waiting = asyncio.ensure_future(self._wait(request))
        try:
            with http.watch_client() as disconnected:
                await asyncio.wait([waiting, asyncio.wrap_future(disconnected)], return_when=asyncio.FIRST_COMPLETED)
            return waiting.result() if waiting.done() else None
        finally:
            waiting.cancel()

    async def prepare_approval(self, operation: Operation) -> proto.PrepareApprovalResponse:
        """Like `Gate.prepare_approval`."""
        request, request_hash, _ = request_for(operation)
        response: proto.PrepareApprovalResponse = await self.call(approval_request_for(request))
        if response.HasField("approval"):
            check_operation(request, request_hash, response.approval)
        return response

    async def call(self, request: Message) -> Any:
        """Sends any request of the API, with this gate's token and retries, but without the checks
        of the other methods.
        """
        return await self._call(request, 0)

    def subscribe(self, request: proto.WatchApprovalsRequest) -> AsyncSubscription:
        """Streams the requested events on a dedicated connection.

        The subscription connects at its first read. To see the event of a call that you are about
        to make, read the first bookmark before you make the call.
        """
        subscription = AsyncSubscription(self._servers, request)
        self._track(subscription)
        return subscription

    async def _call(self, request: Message, wait: float) -> Any:
        for channel in self._take_unused_channels(asyncio.get_running_loop()):
            await channel.close()
        attempts = Attempts(self._servers, wait)
        while True:
            try:
                method = self._method(grpc.aio, attempts.connection, request, asyncio.get_running_loop())
                response = await method(request, **attempts.begin(request))
                attempts.succeeded()
                return response
            except grpc.RpcError as error:
                # Its traceback refers to the call, so grpcio 1.86.1 would keep the socket open after `close`.
                delay = attempts.failed(error.with_traceback(None))
            await asyncio.sleep(delay)

    async def close(self) -> None:
        """Like `Gate.close`, but gRPC may cancel the calls in progress."""
        for subscription in self._mark_closed():
            await subscription.close()
        if self._origins:
            return
        while self._channels:
            loop, channels = self._channels.popitem()
            for channel in channels.all():
                await close_channel(channel, loop)
