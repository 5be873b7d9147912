"""The routes with which the page reads and decides requests. An agent's key opens none of them."""

from typing import Literal

from accounts import SignedIn
from authority import as_user, backend_reader, groups_of
from database import query
from fastapi import APIRouter
from fastapi.responses import StreamingResponse
from google.protobuf.json_format import MessageToDict
from pydantic import BaseModel, Field

from approval_client import ShownApproval, SubscriptionError, proto

router = APIRouter(prefix="/approvals")

PENDING = proto.APPROVAL_STATE_PENDING
NOT_PENDING = [
    state for state in proto.ApprovalState.values() if state not in (proto.APPROVAL_STATE_UNSPECIFIED, PENDING)
]


def with_jobs(page: proto.ListApprovalsResponse) -> dict:
    """Converts a page to JSON, and adds why each job has failed or is blocked."""
    result = MessageToDict(page)
    for approval in result.setdefault("approvals", []):
        for job in query("SELECT error, blocked_reason FROM jobs WHERE approval_id = ?", approval["id"]):
            approval |= {"error": job["error"], "blockedReason": job["blocked_reason"]}
    return result


@router.get("")
async def list_approvals(user: SignedIn, pending: bool, page_token: str = ""):
    states = [PENDING] if pending else NOT_PENDING
    approvals = as_user(user).list_approvals(namespace=user.tenant, states=states, page_token=page_token)
    return with_jobs(await anext(approvals.pages()))


@router.get("/mine")
async def list_own_requests(user: SignedIn, pending: bool, page_token: str = ""):
    """Most users have no role at the authority, so the backend reads for them."""
    states = [PENDING] if pending else NOT_PENDING
    approvals = backend_reader.list_approvals(
        namespace=user.tenant, on_behalf_of=user.id, states=states, page_token=page_token
    )
    page = await anext(approvals.pages())
    for approval in page.approvals:
        approval.ClearField("reader_view")  # It is the backend's, which sees more than the user.
    return with_jobs(page)


@router.get("/events")
async def follow_events(user: SignedIn):
    async def messages():
        try:
            async with as_user(user).subscribe(proto.WatchApprovalsRequest(namespace=user.tenant)) as subscription:
                async for _ in subscription:
                    # The authority would notice only when the token expires.
                    if not groups_of(user.id):
                        break
                    yield "data: changed\n\n"
        except SubscriptionError as error:
            if error.reason != "ROLE_MISSING":
                raise
        yield "event: end\ndata: no role\n\n"

    return StreamingResponse(messages(), media_type="text/event-stream")


class Verdict(BaseModel):
    decision: Literal["approve", "deny"]
    request_hash: str = Field(min_length=1)
    reason: str = ""
    allow_retry: bool = False


@router.post("/{approval_id}")
async def decide(user: SignedIn, approval_id: str, verdict: Verdict) -> None:
    shown = ShownApproval(namespace=user.tenant, id=approval_id, request_hash=verdict.request_hash)
    await as_user(user).decide(shown, verdict.decision, reason=verdict.reason, allow_retry=verdict.allow_retry)
