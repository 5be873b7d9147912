"""The methods of `Gate` that only make a call."""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Any, Unpack

from google.protobuf.message import Message

from . import proto
from .answer import approval_of, workspace_of
from .fields import build
from .listing import Listing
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


class Methods(ABC):
    @abstractmethod
    def call(self, request: Message) -> Any: ...

    def decide(
        self, shown: proto.Approval | ShownApproval, decision: Decision, *, reason: str = "", allow_retry: bool = False
    ) -> proto.Approval:
        """Records the verdict of the token's owner, and returns the approval. It stays pending if
        it needs more approvers. A denial needs a reason; with `allow_retry` it starts no cooldown.

        Pass the approval that the person was shown, or its id, hash and last run from their page.
        Never fetch it again to decide, because they have not seen that one. Approving without a
        hash raises InvalidOperation. Refused has a reason such as HASH_MISMATCH, APPROVAL_STALE,
        NOT_AN_APPROVER or SELF_APPROVAL, and Closed means that it is no longer pending.
        """
        return approval_of(self.call(decide_request(shown, decision, reason, allow_retry)))

    def get_approval(self, approval_id: str, *, namespace: str = "default") -> proto.Approval:
        """Raises Refused with APPROVAL_NOT_FOUND if there is none that the caller may see."""
        return approval_of(self.call(build(proto.GetApprovalRequest, namespace=namespace, approval_id=approval_id)))

    def list_approvals(
        self, **filters: Unpack[ApprovalFilters]
    ) -> Listing[proto.Approval, proto.ListApprovalsResponse]:
        """The approvals that match all filters, newest first. Budget uses are only in `pages()`."""
        return Listing(self.call, build(proto.ListApprovalsRequest, **filters), lambda page: page.approvals)

    def withdraw_approval(self, approval_id: str, *, reason: str = "", namespace: str = "default") -> proto.Approval:
        """Withdraws the caller's pending or unused approval. Raises Closed if it is too late."""
        request = build(proto.WithdrawApprovalRequest, namespace=namespace, approval_id=approval_id, reason=reason)
        return approval_of(self.call(request))

    def revoke_approval(self, approval_id: str, *, reason: str, namespace: str = "default") -> proto.Approval:
        """Revokes a pending or approved request. Needs the approver role. Raises Closed if it
        was closed in another way.
        """
        request = build(proto.RevokeApprovalRequest, namespace=namespace, approval_id=approval_id, reason=reason)
        return approval_of(self.call(request))

    def lift_denial(self, approval_id: str, *, reason: str, namespace: str = "default") -> proto.Approval:
        """Ends a denial's cooldown, so that the operation can be requested again. This approves
        nothing. Needs the approver role.
        """
        request = build(proto.LiftDenialRequest, namespace=namespace, approval_id=approval_id, reason=reason)
        return approval_of(self.call(request))

    def report_result(
        self, approval_id: str, result: OperationResult, *, detail: str = "", namespace: str = "default"
    ) -> proto.Approval:
        """Records the result of a consumed approval, if you no longer have its permit. Only
        "unknown" can be corrected; otherwise it raises Refused with RESULT_RECORDED.
        """
        request = build(
            proto.ReportResultRequest,
            namespace=namespace,
            approval_id=approval_id,
            result=result_of(result),
            detail=detail,
        )
        return approval_of(self.call(request))

    def stop(
        self, *, reason: str, workspace_id: str = "", requester: str = "", namespace: str = "default"
    ) -> proto.StopResponse:
        """Blocks all matching operations until `resume`, and cancels their open approvals. Without
        a workspace or a requester, it stops the whole namespace. Needs the approver role. Show the
        `warning` of the response. Raises `Refused` with TOO_MANY_STOPS if the caller must resume
        some stops or stop a larger scope.
        """
        request = build(
            proto.StopRequest, namespace=namespace, workspace_id=workspace_id, requester=requester, reason=reason
        )
        response: proto.StopResponse = self.call(request)
        return response

    def resume(self, stop_id: str, *, reason: str, namespace: str = "default") -> None:
        """Ends a stop. Raises Refused with STOP_NOT_FOUND if there is no such stop."""
        self.call(build(proto.ResumeRequest, namespace=namespace, stop_id=stop_id, reason=reason))

    def list_stops(
        self, *, namespace: str = "default", resumed: bool = False, page_size: int = 0, page_token: str = ""
    ) -> Listing[proto.Stop, proto.ListStopsResponse]:
        """The active stops, oldest first. With `resumed`, the past stops instead, newest first. Each
        of those has a `resumption`, unless the server is older than 0.3.0 and lists the active ones.
        """
        request = build(
            proto.ListStopsRequest, namespace=namespace, resumed=resumed, page_size=page_size, page_token=page_token
        )
        return Listing(self.call, request, lambda page: page.stops)

    def get_policy(self) -> proto.GetPolicyResponse:
        """The gated actions. Only viewers and admins of everything also get the policy's text."""
        response: proto.GetPolicyResponse = self.call(proto.GetPolicyRequest())
        return response

    def get_status(self, *, namespace: str = "default") -> proto.GetStatusResponse:
        """The caller's identity and roles, its pending count, and up to ten active stops."""
        response: proto.GetStatusResponse = self.call(build(proto.GetStatusRequest, namespace=namespace))
        return response

    def put_workspace(
        self,
        workspace_id: str,
        *,
        parent_id: str | Root,
        display_name: str = "",
        tags: Sequence[str] | None = None,
        namespace: str = "default",
    ) -> proto.Workspace:
        """Creates, renames, moves or revives a workspace, and returns it as stored. Needs the admin
        role. Never reuse an id, because the history follows it.

        `parent_id` is the parent or ROOT, also for a rename. Another parent is a move, which
        cancels the open approvals of the subtree. Leaving out `display_name` removes the name.

        `tags` are at most 16 names that the policy can read, each 1 to 63 characters of a-z, 0-9,
        "_", "." and "-". None keeps the tags, and [] removes them. A change needs the admin role
        for all workspaces, and cancels open approvals as a move does.

        Raises InvalidOperation for an empty parent or a cycle, and Refused with PARENT_NOT_FOUND
        unless you have put the parent first.
        """
        request = put_workspace_request(namespace, workspace_id, parent_id, display_name, tags)
        return workspace_of(self.call(request))

    def list_workspaces(
        self, *, namespace: str = "default", workspace_ids: Sequence[str] = (), page_size: int = 0, page_token: str = ""
    ) -> Listing[proto.Workspace, proto.ListWorkspacesResponse]:
        """The workspaces in order of id, without deleted ones. A root has an empty `parent_id`. A
        page has 50 by default, and at most 500. `workspace_ids` selects up to 1,000 by id.
        """
        request = build(
            proto.ListWorkspacesRequest,
            namespace=namespace,
            workspace_ids=workspace_ids,
            page_size=page_size,
            page_token=page_token,
        )
        return Listing(self.call, request, lambda page: page.workspaces)

    def delete_workspace(self, workspace_id: str, *, force: bool = False, namespace: str = "default") -> None:
        """Deletes a workspace, and cancels its open approvals. It then refuses new requests, so
        call this last. Needs the admin role. Raises Refused with WORKSPACE_HAS_CHILDREN unless
        `force` is set, which deletes them too.
        """
        self.call(build(proto.DeleteWorkspaceRequest, namespace=namespace, workspace_id=workspace_id, force=force))
