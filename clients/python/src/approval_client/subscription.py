"""Streams approval events. It reconnects automatically and resumes after the last message."""

import asyncio
import logging
import random
import time
from collections.abc import AsyncIterator, Iterator
from threading import Timer
from typing import Any

import grpc
import grpc.aio

from . import proto
from .errors import Unavailable
from .servers import METHODS, Backoff, Servers, error_details

log = logging.getLogger(__package__)

IDLE_TIMEOUT_SECONDS = 60.0
"""A stream that is silent for this many seconds is dead, because a bookmark arrives every 15 s."""

MAX_RECONNECT_JITTER_SECONDS = 1.0
"""A restarting server tells all its subscribers the same delay, so each adds a random part of this."""

Message = proto.Event | proto.Bookmark | proto.Approval
"""An event, a bookmark, or a pending approval."""


class SubscriptionError(Exception):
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
        self.snapshot_count = 0
        """How many snapshots of the pending approvals have started. When it increases, discard the
        approvals received before that message.
        """

    def _open(self, api: Any) -> tuple[Any, Any]:
        """A new connection to the next server, and the stream on it."""
        metadata = self._servers.metadata(self._request)
        channel = self._servers.channel(api, self._attempts)
        self._attempts += 1
        self.snapshot_count += self._request.start == proto.WATCH_START_PENDING
        path, response = METHODS[self._request.DESCRIPTOR.full_name]
        watch = channel.unary_stream(path, proto.WatchApprovalsRequest.SerializeToString, response.FromString)
        return channel, watch(self._request, metadata=metadata)

    def _received(self, response: proto.WatchApprovalsResponse) -> Iterator[tuple[Message, str]]:
        kind = response.WhichOneof("message")
        if kind is None:
            return  # An unknown kind of message. The next message moves the cursor past it.
        self._backoff = Backoff()
        if response.cursor:
            self._request.after_cursor = response.cursor
            self._request.ClearField("start")
        yield getattr(response, kind), response.cursor

    def _interrupted(self, error: grpc.RpcError | None) -> float:
        """The delay before the next attempt, in seconds. Raises SubscriptionError if there will be
        none.
        """
        jitter = random.uniform(0, MAX_RECONNECT_JITTER_SECONDS)
        if error is None:
            return self._backoff.next() + jitter
        reason, _, retry_after = error_details(error)
        # A missing credential or role is not fatal, because people renew them while subscribers
        # run.
        if error.code() in (grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.UNIMPLEMENTED) or reason in (
            "CURSOR_EXPIRED",
            "HISTORY_CHANGED",
        ):
            raise SubscriptionError(reason, error.details()) from error
        log.warning("resuming the stream of approvals: %s", error.details())
        return max(self._backoff.next(), retry_after or 0) + jitter


class Subscription(_Subscription):
    """Iterates over messages, each with the cursor after it. Process the message, store the cursor,
    and start there next time.

    The cursor of a pending approval is empty; do not store it.
    """

    def __iter__(self) -> Iterator[tuple[Message, str]]:
        while True:
            try:
                channel, stream = self._open(grpc)
            except Unavailable as no_token:
                log.warning("resuming the stream of approvals: %s", no_token)
                time.sleep(self._interrupted(None))
                continue
            with channel:
                try:
                    while response := self._next(stream):
                        yield from self._received(response)
                    error = None
                except grpc.RpcError as failure:
                    error = failure
            time.sleep(self._interrupted(error))

    def _next(self, stream: Any) -> proto.WatchApprovalsResponse | None:
        idle_timer = Timer(IDLE_TIMEOUT_SECONDS, stream.cancel)
        idle_timer.daemon = True
        idle_timer.start()
        try:
            return next(stream, None)
        finally:
            idle_timer.cancel()


class AsyncSubscription(_Subscription):
    """Iterates over messages, each with the cursor after it. Process the message, store the cursor,
    and start there next time.

    The cursor of a pending approval is empty; do not store it.
    """

    async def __aiter__(self) -> AsyncIterator[tuple[Message, str]]:
        while True:
            try:
                channel, stream = self._open(grpc.aio)
            except Unavailable as no_token:
                log.warning("resuming the stream of approvals: %s", no_token)
                await asyncio.sleep(self._interrupted(None))
                continue
            async with channel:
                try:
                    while response := await asyncio.wait_for(stream.read(), IDLE_TIMEOUT_SECONDS):
                        for message in self._received(response):
                            yield message
                    error = None
                except asyncio.TimeoutError:
                    error = None
                except grpc.RpcError as failure:
                    error = failure
            await asyncio.sleep(self._interrupted(error))
