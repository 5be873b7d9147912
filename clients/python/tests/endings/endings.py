"""Takes 200 subscriptions of each gate through every way in which one can end, outlives every timer
of the client, and must then exit by itself. See ../../../conformance/README.md.
"""

import asyncio
import gc
import itertools
import logging
import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from logging.handlers import BufferingHandler
from pathlib import Path

from approval_client import AsyncGate, Gate, SubscriptionError, proto
from servers import RUN

SUBSCRIPTION_COUNT = 200
AUTHENTICATION_TIMEOUT_SECONDS = 120
LONGEST_TIMER_SECONDS = 60
TOKEN = Path(RUN["tokens"]["approver"]).read_text().strip()
ENDPOINTS = RUN["endpoints"]


@dataclass
class Source:
    url: str = RUN["authority"]
    request: dict = field(default_factory=dict)
    token: Callable[[int], str] = lambda attempt: TOKEN
    # The caller ends the subscription only after this many attempts and messages.
    attempts: int = 1
    messages: int = 0


def scripted(name, attempts=2):
    return Source(ENDPOINTS["server"], {"workspace_ids": [name]}, attempts=attempts)


LIVE = [
    Source(messages=1),
    Source(token=lambda _: "wrong", attempts=2),
    *(Source(ENDPOINTS[name]) for name in ("deaf", "silent")),
    *(Source(ENDPOINTS[name], attempts=2) for name in ("gone", "closes", "http1", "deaf", "silent")),
    *map(scripted, ("every stream ends", "every stream fails", "every connection breaks")),
    scripted("every stream is silent", attempts=1),
]
FAILING = [
    (scripted("a caller without a role is not retried"), "ROLE_MISSING"),
    (Source(request={"after_cursor": "wrong"}), "CURSOR_INVALID"),
    (Source(token=lambda _: "t" * 20_000), ""),
    (Source(token=lambda _: "wrong"), "UNAUTHENTICATED"),
    (Source(token=lambda _: 1 / 0), "UNAUTHENTICATED"),
]
# Neither an outage, nor a silent stream, nor a short time without a token ends a subscription.
SURVIVING = [
    Source(ENDPOINTS["gone"], attempts=3),
    scripted("every stream is silent"),
    Source(token=lambda attempt: {1: "", 2: "wrong"}.get(attempt, TOKEN), messages=2),
]

# The garbage collector must not close what the client forgot.
gc.disable()
subscribers = []


class Subscriber:
    def __init__(self, kind, source):
        self.source, self.attempts, self.messages = source, 0, 0
        self.gate = kind(source.url)
        self.subscription = self.gate.with_token(self.token).subscribe(proto.WatchApprovalsRequest(**source.request))
        self.is_async = kind is AsyncGate
        self.items = aiter(self.subscription) if self.is_async else iter(self.subscription)
        subscribers.append(self)

    def token(self):
        self.attempts += 1
        return self.source.token(self.attempts)

    async def read(self):
        return await (anext(self.items, None) if self.is_async else asyncio.to_thread(next, self.items, None))

    async def drain(self):
        while await self.read():
            self.messages += 1

    async def close(self, what):
        close = getattr(self, what).close
        await (close() if self.is_async else asyncio.to_thread(close))


async def cancel_while_waiting(source, what, kind, after_seconds=0.5):
    subscriber = Subscriber(kind, source)
    reader = asyncio.create_task(subscriber.drain())
    await asyncio.sleep(after_seconds)
    while not reader.done() and (subscriber.attempts < source.attempts or subscriber.messages < source.messages):
        await asyncio.sleep(0.5)
    assert not reader.done(), (source, reader)
    if what == "task":
        reader.cancel()
        await asyncio.wait([reader])
        assert reader.cancelled()
    else:
        await subscriber.close(what)
        # Less than the idle timeout, which would end a silent stream anyway.
        await asyncio.wait_for(reader, LONGEST_TIMER_SECONDS / 2)


async def cancel_between_messages(what, kind):
    subscriber = Subscriber(kind, Source())
    await subscriber.read()
    await subscriber.close(what)


async def cancel_before_start(what, kind):
    subscriber = Subscriber(kind, Source())
    await subscriber.close(what)
    await subscriber.drain()
    assert subscriber.attempts == 0


async def leave_loop(kind):
    subscriber = Subscriber(kind, Source())
    await subscriber.read()
    del subscriber.items


async def leave_block(kind):
    subscriber = Subscriber(kind, Source())
    if subscriber.is_async:
        async with subscriber.subscription:
            await subscriber.read()
    else:
        with subscriber.subscription:
            await subscriber.read()
    assert await subscriber.read() is None


async def fail(source, reason, kind):
    started = time.monotonic()
    (error,) = await asyncio.gather(Subscriber(kind, source).drain(), return_exceptions=True)
    assert isinstance(error, SubscriptionError) and error.reason == reason, (source, error)
    assert reason != "UNAUTHENTICATED" or time.monotonic() - started >= AUTHENTICATION_TIMEOUT_SECONDS


def endings(kind):
    ways = [leave_loop, leave_block]
    for what in ("subscription", "gate"):
        ways += [partial(cancel_between_messages, what), partial(cancel_before_start, what)]
        ways += [partial(cancel_while_waiting, source, what) for source in LIVE]
    if kind is AsyncGate:
        ways += [partial(cancel_while_waiting, source, "task") for source in LIVE]
    ways += [partial(fail, source, reason) for source, reason in FAILING]
    late = AUTHENTICATION_TIMEOUT_SECONDS + 10
    ways += [partial(cancel_while_waiting, source, "gate", after_seconds=late) for source in SURVIVING]
    return [way(kind) for way in itertools.islice(itertools.cycle(ways), SUBSCRIPTION_COUNT)]


def tcp_sockets():
    """The lines of this process's sockets in the kernel's tables."""
    files = set()
    for descriptor in Path("/proc/self/fd").iterdir():
        with suppress(FileNotFoundError):
            files.add(os.readlink(descriptor))
    lines = [line for table in Path("/proc/self/net").glob("tcp*") for line in table.read_text().splitlines()]
    return [line for line in lines if f"socket:[{line.split()[9]}]" in files]


async def main():
    log = BufferingHandler(capacity=1_000_000)
    logging.getLogger().addHandler(log)
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(2 * SUBSCRIPTION_COUNT))
    results = await asyncio.gather(*endings(Gate), *endings(AsyncGate), return_exceptions=True)
    assert not any(results), list(filter(None, results))
    await loop.shutdown_default_executor()
    assert asyncio.all_tasks() == {asyncio.current_task()}
    assert any("the token function failed" in record.getMessage() for record in log.buffer)
    assert not (errors := [record for record in log.buffer if record.levelno > logging.WARNING]), errors

    log.flush()
    await asyncio.sleep(LONGEST_TIMER_SECONDS + 1)
    assert not log.buffer, log.buffer
    assert not tcp_sockets(), tcp_sockets()
    # gRPC shares one polling thread between all its channels for asyncio.
    threads = [thread for thread in threading.enumerate() if "_poll_wrapper" not in thread.name]
    assert threads == [threading.main_thread()], threads


asyncio.run(main())
