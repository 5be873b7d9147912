"""A small workspace server with tenants. People act freely, and their agents need approval."""

from typing import Annotated

import approvals
import jobs
import tenants
from accounts import Acting
from database import DATA
from fastapi import Body, FastAPI
from fastapi.staticfiles import StaticFiles

from approval_client import secret_digest
from approval_client.asgi import HeldMiddleware

DIGEST_KEY = (DATA / "digest.key").read_bytes()

app = FastAPI()
app.add_middleware(HeldMiddleware)
app.include_router(approvals.router)
app.include_router(tenants.router)


@app.delete("/workspaces/{workspace_id}")
async def delete_workspace(actor: Acting, workspace_id: str):
    return await jobs.submit(actor, workspace_id, "delete_workspace", {})


@app.post("/workspaces/{workspace_id}/deprovision")
async def deprovision_workspace(actor: Acting, workspace_id: str):
    return await jobs.submit(actor, workspace_id, "deprovision_workspace", {})


@app.put("/workspaces/{workspace_id}/secrets/{name}")
async def write_secret(actor: Acting, workspace_id: str, name: str, value: Annotated[str, Body(embed=True)]):
    digest = secret_digest(DIGEST_KEY, namespace=actor.user.tenant, workspace_id=workspace_id, name=name, value=value)
    context = {"name": name, "value_digest": digest}
    return await jobs.submit(actor, workspace_id, "secret_write", context, secret_value=value)


@app.post("/tokens")
async def mint_token(actor: Acting, scopes: Annotated[list[str], Body(embed=True)]):
    return await jobs.submit(actor, "org", "org_token_mint", {"scopes": scopes})


@app.get("/jobs/{job_id}")
def read_job(actor: Acting, job_id: str):
    return jobs.read(actor.user, job_id)


app.mount("/", StaticFiles(directory="page", html=True))
