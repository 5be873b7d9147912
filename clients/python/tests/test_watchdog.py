"""The idle timeout of a subscription, on a clock that only the test advances."""

from queue import SimpleQueue
from types import SimpleNamespace

import pytest

from approval_client import watchdog


class Clock:
    """Replaces the time, and the event that the watchdog's thread waits for."""

    def __init__(self):
        self.now = 0
        self.actions = SimpleQueue()
        self._wakes = SimpleQueue()

    def wait(self, seconds):
        self.actions.put(f"wait {seconds}")
        return self._wakes.get()

    def set(self):
        self._wakes.put(True)

    def wake_at(self, now):
        """The thread's next action."""
        self.now = now
        self._wakes.put(False)
        return self.actions.get(timeout=30)


@pytest.fixture
def clock(monkeypatch):
    clock = Clock()
    monkeypatch.setattr(watchdog, "time", SimpleNamespace(monotonic=lambda: clock.now))
    monkeypatch.setattr(watchdog, "Event", lambda: clock)
    return clock


@pytest.fixture
def reader(clock):
    reader = watchdog.Watchdog(60, lambda: clock.actions.put("cancel"))
    assert clock.actions.get(timeout=30) == "wait 60"
    yield reader
    reader.stop()


def test_read_is_cancelled_after_its_own_timeout(clock, reader):
    def silent_stream():
        assert clock.wake_at(60) == "wait 45"
        assert clock.wake_at(105) == "cancel"
        yield from ()

    clock.now = 45
    assert reader.next(silent_stream()) is None


def test_slow_subscriber_is_not_cancelled(clock, reader):
    assert reader.next(iter(["event"])) == "event"
    assert clock.wake_at(600) == "wait 60"
