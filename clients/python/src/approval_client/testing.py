"""Fake gates for your unit tests. They need no server, and hold every operation until the test
decides. They have no policy, quorums, expiry or subscriptions.
"""

import threading
import uuid
from typing import Any, NoReturn

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message

from . import proto
from .context import request_hash
from .errors import Closed, Refused
from .gate import AsyncGate, Gate, _Gate

_Request = proto.RequireApprovalRequest | proto.PrepareApprovalRequest


class _Fake(_Gate):
    def __init__(self) -> None:
        super().__init__("https://fake.invalid")
        self._lock = threading.Lock()
        self.approvals: list[proto.Approval] = []
        """All approvals, oldest first, with their states and reported results."""

    def approve(self, approval_id: str) -> None:
        """Lets a pending operation run once."""
        self._pending(approval_id).state = proto.APPROVAL_STATE_APPROVED

    def deny(self, approval_id: str, reason: str) -> None:
        """Denies a pending operation for all users, for the rest of the test."""
        approval = self._pending(approval_id)
        approval.verdicts.add(decision=proto.DECISION_DENY, reason=reason)
        approval.state = proto.APPROVAL_STATE_DENIED

    def subscribe(self, request: proto.WatchApprovalsRequest) -> NoReturn:
        raise NotImplementedError("the fake gate has no subscriptions")

    def _pending(self, approval_id: str) -> proto.Approval:
        approval = _find(self.approvals, approval_id)
        if approval.state != proto.APPROVAL_STATE_PENDING:
            raise ValueError(f"approval {approval_id} is not pending")
        return approval

    def _respond(self, request: Message) -> Message:
        with self._lock:
            match request:
                case proto.RequireApprovalRequest():
                    return self._require(request)
                case proto.PrepareApprovalRequest():
                    return proto.PrepareApprovalResponse(approval=self._approval_for(request, ""))
                case proto.GetApprovalRequest():
                    return proto.GetApprovalResponse(approval=_find(self.approvals, request.approval_id))
                case proto.ReportResultRequest():
                    _find(self.approvals, request.approval_id).result = request.result
                    return proto.ReportResultResponse()
        raise NotImplementedError(f"the fake gate does not support {type(request).__name__}")

    def _require(self, request: proto.RequireApprovalRequest) -> proto.RequireApprovalResponse:
        approval = self._approval_for(request, request.approval_id)
        match approval.state:
            case proto.APPROVAL_STATE_PENDING:
                outcome = proto.OUTCOME_PENDING
            case proto.APPROVAL_STATE_DENIED:
                outcome = proto.OUTCOME_DENIED
            case proto.APPROVAL_STATE_APPROVED:
                approval.state = proto.APPROVAL_STATE_CONSUMED
                outcome = proto.OUTCOME_APPROVED
            case _:
                raise Closed("the approval was already used", "NOT_APPROVED", "CONSUMED")
        return proto.RequireApprovalResponse(outcome=outcome, approval=approval)

    def _approval_for(self, request: _Request, approval_id: str) -> proto.Approval:
        digest = request_hash(request.workspace_id, request.action, MessageToDict(request.context))
        same = [one for one in self.approvals if (one.namespace, one.request_hash) == (request.namespace, digest)]
        if denied := [one for one in same if one.state == proto.APPROVAL_STATE_DENIED]:
            return denied[0]
        own = [one for one in same if one.on_behalf_of == request.on_behalf_of]
        if approval_id:
            return _find(own, approval_id)
        if own and own[-1].state != proto.APPROVAL_STATE_CONSUMED:
            return own[-1]
        approval = proto.Approval(
            id=str(uuid.uuid4()),
            state=proto.APPROVAL_STATE_PENDING,
            namespace=request.namespace,
            workspace_id=request.workspace_id,
            action=request.action,
            context=request.context,
            request_hash=digest,
            on_behalf_of=request.on_behalf_of,
            reason=request.reason,
        )
        self.approvals.append(approval)
        return approval


def _find(approvals: list[proto.Approval], approval_id: str) -> proto.Approval:
    for approval in approvals:
        if approval.id == approval_id:
            return approval
    raise Refused(f"there is no approval {approval_id} for this call", "APPROVAL_NOT_FOUND")


class FakeGate(_Fake, Gate):
    """Pass it wherever your code takes a Gate."""

    def _call(self, request: Message, wait: float) -> Any:
        return self._respond(request)


class AsyncFakeGate(_Fake, AsyncGate):
    """Pass it wherever your code takes an AsyncGate."""

    async def _call(self, request: Message, wait: float) -> Any:
        return self._respond(request)
