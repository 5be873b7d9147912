"""The channels that the calls of a gate share."""

import time
from typing import Any

from .servers import Servers
from .tls import Tls

MAX_DEADLINE_OVERRUN_SECONDS = 1.0


class Channels:
    """A channel for each connection, for threads or for one event loop. The gate's lock guards it.

    A channel keeps its certificates for all its connections, so new certificates need a new
    channel. Closing the old one would cancel its calls, so it stays open until their deadline.
    """

    def __init__(self, api: Any) -> None:
        self._api = api
        self._current: dict[int, tuple[Any, Tls]] = {}
        self._replaced: list[tuple[Any, float]] = []

    def get(self, servers: Servers, connection: int) -> Any:
        tls = servers.tls()
        channel, channel_tls = self._current.get(connection, (None, None))
        if channel_tls is not tls:
            if channel is not None:
                self._replaced.append((channel, time.monotonic() + servers.deadline + MAX_DEADLINE_OVERRUN_SECONDS))
            channel = servers.channel(self._api, connection, tls)
            self._current[connection] = (channel, tls)
        return channel

    def take_unused(self) -> list[Any]:
        """The replaced channels whose calls have ended. The caller must close them."""
        unused = []
        while self._replaced and self._replaced[0][1] < time.monotonic():
            unused.append(self._replaced.pop(0)[0])
        return unused

    def all(self) -> list[Any]:
        return [channel for channel, _ in (*self._current.values(), *self._replaced)]
