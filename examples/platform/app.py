"""A small workspace server with tenants. People act freely, and their agents need approval."""

import secrets
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Annotated

import approvals
from accounts import USERS, Acting, Actor, User
from fastapi import Body, FastAPI, HTTPException, Path
from fastapi.staticfiles import StaticFiles

from approval_client.asgi import HeldMiddleware


@dataclass
class Workspace:
    parent_id: str
    name: str
    is_running: bool = True
    secrets: dict[str, str] = field(default_factory=dict)


TENANTS: dict[str, dict[str, Workspace]] = {}


@asynccontextmanager
async def sample_data(_: FastAPI):
    await create_tenant("acme")
    await create_tenant("globex")
    yield


app = FastAPI(lifespan=sample_data)
app.add_middleware(HeldMiddleware)
app.include_router(approvals.router)


@app.put("/tenants/{tenant}", status_code=201)
async def create_tenant(tenant: Annotated[str, Path(pattern="^[A-Za-z0-9_-]{1,63}$")]) -> None:
    if tenant in TENANTS:
        raise HTTPException(409, "the tenant exists")
    TENANTS[tenant] = {
        "org": Workspace("", tenant),
        "team": Workspace("org", "Checkout"),
        "w1": Workspace("team", "Payments"),
        "w2": Workspace("org", "Analytics"),
    }
    for workspace_id, workspace in TENANTS[tenant].items():
        await approvals.put_workspace(tenant, workspace_id, workspace.parent_id, workspace.name)
    for name, role in {"olivia": {"is_owner": True}, "lena": {"leads": "team"}, "sam": {}}.items():
        USERS[f"{tenant}.{name}"] = User(f"user_{secrets.token_hex(8)}", name, tenant, **role)


@app.get("/users")
async def list_users() -> dict[str, User]:
    return USERS


def find(actor: Actor, workspace_id: str) -> Workspace:
    """Call it before the gate, so that a request that fails anyway uses up no approval."""
    if workspace := TENANTS[actor.user.tenant].get(workspace_id):
        return workspace
    raise HTTPException(404, "there is no such workspace")


@app.delete("/workspaces/{workspace_id}")
async def delete_workspace(actor: Acting, workspace_id: str) -> str:
    find(actor, workspace_id)
    workspaces = TENANTS[actor.user.tenant]
    if any(other.parent_id == workspace_id for other in workspaces.values()):
        raise HTTPException(409, "delete its children first")
    async with await approvals.permit(actor, workspace_id, "delete_workspace"):
        workspaces.pop(workspace_id, None)
    # Last, because a deleted workspace takes no more requests.
    await approvals.delete_workspace(actor.user.tenant, workspace_id)
    return "deleted"


@app.post("/workspaces/{workspace_id}/deprovision")
async def deprovision_workspace(actor: Acting, workspace_id: str) -> str:
    workspace = find(actor, workspace_id)
    async with await approvals.permit(actor, workspace_id, "deprovision_workspace"):
        workspace.is_running = False
    return "deprovisioned"


@app.put("/workspaces/{workspace_id}/secrets/{name}")
async def write_secret(actor: Acting, workspace_id: str, name: str, value: Annotated[str, Body(embed=True)]) -> str:
    workspace = find(actor, workspace_id)
    digest = approvals.digest(actor.user.tenant, workspace_id, name, value)
    async with await approvals.permit(actor, workspace_id, "secret_write", name=name, value_digest=digest):
        workspace.secrets[name] = value
    return "written"


@app.post("/tokens")
async def mint_token(actor: Acting, scopes: Annotated[list[str], Body(embed=True)]) -> str:
    async with await approvals.permit(actor, "org", "org_token_mint", scopes=scopes):
        return secrets.token_urlsafe()


app.mount("/", StaticFiles(directory="page", html=True))
