"""What a product with its own users needs: their tokens, secrets, and a fake for its tests."""

import asyncio
import uuid
from dataclasses import replace
from pathlib import Path

import pytest

import pages
from approval_client import Closed, Denied, Gate, Operation, Pending, Unauthenticated, Unavailable, proto, secret_digest
from approval_client.testing import AsyncFakeGate, FakeGate
from servers import RUN, cases

TOKENS = {name: Path(file).read_text().strip() for name, file in RUN["tokens"].items()}
DELETION = Operation(workspace_id="w1", action="delete_workspace", on_behalf_of="sam", context={"count": 1})


def principal(gate):
    return gate.get_status().principal


def held(gate, operation):
    with pytest.raises(Pending) as pending:
        gate.require(operation)
    return pending.value.approval.id


def test_token_for_one_call_never_falls_back_to_the_gates_own():
    gate = Gate(RUN["authority"], token=TOKENS["backend"])
    assert principal(gate.with_token(lambda: TOKENS["approver"])) == "tokens:alice"
    assert principal(gate) == "tokens:backend"
    for missing in ("", None):
        with pytest.raises(ValueError):
            gate.with_token(missing)
    for failing in (lambda: "", lambda: 1 / 0):
        with pytest.raises(Unavailable):
            principal(gate.with_token(failing))
    with pytest.raises(Unauthenticated):
        principal(gate.with_token(lambda: str(uuid.uuid4())))


@pytest.mark.parametrize("case", cases("secret_digest.json"), ids=lambda case: case["name"])
def test_secret_digest(case):
    place = {field: case[field] for field in ("namespace", "workspace_id", "value")}
    try:
        digest = secret_digest(case["key"].encode(), name=case["secret_name"], **place)
    except ValueError:
        digest = None
    assert digest == case["digest"]


def test_fake_holds_approves_once_and_denies():
    gate = FakeGate()
    first = held(gate, DELETION)
    assert held(gate, DELETION) == first
    gate.approve(first)
    for other in ({"context": {"count": 2}}, {"on_behalf_of": "kim"}, {"namespace": "acme"}):
        held(gate, replace(DELETION, **other))
    with gate.require(DELETION):
        pass
    assert gate.approvals[0].result == proto.OPERATION_RESULT_SUCCEEDED
    with pytest.raises(Closed):
        gate.require(DELETION, first)
    gate.deny(held(gate, DELETION), "not now")
    with pytest.raises(Denied, match="not now"):
        gate.require(DELETION)
    with pytest.raises(Pending):
        asyncio.run(AsyncFakeGate().require(DELETION))


def test_readme_approves_a_secret_in_a_tenant(monkeypatch, capsys):
    for name, value in {
        "ADMIN_TOKEN": TOKENS["admin"],
        "USER_TOKEN": TOKENS["approver"],
        "DIGEST_KEY": "k" * 32,
    }.items():
        monkeypatch.setenv(name, value)
    (snippet,) = pages.snippets(pages.README, "Tenants and your own users")
    exec(snippet, {})
    assert capsys.readouterr().out == "Write a secret in w1 (Payments)\nAPPROVAL_STATE_APPROVED\n"
