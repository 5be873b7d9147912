"""All of the product's code for the approval authority."""

import os
import time
from contextlib import nullcontext
from pathlib import Path
from typing import Literal

import jwt
from accounts import Actor, SignedIn, User
from fastapi import APIRouter
from fastapi.responses import StreamingResponse
from google.protobuf.json_format import MessageToDict, MessageToJson
from pydantic import BaseModel, Field

from approval_client import ROOT, AsyncGate, Operation, ShownApproval, proto, secret_digest

KEYS = Path(os.environ["PLATFORM_KEYS"])
ISSUER_KEY = jwt.PyJWK.from_json((KEYS / "issuer.key").read_text())
DIGEST_KEY = (KEYS / "digest.key").read_bytes()

gate = AsyncGate(f"http://{os.environ['APPROVAL_AUTHORITY_SERVER']}", os.environ["BACKEND_TOKEN_FILE"])
router = APIRouter(prefix="/approvals")


async def permit(actor: Actor, workspace_id: str, action: str, **context: object):
    """Raises ApprovalError unless a person is acting, or has approved exactly this."""
    if not actor.is_agent:
        return nullcontext()
    user = actor.user
    return await gate.require(
        Operation(
            namespace=user.tenant, workspace_id=workspace_id, action=action, on_behalf_of=user.id, context=context
        )
    )


def digest(tenant: str, workspace_id: str, name: str, value: str) -> str:
    return secret_digest(DIGEST_KEY, namespace=tenant, workspace_id=workspace_id, name=name, value=value)


async def put_workspace(tenant: str, workspace_id: str, parent_id: str, name: str) -> None:
    await gate.put_workspace(workspace_id, parent_id=parent_id or ROOT, display_name=name, namespace=tenant)


async def delete_workspace(tenant: str, workspace_id: str) -> None:
    await gate.delete_workspace(workspace_id, namespace=tenant)


def token_for(user: User) -> str:
    groups = []
    if user.is_owner:
        groups.append(f"approver/{user.tenant}")
    if user.leads:
        groups.append(f"approver/{user.tenant}/{user.leads}")
    claims = {
        "iss": "https://platform.example",
        "aud": "approval-authority",
        "sub": user.id,
        "groups": groups,
        "exp": int(time.time()) + 60,
    }
    return jwt.encode(claims, ISSUER_KEY.key, "EdDSA", headers={"kid": "1"})


def as_user(user: User) -> AsyncGate:
    return gate.with_token(lambda: token_for(user))


@router.get("")
async def list_approvals(user: SignedIn, pending: bool, page_token: str = ""):
    states = [proto.APPROVAL_STATE_PENDING] if pending else []
    approvals = as_user(user).list_approvals(namespace=user.tenant, states=states, page_token=page_token)
    return MessageToDict(await anext(approvals.pages()))


@router.get("/events")
async def follow_events(user: SignedIn):
    subscription = as_user(user).subscribe(proto.WatchApprovalsRequest(namespace=user.tenant))
    messages = (f"data: {MessageToJson(message, indent=None)}\n\n" async for message, _ in subscription)
    return StreamingResponse(messages, media_type="text/event-stream")


class Verdict(BaseModel):
    decision: Literal["DECISION_APPROVE", "DECISION_DENY"]
    request_hash: str = Field(min_length=1)
    reason: str = ""


@router.post("/{approval_id}")
async def decide(user: SignedIn, approval_id: str, verdict: Verdict) -> None:
    shown = ShownApproval(namespace=user.tenant, id=approval_id, request_hash=verdict.request_hash)
    decision = "approve" if verdict.decision == "DECISION_APPROVE" else "deny"
    await as_user(user).decide(shown, decision, reason=verdict.reason)
