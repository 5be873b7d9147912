"""Tests the gates against servers that follow the shared conformance cases."""

import asyncio
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from approval_client import (
    NOBODY,
    ApprovalError,
    AsyncGate,
    AsyncPermit,
    Denied,
    Gate,
    InvalidOperation,
    InvalidResponse,
    Operation,
    Pending,
    Permit,
    Refused,
    Unauthenticated,
    Unavailable,
)
from approval_client.tools import message_for_model
from servers import cases

GATES = cases("gate.json")


def operation(case):
    fields = GATES["operation"] | case.get("operation", {})
    on_behalf_of = NOBODY if fields["on_behalf_of"] is None else fields["on_behalf_of"]
    return Operation(workspace_id=case["name"], **(fields | {"on_behalf_of": on_behalf_of}))


def settings(run, case):
    urls = [run["endpoints"][name] for name in case.get("endpoints", ["server"])]
    deadline = case.get("deadline", GATES["deadline"])
    return {"urls": urls, "keep_order": True, "token_file": run["tokens"]["backend"], "deadline": deadline}


def describe_outcome(outcome):
    """What a gate did, in the terms of the conformance cases."""
    match outcome:
        case Permit() | AsyncPermit():
            return {"gate": "permitted", "replayed": outcome.replayed}
        case Pending():
            return {"gate": "pending", "url": outcome.url, "blocked_reason": outcome.blocked_reason}
        case Denied():
            return {"gate": "denied", "reason": outcome.reason, "retry_after": outcome.retry_after}
        case InvalidOperation():
            return {"gate": "invalid_operation"}
        case Refused():
            return {"gate": "refused", "reason": outcome.reason}
        case Unauthenticated():
            return {"gate": "unauthenticated", "reason": outcome.reason}
        case Unavailable():
            return {"gate": "unavailable", "reason": outcome.reason}
        case InvalidResponse():
            return {"gate": "invalid_response"}


def describe_error(held):
    return describe_outcome(held) | {
        "message": str(held),
        "model_message": message_for_model(held),
        "requested_change": getattr(held, "requested_change", ""),
        "cancellation_cause": getattr(held, "cancellation_cause", ""),
    }


def check(case, outcomes):
    keys = ("gate", "reason", "retry_after", "url", "blocked_reason", "message", "model_message")
    expected = {key: case[key] for key in keys if key in case}
    if case["gate"] != "permitted":
        expected |= {key: case.get(key, "") for key in ("requested_change", "cancellation_cause")}
    assert len(outcomes) == case.get("attempts", 1)
    if "replayed" in case:
        assert [outcome.get("replayed") for outcome in outcomes] == case["replayed"], case["name"]
    return [(case["name"], outcome) for outcome in outcomes if not expected.items() <= outcome.items()]


def failures_with_threads(run):
    def ask(case):
        gate = Gate(**settings(run, case))
        key = str(uuid.uuid4()) if case.get("own_key") else None
        outcomes = []
        for _ in range(case.get("attempts", 1)):
            try:
                permit = gate.require(operation(case), case.get("approval_id"), idempotency_key=key)
                outcomes.append(describe_outcome(permit))
            except ApprovalError as held:
                outcomes.append(describe_error(held))
        gate.close()
        return check(case, outcomes)

    with ThreadPoolExecutor(len(GATES["cases"])) as threads:
        return sum(threads.map(ask, GATES["cases"]), [])


def failures_with_asyncio(run):
    async def ask(case):
        gate = AsyncGate(**settings(run, case))
        key = str(uuid.uuid4()) if case.get("own_key") else None
        outcomes = []
        for _ in range(case.get("attempts", 1)):
            try:
                permit = await gate.require(operation(case), case.get("approval_id"), idempotency_key=key)
                outcomes.append(describe_outcome(permit))
            except ApprovalError as held:
                outcomes.append(describe_error(held))
        await gate.close()
        return check(case, outcomes)

    async def ask_all():
        return await asyncio.gather(*map(ask, GATES["cases"]))

    return sum(asyncio.run(ask_all()), [])


def test_conformance_cases(run):
    # Run concurrently, because some cases wait for seconds.
    with ThreadPoolExecutor() as threads:
        with_threads = threads.submit(failures_with_threads, run)
        assert failures_with_asyncio(run) == []
        assert with_threads.result() == []


def test_token_is_read_for_each_call(run, tmp_path):
    token = tmp_path / "token"
    token.write_text("one\n")
    gate = Gate(run["endpoints"]["server"], token)
    asked = operation({"name": "an approval is consumed"})
    assert gate.require(asked).approval.requested_by == "Bearer one"
    token.write_text("two")
    assert gate.require(asked).approval.requested_by == "Bearer two"
    token.unlink()
    assert gate.require(asked).approval.requested_by == "Bearer two"


@pytest.mark.parametrize(
    "settings",
    [
        {"urls": "approvals:50051"},
        {"urls": "ftp://approvals"},
        {"urls": "http://approvals:50051"},
        {"urls": ["https://a:1", "http://10.0.0.1:1"]},
        {"urls": []},
        {"urls": "https://a:1", "token_file": "/nowhere/token"},
        {"urls": "https://a:1", "wait": 10},
        {"urls": "https://a:1", "wait": 61, "deadline": 90},
        {"urls": "https://a:1", "deadline": 3601},
    ],
)
def test_invalid_configuration_is_rejected(settings):
    with pytest.raises(ValueError):
        Gate(**settings)


@pytest.mark.parametrize("address", ["10.0.0.1:50051", "localhost:1@example.com", "example.com/"])
def test_remote_address_without_a_scheme_gets_advice(address):
    with pytest.raises(ValueError, match="with a scheme: https://HOST:PORT"):
        Gate(address)


@pytest.mark.parametrize("kind", [Gate, AsyncGate])
def test_gate_pauses_when_the_server_ignores_its_wait(kind, run):
    gate = kind(run["endpoints"]["server"], run["tokens"]["backend"], wait=5)
    started = time.monotonic()
    with pytest.raises(Pending):
        # The synchronous gate raises before the loop starts.
        asyncio.run(gate.require(operation({"name": "the approval is pending"})))
    assert time.monotonic() - started > 0.9
