"""Tests HeldMiddleware. With the scripted server, the workspace selects the case."""

import asyncio
from uuid import uuid4

import pytest
from fastapi import APIRouter, FastAPI, HTTPException
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import JSONResponse, Response, StreamingResponse
from starlette.routing import Route
from starlette.testclient import TestClient

from approval_client import AsyncGate, Gate, Operation, proto
from approval_client.asgi import HeldMiddleware
from approval_client.tools import gated
from servers import RUN, cases

PATH = "/workspaces/{workspace_id}"


def fastapi_router(endpoint):
    router = APIRouter()
    router.delete(PATH)(endpoint)
    app = FastAPI()
    app.include_router(router)
    app.add_middleware(HeldMiddleware)
    return app


def mounted_application(endpoint):
    app = FastAPI()
    app.mount("/", fastapi_router(endpoint))
    app.add_middleware(HeldMiddleware)
    return app


def starlette_route(endpoint):
    return Starlette(routes=[Route(PATH, endpoint, methods=["DELETE"])], middleware=[Middleware(HeldMiddleware)])


@pytest.mark.parametrize("application", [fastapi_router, mounted_application, starlette_route])
def test_held_request_gets_a_response_and_has_no_effect(run, application):
    gate = AsyncGate(run["endpoints"]["server"])
    done = []

    async def delete(request: Request):
        workspace_id = request.path_params["workspace_id"]
        user = request.headers.get("x-user", "sam@example.com")
        operation = Operation(workspace_id=workspace_id, action="delete_workspace", on_behalf_of=user, reason="unused")
        async with await gate.require(operation):
            done.append(workspace_id)
            return JSONResponse("deleted")

    with TestClient(application(delete)) as client:
        for case in cases("mistakes.json")["responses"]:
            response = client.delete(f"/workspaces/{case['case']}")
            body = {name: value or response.json()[name] for name, value in case["body"].items()}
            assert (response.status_code, response.json()) == (case["status"], body)
            assert response.headers.get("retry-after") == case.get("retry_after")
        assert client.delete("/workspaces/an approval is consumed", headers={"x-user": ""}).status_code == 400
        assert done == []
        assert client.delete("/workspaces/an approval is consumed").json() == "deleted"
        assert done == ["an approval is consumed"]


def deletion(workspace_id, context=None):
    return Operation(workspace_id=workspace_id, action="delete_workspace", on_behalf_of="sam", context=context)


def backend(kind, **options):
    return kind(RUN["authority"], RUN["tokens"]["backend"], **options)


def approved(approver):
    """A new workspace whose deletion is approved."""
    workspace_id = str(uuid4())
    backend(Gate).prepare_approval(deletion(workspace_id))
    approver.decide_newest(workspace_id)
    return workspace_id


def endpoint_for(gate, respond):
    async def in_loop(workspace_id: str):
        async with await gate.require(deletion(workspace_id)):
            return respond()

    def in_thread(workspace_id: str):
        with gate.require(deletion(workspace_id)):
            return respond()

    return in_loop if isinstance(gate, AsyncGate) else in_thread


def delete(app, workspace_id):
    with TestClient(app, raise_server_exceptions=False) as client:
        return client.delete(f"/workspaces/{workspace_id}")


def reported(approver, workspace_id):
    approval = approver.call(proto.GetApprovalRequest(approval_id=approver.approvals(workspace_id)[0].id)).approval
    return proto.OperationResult.Name(approval.result).removeprefix("OPERATION_RESULT_"), approval.follow_up.note


def progress_then_error():
    yield b"progress"
    raise ConnectionError


@pytest.mark.parametrize(("kind", "application"), [(AsyncGate, fastapi_router), (Gate, mounted_application)])
@pytest.mark.parametrize("case", cases("results.json"), ids=lambda case: case["status"])
def test_response_decides_the_result(approver, kind, application, case):
    workspace_id, status = approved(approver), case["status"]
    response = StreamingResponse(progress_then_error(), status) if case.get("breaks_off") else Response(None, status)

    delete(application(endpoint_for(backend(kind), lambda: response)), workspace_id)

    result, detail = reported(approver, workspace_id)
    assert result == case["middleware"]
    assert result == "UNSPECIFIED" or detail.startswith(f"HTTP {status}")


@pytest.mark.parametrize(("error", "result"), [(HTTPException(409), "FAILED"), (TimeoutError(), "UNKNOWN")])
def test_exception_is_a_failure_only_if_it_becomes_a_refusal(approver, error, result):
    def respond():
        raise error

    workspace_id = approved(approver)
    delete(fastapi_router(endpoint_for(backend(AsyncGate), respond)), workspace_id)

    assert reported(approver, workspace_id)[0] == result


def test_earlier_operations_and_tools_keep_their_own_results(approver):
    gate, first, of_tool = backend(Gate), approved(approver), approved(approver)

    @gated(gate, lambda: deletion(of_tool, {}))
    def tool() -> str:
        return "deleted"

    def endpoint(workspace_id: str):
        with gate.require(deletion(workspace_id)):
            pass
        tool()
        return Response(None, 409)

    delete(fastapi_router(endpoint), first)

    assert [reported(approver, one)[0] for one in (first, of_tool)] == ["SUCCEEDED", "SUCCEEDED"]


@pytest.mark.parametrize("case", cases("coverage.json"), ids=lambda case: case["name"])
def test_query_or_body_needs_a_context(case):
    gate = backend(Gate)

    def endpoint(workspace_id: str):
        gate.require(deletion(workspace_id, case["context"]))

    body = iter([case["body"].encode()]) if case.get("chunked") else case["body"]
    with TestClient(fastapi_router(endpoint)) as client:
        response = client.request("DELETE", f"/workspaces/{uuid4()}{case['query']}", content=body)

    assert response.status_code == case["status"]
    assert ("empty context" in response.text) == (case["status"] == 400)


@pytest.mark.parametrize("kind", [AsyncGate, Gate])
@pytest.mark.parametrize(("disconnects", "status"), [(True, 202), (False, 200)])
def test_wait_ends_with_a_disconnect_or_a_decision(approver, kind, disconnects, status):
    workspace_id, sent = str(uuid4()), []
    app = fastapi_router(endpoint_for(backend(kind, wait=60, deadline=80), lambda: "deleted"))
    scope = {"type": "http", "method": "DELETE", "path": f"/workspaces/{workspace_id}", "query_string": b""}
    messages = [{"type": "http.request"}]

    async def receive():
        if messages:
            return messages.pop()
        # Only a waiting gate reads beyond the body.
        if disconnects:
            return {"type": "http.disconnect"}
        await asyncio.to_thread(approver.decide_newest, workspace_id)
        return await asyncio.Future()

    async def send(message):
        sent.append(message)

    asyncio.run(asyncio.wait_for(app(scope | {"headers": []}, receive, send), 30))

    assert sent[0]["status"] == status
    if disconnects:
        approver.decide_newest(workspace_id)
        assert backend(Gate).require(deletion(workspace_id)).approval, "the approval is left for the retry"
