"""Tests subscriptions against servers that follow the shared conformance cases."""

import asyncio

import pytest
from google.protobuf import json_format

from approval_client import AsyncGate, Gate, SubscriptionError, proto
from servers import cases

CASES = pytest.mark.parametrize("case", cases("subscription.json")["cases"], ids=lambda case: case["name"])


def request(case):
    return json_format.ParseDict(case["request"] | {"workspace_ids": [case["name"]]}, proto.WatchApprovalsRequest())


@CASES
def test_with_threads(run, case):
    subscription = Gate(run["endpoints"]["server"]).subscribe(request(case))
    messages, received = iter(subscription), []
    for _ in case["cursors"]:
        _, cursor = next(messages)
        received.append((cursor, subscription.snapshot_count))
    assert received == expected(case, received)
    if "ends" in case:
        with pytest.raises(SubscriptionError) as ended:
            next(messages)
        assert ended.value.reason == case["ends"]


@CASES
def test_with_asyncio(run, case):
    async def follow():
        subscription = AsyncGate(run["endpoints"]["server"]).subscribe(request(case))
        messages, received = aiter(subscription), []
        for _ in case["cursors"]:
            _, cursor = await anext(messages)
            received.append((cursor, subscription.snapshot_count))
        assert received == expected(case, received)
        if "ends" in case:
            with pytest.raises(SubscriptionError) as ended:
                await anext(messages)
            assert ended.value.reason == case["ends"]

    asyncio.run(asyncio.wait_for(follow(), 30))


def expected(case, received):
    return list(zip(case["cursors"], case.get("snapshot_counts", [count for _, count in received]), strict=True))
