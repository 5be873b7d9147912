"""Gated endpoints behind real idempotency middlewares, against the real authority."""

import asyncio

import fastapi_idempotency
import fastapi_idempotency_key
import pytest
from fastapi import FastAPI
from fastapi.testclient import TestClient

from approval_client import AsyncGate, Operation, proto
from approval_client.asgi import HeldMiddleware


def application(run, middleware, executed):
    app, gate = FastAPI(), AsyncGate(run["authority"], run["tokens"]["backend"])
    app.add_middleware(middleware)
    app.add_middleware(HeldMiddleware)

    @app.post("/{workspace}")
    async def delete(workspace: str) -> str:
        async with await gate.require(Operation(workspace_id=workspace, action="delete_workspace", on_behalf_of="sam")):
            executed.append(workspace)
            return "deleted"

    return app


# The first is a BaseHTTPMiddleware, which passes exceptions between tasks. The second is plain ASGI.
@pytest.mark.parametrize(
    "package", [fastapi_idempotency, fastapi_idempotency_key], ids=lambda package: package.__name__
)
def test_approved_operation_runs_once_with_the_same_key(run, approver, package):
    workspace, executed = package.__name__, []
    with TestClient(
        application(run, package.IdempotencyMiddleware, executed), headers={"idempotency-key": "k1"}
    ) as client:
        assert [client.post(f"/{workspace}").status_code for _ in range(2)] == [202, 202]
        approver.decide_newest(workspace)
        assert [client.post(f"/{workspace}").json() for _ in range(2)] == ["deleted", "deleted"]
    assert executed == [workspace]
    assert approver.results(workspace) == [proto.OPERATION_RESULT_SUCCEEDED], "the replay requests no approval"


def test_other_exceptions_pass_through():
    async def failing(*_):
        raise KeyError("a bug")

    with pytest.raises(KeyError):
        asyncio.run(HeldMiddleware(failing)({"type": "http"}, None, None))
