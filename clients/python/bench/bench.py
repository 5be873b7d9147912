"""Compares the client with raw gRPC. See benches/clients.rs."""

import asyncio
import hashlib
import json
import sys
import time
import uuid
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

import grpc

from approval_client import NOBODY, AsyncGate, Gate, Operation, Pending, proto

SETTINGS = json.loads(Path(sys.argv[1]).read_bytes())
TARGET = SETTINGS["url"].removeprefix("http://")
CHANNEL_OPTIONS = [("grpc.enable_http_proxy", 0)]
WATCH_REQUEST = proto.WatchApprovalsRequest(namespace=SETTINGS["namespace"], start=proto.WATCH_START_OLDEST)


def compare(name: str, client: Callable[[], None], raw: Callable[[], None]) -> None:
    """Both sides take turns, so that other load on the machine affects both."""
    client_times: list[float] = []
    raw_times: list[float] = []
    end = time.perf_counter() + SETTINGS["rowSeconds"]
    while len(raw_times) < SETTINGS["minRounds"] or time.perf_counter() < end:
        client_times.append(milliseconds(client))
        raw_times.append(milliseconds(raw))

    client_ms, raw_ms = median(client_times), median(raw_times)
    print(f"{'Python: ' + name:<56} {client_ms:8.2f} {raw_ms:8.2f} {client_ms / raw_ms:12.2f}", flush=True)


def milliseconds(run: Callable[[], None]) -> float:
    start = time.perf_counter()
    run()
    return (time.perf_counter() - start) * 1000


def require(gate: Gate, action: str, context: dict[str, Any]) -> None:
    with suppress(Pending):
        gate.require(Operation(workspace_id="w1", action=action, on_behalf_of=NOBODY, context=context))


def require_raw(method: Any, action: str, context: dict[str, Any]) -> None:
    text = json.dumps(context, sort_keys=True, ensure_ascii=False, separators=(",", ":"))
    hashlib.sha256(text.encode()).hexdigest()

    request = proto.RequireApprovalRequest(workspace_id="w1", action=action, idempotency_key=str(uuid.uuid4()))
    request.context.update(context)
    method(request, metadata=[("authorization", f"Bearer {SETTINGS['backendToken']}")])


def subscribe() -> None:
    with closing(Gate(SETTINGS["url"], token=SETTINGS["viewerToken"])) as gate:
        messages = iter(gate.subscribe(WATCH_REQUEST))
        for _ in range(SETTINGS["events"]):
            next(messages)


def subscribe_raw() -> None:
    with grpc.insecure_channel(TARGET, CHANNEL_OPTIONS) as channel:
        stream = open_stream(channel)
        for _ in range(SETTINGS["events"]):
            next(stream)


async def subscribe_async() -> None:
    async with AsyncGate(SETTINGS["url"], token=SETTINGS["viewerToken"]).subscribe(WATCH_REQUEST) as subscription:
        messages = aiter(subscription)
        for _ in range(SETTINGS["events"]):
            await anext(messages)


async def subscribe_async_raw() -> None:
    async with grpc.aio.insecure_channel(TARGET, CHANNEL_OPTIONS) as channel:
        messages = aiter(open_stream(channel))
        for _ in range(SETTINGS["events"]):
            await anext(messages)


def open_stream(channel: Any) -> Any:
    watch = channel.unary_stream(
        "/approvals.v1.ApprovalService/WatchApprovals",
        proto.WatchApprovalsRequest.SerializeToString,
        proto.WatchApprovalsResponse.FromString,
    )
    return watch(WATCH_REQUEST, metadata=[("authorization", f"Bearer {SETTINGS['viewerToken']}")])


def main() -> None:
    with (
        closing(Gate(SETTINGS["url"], token=SETTINGS["backendToken"])) as gate,
        grpc.insecure_channel(TARGET, CHANNEL_OPTIONS) as channel,
    ):
        method = channel.unary_unary(
            "/approvals.v1.ApprovalService/RequireApproval",
            proto.RequireApprovalRequest.SerializeToString,
            proto.RequireApprovalResponse.FromString,
        )
        for call in SETTINGS["calls"]:
            operation = call["action"], call["context"]
            compare(call["name"], partial(require, gate, *operation), partial(require_raw, method, *operation))

    name = f"{SETTINGS['events']} events"
    compare(name, subscribe, subscribe_raw)
    compare(f"{name}, asyncio", lambda: asyncio.run(subscribe_async()), lambda: asyncio.run(subscribe_async_raw()))


if __name__ == "__main__":
    main()
