"""The methods of `AsyncGate` that only make a call."""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Any, Unpack

from google.protobuf.message import Message

from . import proto
from .answer import approval_of, workspace_of
from .fields import build
from .listing import AsyncListing
from .requests import (
    ApprovalFilters,
    Decision,
    OperationResult,
    Root,
    ShownApproval,
    decide_request,
    put_workspace_request,
    result_of,
)


class AsyncMethods(ABC):
    @abstractmethod
    async def call(self, request: Message) -> Any: ...

    async def decide(
        self, shown: proto.Approval | ShownApproval, decision: Decision, *, reason: str = "", allow_retry: bool = False
    ) -> proto.Approval:
        """Like `Gate.decide`."""
        return approval_of(await self.call(decide_request(shown, decision, reason, allow_retry)))

    async def get_approval(self, approval_id: str, *, namespace: str = "default") -> proto.Approval:
        """Like `Gate.get_approval`."""
        return approval_of(
            await self.call(build(proto.GetApprovalRequest, namespace=namespace, approval_id=approval_id))
        )

    def list_approvals(
        self, **filters: Unpack[ApprovalFilters]
    ) -> AsyncListing[proto.Approval, proto.ListApprovalsResponse]:
        """Like `Gate.list_approvals`."""
        return AsyncListing(self.call, build(proto.ListApprovalsRequest, **filters), lambda page: page.approvals)

    async def withdraw_approval(
        self, approval_id: str, *, reason: str = "", namespace: str = "default"
    ) -> proto.Approval:
        """Like `Gate.withdraw_approval`."""
        request = build(proto.WithdrawApprovalRequest, namespace=namespace, approval_id=approval_id, reason=reason)
        return approval_of(await self.call(request))

    async def revoke_approval(self, approval_id: str, *, reason: str, namespace: str = "default") -> proto.Approval:
        """Like `Gate.revoke_approval`."""
        request = build(proto.RevokeApprovalRequest, namespace=namespace, approval_id=approval_id, reason=reason)
        return approval_of(await self.call(request))

    async def lift_denial(self, approval_id: str, *, reason: str, namespace: str = "default") -> proto.Approval:
        """Like `Gate.lift_denial`."""
        request = build(proto.LiftDenialRequest, namespace=namespace, approval_id=approval_id, reason=reason)
        return approval_of(await self.call(request))

    async def report_result(
        self, approval_id: str, result: OperationResult, *, detail: str = "", namespace: str = "default"
    ) -> proto.Approval:
        """Like `Gate.report_result`."""
        request = build(
            proto.ReportResultRequest,
            namespace=namespace,
            approval_id=approval_id,
            result=result_of(result),
            detail=detail,
        )
        return approval_of(await self.call(request))

    async def stop(
        self, *, reason: str, workspace_id: str = "", requester: str = "", namespace: str = "default"
    ) -> proto.StopResponse:
        """Like `Gate.stop`."""
        request = build(
            proto.StopRequest, namespace=namespace, workspace_id=workspace_id, requester=requester, reason=reason
        )
        response: proto.StopResponse = await self.call(request)
        return response

    async def resume(self, stop_id: str, *, reason: str, namespace: str = "default") -> None:
        """Like `Gate.resume`."""
        await self.call(build(proto.ResumeRequest, namespace=namespace, stop_id=stop_id, reason=reason))

    def list_stops(
        self, *, namespace: str = "default", resumed: bool = False, page_size: int = 0, page_token: str = ""
    ) -> AsyncListing[proto.Stop, proto.ListStopsResponse]:
        """Like `Gate.list_stops`."""
        request = build(
            proto.ListStopsRequest, namespace=namespace, resumed=resumed, page_size=page_size, page_token=page_token
        )
        return AsyncListing(self.call, request, lambda page: page.stops)

    async def get_policy(self) -> proto.GetPolicyResponse:
        """Like `Gate.get_policy`."""
        response: proto.GetPolicyResponse = await self.call(proto.GetPolicyRequest())
        return response

    async def get_status(self, *, namespace: str = "default") -> proto.GetStatusResponse:
        """Like `Gate.get_status`."""
        response: proto.GetStatusResponse = await self.call(build(proto.GetStatusRequest, namespace=namespace))
        return response

    async def put_workspace(
        self,
        workspace_id: str,
        *,
        parent_id: str | Root,
        display_name: str = "",
        tags: Sequence[str] | None = None,
        namespace: str = "default",
    ) -> proto.Workspace:
        """Like `Gate.put_workspace`."""
        request = put_workspace_request(namespace, workspace_id, parent_id, display_name, tags)
        return workspace_of(await self.call(request))

    def list_workspaces(
        self, *, namespace: str = "default", workspace_ids: Sequence[str] = (), page_size: int = 0, page_token: str = ""
    ) -> AsyncListing[proto.Workspace, proto.ListWorkspacesResponse]:
        """Like `Gate.list_workspaces`."""
        request = build(
            proto.ListWorkspacesRequest,
            namespace=namespace,
            workspace_ids=workspace_ids,
            page_size=page_size,
            page_token=page_token,
        )
        return AsyncListing(self.call, request, lambda page: page.workspaces)

    async def delete_workspace(self, workspace_id: str, *, force: bool = False, namespace: str = "default") -> None:
        """Like `Gate.delete_workspace`."""
        await self.call(
            build(proto.DeleteWorkspaceRequest, namespace=namespace, workspace_id=workspace_id, force=force)
        )
