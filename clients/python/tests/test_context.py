import asyncio
import inspect
import json
import math
import struct
from collections import UserDict
from datetime import date
from decimal import Decimal

import pytest
from google.protobuf import json_format

from approval_client import NOBODY, Operation
from approval_client.context import MAX_SAFE_INTEGER, canonical, request_hash
from approval_client.operation import request_for
from approval_client.testing import AsyncFakeGate, FakeGate
from servers import cases


@pytest.mark.parametrize("case", cases("request_hash.json"), ids=lambda case: case["name"])
def test_request_hashes(case):
    context = case["context"] or {}
    assert canonical(context) == case["canonical"]
    assert request_hash(case["workspace_id"], case["action"], context) == case["request_hash"]


@pytest.mark.parametrize("case", cases("rfc8785.json")["vectors"], ids=lambda case: case["name"])
def test_canonical_json(case):
    context = {"v": json.loads(case["input"])}
    if "refused" in case:
        with pytest.raises(ValueError):
            canonical(context)
    else:
        assert canonical(context) == f'{{"v":{case["canonical"]}}}'


@pytest.mark.parametrize("case", cases("rfc8785_numbers.json")["vectors"], ids=lambda case: case["ieee754"])
def test_numbers(case):
    (number,) = struct.unpack(">d", bytes.fromhex(case["ieee754"]))
    if abs(number) <= MAX_SAFE_INTEGER:
        assert canonical({"n": number}) == f'{{"n":{case["json"]}}}'
    else:
        with pytest.raises(ValueError, match="as a string"):
            canonical({"n": number})


@pytest.mark.parametrize("case", cases("limits.json"), ids=lambda case: case["name"])
def test_limits(case):
    context = case["context"]
    if "repeat" in case:
        context["s"] *= case["repeat"]
    if case.get("refused"):
        with pytest.raises(ValueError):
            canonical(context)
    else:
        canonical(context)


@pytest.mark.parametrize(
    "value", [{1}, b"x", date(2026, 5, 1), Decimal(1), {1: 2}, "\ud800", {"\udc00": 1}, math.nan, 1j, object()]
)
def test_non_json_value_is_rejected(value):
    with pytest.raises(ValueError):
        canonical({"list": [value]})


@pytest.mark.parametrize("context", [None, {}, {"empty": [None, "", (), {}, False, -0.0], "n": [1e-7, 2.0]}])
def test_request_has_the_values_that_were_hashed(context):
    valid = request_for(Operation(workspace_id="w1", action="delete_rows", on_behalf_of=NOBODY, context=context))
    assert valid.request.HasField("context")
    assert valid.request_hash == request_hash("w1", "delete_rows", context or {})
    assert valid.request_hash == request_hash("w1", "delete_rows", json_format.MessageToDict(valid.request.context))


def test_mapping_with_a_duplicate_key_is_rejected():
    class Headers(UserDict):
        def __iter__(self):
            return iter(["accept", "accept"])

    context = {"headers": Headers(accept="text/html")}
    with pytest.raises(json_format.ParseError, match="duplicate key"):
        request_for(Operation(workspace_id="w1", action="fetch", on_behalf_of=NOBODY, context=context))


def resolved(value):
    return asyncio.run(value) if inspect.iscoroutine(value) else value


@pytest.mark.parametrize("gate_type", [FakeGate, AsyncFakeGate])
def test_permit_has_the_context_that_was_sent(gate_type):
    gate, ids = gate_type(), [7, 0.5]
    operation = Operation(workspace_id="w1", action="delete_rows", on_behalf_of=NOBODY, context={"ids": ids})
    gate.approve(resolved(gate.prepare_approval(operation)).approval.id)
    permit = resolved(gate.require(operation))
    assert repr(permit.operation) == repr(operation), "integers and NOBODY keep their types"
    ids.append(8)
    assert permit.operation.context == {"ids": [7, 0.5]}
