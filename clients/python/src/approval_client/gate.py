"""The gates, for threads and for asyncio."""

import asyncio
import copy
import threading
import time
import uuid
from collections.abc import Sequence
from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path
from typing import Any, Self
from weakref import WeakSet

import grpc
import grpc.aio
from google.protobuf.message import Message

from . import exchange, proto, tokens
from .answer import check_operation, validate_response
from .async_methods import AsyncMethods
from .channels import Channels
from .errors import InvalidOperation
from .exchange import Exchange
from .fields import build
from .methods import Methods
from .operation import Operation, ValidOperation, approval_request_for, request_for
from .permit import AsyncPermit, Permit
from .servers import METHODS, Attempts, Servers
from .subscription import AsyncSubscription, Subscription, close_channel
from .tls import Tls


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
