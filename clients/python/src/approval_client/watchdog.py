"""A timeout for each message of a blocking stream. gRPC has one only for the whole stream."""

import time
from collections.abc import Callable, Iterator
from threading import Event, Thread


class Watchdog:
    """Calls `cancel` if one read takes longer than the timeout. The time between reads doesn't count.

    All reads share one thread, because starting a thread costs more than reading a message.
    """

    def __init__(self, timeout_seconds: float, cancel: Callable[[], object]) -> None:
        self._timeout_seconds = timeout_seconds
        self._cancel = cancel
        self._read_started: float | None = None
        self._stopped = Event()
        Thread(target=self._watch, name="approval-watchdog", daemon=True).start()

    def next[Item](self, stream: Iterator[Item]) -> Item | None:
        """None at the end of the stream."""
        self._read_started = time.monotonic()
        try:
            return next(stream, None)
        finally:
            self._read_started = None

    def stop(self) -> None:
        """Ends the thread. Any thread may call this."""
        self._stopped.set()

    def _watch(self) -> None:
        # A read that starts during this wait expires after it, so no read has to wake the thread.
        while (seconds := self._seconds_left()) > 0:
            if self._stopped.wait(seconds):
                return
        self._cancel()

    def _seconds_left(self) -> float:
        started = self._read_started
        if started is None:
            return self._timeout_seconds
        return started + self._timeout_seconds - time.monotonic()
