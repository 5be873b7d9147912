"""Streams approval events. It reconnects automatically and resumes after the last message."""

import asyncio
import logging
import random
import time
from collections.abc import AsyncIterator, Awaitable, Iterator
from threading import Event
from typing import Any

import grpc
import grpc.aio

from . import proto
from .errors import ApprovalError, Unavailable
from .servers import METHODS, Backoff, Servers, error_details, http_rejection
from .watchdog import Watchdog

log = logging.getLogger(__package__)

IDLE_TIMEOUT_SECONDS = 60.0
"""A stream that is silent for this many seconds is dead, because a bookmark arrives every 15 s."""

MAX_RECONNECT_JITTER_SECONDS = 1.0
"""A restarting server tells all its subscribers the same delay, so each adds a random part of this."""

AUTHENTICATION_TIMEOUT_SECONDS = 120.0
"""How long to retry without a valid token. A key rotation can cause that for a short time."""

Message = proto.Event | proto.Bookmark | proto.Approval
"""An event, a bookmark, or a pending approval."""


class SubscriptionError(ApprovalError):
    """The subscription cannot continue. Subscriptions recover from all other errors."""

    def __init__(self, reason: str, message: str) -> None:
        # Pickle and copy pass `args` to the constructor.
        super().__init__(reason, message)
        self._message = message
        self.reason = reason
        """The authority's ErrorReason. After CURSOR_EXPIRED and HISTORY_CHANGED, start again with
        WATCH_START_PENDING.
        """

    def __str__(self) -> str:
        return self._message


class _Subscription:
    """The base class of both subscriptions."""

    def __init__(self, servers: Servers, request: proto.WatchApprovalsRequest) -> None:
        self._servers, self._request = servers, proto.WatchApprovalsRequest()
        self._request.CopyFrom(request)
        self._attempts, self._backoff = 0, Backoff()
        self._closed = Event()
        # Whether the current stream has sent a message.
        self._was_accepted = False
        self._unauthenticated_since: float | None = None
        self.snapshot_count = 0
        """How many snapshots of the pending approvals have started. When it increases, discard the
        approvals received before that message.
        """

    def _is_open(self) -> bool:
        return not self._closed.is_set() and not self._servers.closed.is_set()

    def _open(self, api: Any) -> tuple[Any, Any]:
        """A new connection to the next server, and the stream on it, with a fresh token."""
        self._was_accepted = False
        metadata = self._servers.metadata(self._request)
        channel = self._servers.channel(api, self._attempts, self._servers.tls())
        self._attempts += 1
        self.snapshot_count += self._request.start == proto.WATCH_START_PENDING
        path, response = METHODS[self._request.DESCRIPTOR.full_name]
        watch = channel.unary_stream(path, proto.WatchApprovalsRequest.SerializeToString, response.FromString)
        return channel, watch(self._request, metadata=metadata)

    def _received(self, response: proto.WatchApprovalsResponse) -> Iterator[tuple[Message, str]]:
        self._was_accepted, self._unauthenticated_since = True, None
        kind = response.WhichOneof("message")
        if kind is None:
            return  # An unknown kind of message. The next message moves the cursor past it.
        self._backoff = Backoff()
        if response.cursor:
            self._request.after_cursor = response.cursor
            self._request.ClearField("start")
        yield getattr(response, kind), response.cursor

    def _interrupted(self, error: grpc.RpcError | Unavailable | None) -> float:
        """The delay before the next attempt, in seconds. Raises SubscriptionError if there will be
        none.
        """
        if not self._is_open():
            return 0
        retry_after = None
        if error is None:
            self._unauthenticated_since = None
        elif isinstance(error, Unavailable):
            self._check_unauthenticated(error, str(error))
        elif error.code() == grpc.StatusCode.UNAUTHENTICATED:
            self._check_unauthenticated(error, error.details())
        else:
            self._unauthenticated_since = None
            reason, _, retry_after = error_details(error)
            self._check_failure(error, reason)
        return max(self._backoff.next(), retry_after or 0) + random.uniform(0, MAX_RECONNECT_JITTER_SECONDS)

    def _check_unauthenticated(self, error: Exception, message: str) -> None:
        if self._was_accepted:
            return  # Every stream ends like this when its token expires.
        if self._unauthenticated_since is None:
            self._unauthenticated_since = time.monotonic()
        if time.monotonic() - self._unauthenticated_since >= AUTHENTICATION_TIMEOUT_SECONDS:
            raise SubscriptionError("UNAUTHENTICATED", message) from error
        log.warning("resuming the stream of approvals: %s", message)

    def _check_failure(self, error: grpc.RpcError, reason: str) -> None:
        if rejection := http_rejection(error):
            raise SubscriptionError("", rejection) from error
        if (
            error.code() in (grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.UNIMPLEMENTED)
            or reason in ("CURSOR_EXPIRED", "HISTORY_CHANGED")
            # If an open stream loses its role, the next token may still have one.
            or (error.code() == grpc.StatusCode.PERMISSION_DENIED and not self._was_accepted)
        ):
            raise SubscriptionError(reason, error.details()) from error
        log.warning("resuming the stream of approvals: %s", self._servers.describe(self._attempts - 1, error))


class Subscription(_Subscription):
    """Iterates over messages, each with the cursor after it. Process the message, store the cursor,
    and start there next time. The cursor of a pending approval is empty; do not store it.

    Outages are logged and retried. The iteration raises SubscriptionError if the request or its
    cursor is invalid, if a fresh token lacks the role, or after two minutes without a valid token.
    It ends without an error if you close the subscription or the gate. A `with` block closes it.
    """

    def __init__(self, servers: Servers, request: proto.WatchApprovalsRequest) -> None:
        super().__init__(servers, request)
        self._channels: dict[grpc.Channel, Watchdog] = {}

    def close(self) -> None:
        """Ends the subscription at once, even while another thread waits for the next message. Only
        a token function that is running cannot be interrupted.
        """
        self._closed.set()
        for channel, watchdog in self._channels.copy().items():
            watchdog.stop()
            channel.close()

    def __enter__(self) -> Subscription:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Iterator[tuple[Message, str]]:
        while self._is_open():
            try:
                channel, stream = self._open(grpc)
                watchdog = self._channels[channel] = Watchdog(IDLE_TIMEOUT_SECONDS, stream.cancel)
                try:
                    while self._is_open() and (response := watchdog.next(stream)):
                        yield from self._received(response)
                finally:
                    del self._channels[channel]
                    watchdog.stop()
                    channel.close()
                delay = self._interrupted(None)
            except (grpc.RpcError, Unavailable) as error:
                delay = self._interrupted(error)
            self._closed.wait(delay)


class AsyncSubscription(_Subscription):
    """Like `Subscription`, for `async for` and `async with`. Cancelling the task that waits for its
    next message closes the connection too.
    """

    def __init__(self, servers: Servers, request: proto.WatchApprovalsRequest) -> None:
        super().__init__(servers, request)
        # A closed channel keeps its socket while anything refers to its stream, even a traceback or
        # a suspended generator. So this is the only lasting reference.
        self._streams: dict[grpc.aio.Channel, tuple[Any, asyncio.AbstractEventLoop]] = {}
        self._waits: set[asyncio.Future[Any]] = set()

    async def close(self) -> None:
        """Ends the subscription at once, even while another task waits for the next message."""
        self._closed.set()
        for wait in self._waits.copy():
            if not wait.get_loop().is_closed():
                wait.get_loop().call_soon_threadsafe(wait.cancel)
        for channel in list(self._streams):
            await self._disconnect(channel)

    async def __aenter__(self) -> AsyncSubscription:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def __aiter__(self) -> AsyncIterator[tuple[Message, str]]:
        while self._is_open():
            try:
                channel = self._connect()
                try:
                    while response := await self._wait(self._read(channel), IDLE_TIMEOUT_SECONDS):
                        for message in self._received(response):
                            yield message
                finally:
                    await self._disconnect(channel)
                delay = self._interrupted(None)
            except (grpc.RpcError, Unavailable) as error:
                delay = self._interrupted(error)
            await self._wait(asyncio.Future(), delay)

    def _connect(self) -> grpc.aio.Channel:
        channel, stream = self._open(grpc.aio)
        self._streams[channel] = (stream, asyncio.get_running_loop())
        return channel

    async def _disconnect(self, channel: grpc.aio.Channel) -> None:
        stream, loop = self._streams.pop(channel, (None, None))
        if stream and loop:
            if loop is asyncio.get_running_loop():
                stream.cancel()
            await close_channel(channel, loop)

    async def _read(self, channel: grpc.aio.Channel) -> Any:
        try:
            return await self._streams[channel][0].read()
        except (grpc.RpcError, asyncio.CancelledError) as error:
            error.__context__ = None
            raise error.with_traceback(None) from None

    async def _wait(self, awaitable: Awaitable[Any], seconds: float) -> Any:
        """Its result, or None if the time runs out or the subscription is closed."""
        # It has its own task, so that `close` does not cancel the caller's.
        wait = asyncio.ensure_future(awaitable)
        self._waits.add(wait)
        try:
            if self._is_open():
                await asyncio.wait([wait], timeout=seconds)
            return wait.result() if wait.done() and self._is_open() else None
        finally:
            self._waits.discard(wait)
            wait.cancel()


async def close_channel(channel: grpc.aio.Channel, loop: asyncio.AbstractEventLoop | None) -> None:
    """Closes a channel in the event loop that it belongs to, if that is still running."""
    if loop and loop.is_running() and loop is not asyncio.get_running_loop():
        asyncio.run_coroutine_threadsafe(channel.close(), loop)
    else:
        await channel.close()
