"""Tests HeldMiddleware against the scripted server. The workspace selects the case."""

import pytest
from fastapi import APIRouter, FastAPI
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.routing import Route
from starlette.testclient import TestClient

from approval_client import AsyncGate, Operation
from approval_client.asgi import HeldMiddleware
from servers import cases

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
        user = request.query_params.get("user", "sam@example.com")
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
        assert client.delete("/workspaces/an approval is consumed?user=").status_code == 400
        assert done == []
        assert client.delete("/workspaces/an approval is consumed").json() == "deleted"
        assert done == ["an approval is consumed"]
