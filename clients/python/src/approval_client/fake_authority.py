"""The authority behind the fake gates."""

import copy
import re
import threading
import uuid
from collections.abc import Callable

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message

from . import proto
from .context import request_hash
from .errors import Closed, InvalidOperation, Refused

CONTROL_CHARACTER = re.compile(r"[\x00-\x1f\x7f-\x9f]")
DEFAULT_PAGE_SIZE = 50
MAX_NAME_CHARACTERS = 200
MAX_REASON_CHARACTERS = 2000
MAX_TAGS = 16
OPEN_STATES = (proto.APPROVAL_STATE_PENDING, proto.APPROVAL_STATE_APPROVED)

_OperationRequest = proto.RequireApprovalRequest | proto.PrepareApprovalRequest


class FakeAuthority:
    def __init__(self) -> None:
        self.approvals: list[proto.Approval] = []
        self._lock = threading.Lock()
        self._namespaces: dict[str, _Namespace] = {}

    def respond(self, request: Message) -> Message:
        name = getattr(getattr(request, "workspace", request), "namespace", "") or "default"
        with self._lock:
            return self._namespaces.setdefault(name, _Namespace(name, self.approvals.append)).respond(request)


class _Namespace:
    def __init__(self, name: str, on_request: Callable[[proto.Approval], None]) -> None:
        self._name, self._on_request = name, on_request
        self._approvals: dict[str, proto.Approval] = {}
        self._denials_by_hash: dict[str, proto.Approval] = {}
        self._consumed_by_key: dict[str, proto.Approval] = {}
        # Deleted workspaces keep their place.
        self._workspaces: dict[str, proto.Workspace] = {}
        self._deleted: set[str] = set()

    def respond(self, request: Message) -> Message:
        match request:
            case proto.RequireApprovalRequest():
                return self._require(request)
            case proto.PrepareApprovalRequest():
                return proto.PrepareApprovalResponse(approval=self._approval_for(request, ""))
            case proto.GetApprovalRequest():
                return proto.GetApprovalResponse(approval=self._for_reader(self._find(request.approval_id)))
            case proto.ListApprovalsRequest():
                return self._list_approvals(request)
            case proto.DecideRequest():
                return proto.DecideResponse(approval=self._decide(request))
            case proto.WithdrawApprovalRequest():
                return proto.WithdrawApprovalResponse(approval=self._withdraw(request))
            case proto.ReportResultRequest():
                return proto.ReportResultResponse(approval=self._report(request))
            case proto.PutWorkspaceRequest():
                return proto.PutWorkspaceResponse(workspace=self._put_workspace(copy.deepcopy(request.workspace)))
            case proto.ListWorkspacesRequest():
                ordered = sorted(self._workspaces.values(), key=lambda one: one.id)
                listed = set(request.workspace_ids or self._workspaces).difference(self._deleted)
                workspaces, token = _page(ordered, lambda one: one.id in listed, request)
                return proto.ListWorkspacesResponse(workspaces=workspaces, next_page_token=token)
            case proto.DeleteWorkspaceRequest():
                self._delete_workspace(request.workspace_id, request.force)
                return proto.DeleteWorkspaceResponse()
        raise NotImplementedError(f"the fake gate does not support {type(request).__name__}")

    def _require(self, request: proto.RequireApprovalRequest) -> proto.RequireApprovalResponse:
        approval = self._approval_for(request, request.approval_id)
        if consumed := self._consumed_by_key.get(request.idempotency_key):
            if consumed is not approval:
                raise Refused("the key was used for another approval", "IDEMPOTENCY_KEY_REUSED")
            if consumed.result:
                raise Refused("the key's result was reported", "IDEMPOTENCY_KEY_SPENT")
            return proto.RequireApprovalResponse(outcome=proto.OUTCOME_APPROVED, approval=approval, replayed=True)

        match approval.state:
            case proto.APPROVAL_STATE_PENDING:
                outcome = proto.OUTCOME_PENDING
            case proto.APPROVAL_STATE_DENIED:
                outcome = proto.OUTCOME_DENIED
            case proto.APPROVAL_STATE_APPROVED:
                _set_state(approval, proto.APPROVAL_STATE_CONSUMED)
                if request.idempotency_key:
                    self._consumed_by_key[request.idempotency_key] = approval
                outcome = proto.OUTCOME_APPROVED
            case _:
                raise _wrong_state(approval, "NOT_APPROVED")
        return proto.RequireApprovalResponse(outcome=outcome, approval=approval)

    def _approval_for(self, request: _OperationRequest, approval_id: str) -> proto.Approval:
        _check_operation(request)
        digest = request_hash(request.workspace_id, request.action, MessageToDict(request.context))

        def is_own(approval: proto.Approval) -> bool:
            return (approval.request_hash, approval.on_behalf_of) == (digest, request.on_behalf_of)

        if approval_id:
            named = self._find(approval_id)
            if not is_own(named):
                raise Refused("the approval is for another operation", "OPERATION_MISMATCH")
            return self._approvals.get(named.cancellation.denial_id, named)

        if request.workspace_id in self._deleted:
            raise Refused("the workspace was deleted", "WORKSPACE_DELETED")
        if existing := self._denials_by_hash.get(digest) or next(filter(is_own, self._open_approvals()), None):
            return existing

        approval = proto.Approval(
            id=str(uuid.uuid4()),
            state=proto.APPROVAL_STATE_PENDING,
            title=f"{request.action.replace('_', ' ').capitalize()} in {request.workspace_id}",
            namespace=self._name,
            workspace_id=request.workspace_id,
            action=request.action,
            context=request.context,
            request_hash=digest,
            on_behalf_of=request.on_behalf_of,
            reason=request.reason,
            approvals_required=1,
            display_hints=proto.DisplayHints(missing_approvers=1),
        )
        denials = [one for one in self._approvals.values() if is_own(one) and one.state == proto.APPROVAL_STATE_DENIED]
        if denials and denials[-1].change_requested:
            approval.previous_change_requested = True
            approval.previous_denial_reason = denials[-1].verdicts[0].reason
        approval.create_time.GetCurrentTime()
        self._approvals[approval.id] = approval
        self._on_request(approval)
        return approval

    def _list_approvals(self, request: proto.ListApprovalsRequest) -> proto.ListApprovalsResponse:
        for field, _ in request.ListFields():
            if field.name in ("person", "start_time", "end_time", "budget_uses", "before_id", "id_suffix"):
                raise NotImplementedError(f"the fake gate does not support the filter {field.name}")

        def matches(approval: proto.Approval) -> bool:
            places = self._path(approval.workspace_id) if request.include_descendants else [approval.workspace_id]
            return (
                (not request.workspace_ids or any(place in request.workspace_ids for place in places))
                and (not request.states or approval.state in request.states)
                and (not request.actions or approval.action in request.actions)
                and request.on_behalf_of in ("", approval.on_behalf_of)
            )

        approvals, token = _page(list(reversed(self._approvals.values())), matches, request)
        return proto.ListApprovalsResponse(approvals=map(self._for_reader, approvals), next_page_token=token)

    def _for_reader(self, approval: proto.Approval) -> proto.Approval:
        """An approval as the calls that read return it. Everybody may decide."""
        is_pending = approval.state == proto.APPROVAL_STATE_PENDING
        shown = copy.deepcopy(approval)
        view = shown.reader_view
        view.approve = view.deny = proto.ELIGIBILITY_ALLOWED if is_pending else proto.ELIGIBILITY_NOT_PENDING
        view.workspace_display_name = self._workspaces.get(approval.workspace_id, proto.Workspace()).display_name
        if view.workspace_display_name:
            shown.title += f" ({view.workspace_display_name})"
        return shown

    def _decide(self, request: proto.DecideRequest) -> proto.Approval:
        if request.decision != proto.DECISION_APPROVE and not request.reason.strip():
            raise InvalidOperation("a denial needs a reason", "FIELD_INVALID")
        approval = self._find(request.approval_id)
        if request.request_hash not in ("", approval.request_hash):
            raise Refused("the hash does not match the approval", "HASH_MISMATCH")
        if any(verdict.decision == request.decision for verdict in approval.verdicts):
            return approval
        if approval.state != proto.APPROVAL_STATE_PENDING:
            raise _wrong_state(approval, "NOT_PENDING")
        approval.verdicts.add(decision=request.decision, reason=request.reason)
        if request.decision == proto.DECISION_APPROVE:
            _set_state(approval, proto.APPROVAL_STATE_APPROVED)
        else:
            self._deny(approval, request.allow_retry)
        return approval

    def _deny(self, approval: proto.Approval, allow_retry: bool) -> None:
        _set_state(approval, proto.APPROVAL_STATE_DENIED)
        approval.change_requested = allow_retry
        if not allow_retry:
            self._denials_by_hash[approval.request_hash] = approval
        for other in self._open_approvals():
            if other.request_hash != approval.request_hash:
                continue
            if other.state == proto.APPROVAL_STATE_APPROVED:
                _set_state(other, proto.APPROVAL_STATE_REVOKED)
            elif not allow_retry:
                _set_state(other, proto.APPROVAL_STATE_CANCELLED)
                other.cancellation.cause, other.cancellation.denial_id = proto.CANCELLATION_CAUSE_DENIAL, approval.id

    def _withdraw(self, request: proto.WithdrawApprovalRequest) -> proto.Approval:
        approval = self._find(request.approval_id)
        if approval.state in OPEN_STATES:
            _set_state(approval, proto.APPROVAL_STATE_WITHDRAWN)
            approval.close_reason = request.reason
        elif approval.state != proto.APPROVAL_STATE_WITHDRAWN:
            raise _wrong_state(approval, "NOT_PENDING")
        return approval

    def _report(self, request: proto.ReportResultRequest) -> proto.Approval:
        approval = self._find(request.approval_id)
        if approval.state != proto.APPROVAL_STATE_CONSUMED:
            raise _wrong_state(approval, "NOT_CONSUMED")
        if approval.result and approval.result not in (proto.OPERATION_RESULT_UNKNOWN, request.result):
            raise Refused("another result is recorded", "RESULT_RECORDED")
        approval.result = request.result
        return approval

    def _put_workspace(self, workspace: proto.Workspace) -> proto.Workspace:
        if not workspace.id:
            raise InvalidOperation("the workspace has no id", "FIELD_INVALID")
        if workspace.id in self._path(workspace.parent_id):
            raise InvalidOperation("the parent is in the workspace's own subtree", "WORKSPACE_CYCLE")
        if workspace.parent_id in self._deleted:
            raise Refused("the parent was deleted", "WORKSPACE_DELETED")
        if workspace.parent_id and workspace.parent_id not in self._workspaces:
            raise Refused("the parent does not exist", "PARENT_NOT_FOUND")

        workspace.namespace, workspace.display_name = self._name, _clean_name(workspace.display_name)
        old = self._workspaces.get(workspace.id, workspace)
        tags = sorted(set((workspace if workspace.HasField("tags") else old).tags.names))
        if len(tags) > MAX_TAGS or not all(re.fullmatch("[a-z0-9_.-]{1,63}", tag) for tag in tags):
            raise InvalidOperation("the tags are invalid", "FIELD_INVALID")
        workspace.tags.CopyFrom(proto.WorkspaceTags(names=tags))

        if old.parent_id != workspace.parent_id:
            self._cancel_subtree(workspace.id, proto.CANCELLATION_CAUSE_WORKSPACE_MOVED)
        elif old.tags != workspace.tags:
            self._cancel_subtree(workspace.id, proto.CANCELLATION_CAUSE_WORKSPACE_TAGS_CHANGED)

        self._workspaces[workspace.id] = workspace
        self._deleted.discard(workspace.id)
        return workspace

    def _delete_workspace(self, workspace_id: str, force: bool) -> None:
        if not workspace_id:
            raise InvalidOperation("the workspace has no id", "FIELD_INVALID")
        subtree = {one for one in self._workspaces if workspace_id in self._path(one)} - self._deleted
        if len(subtree) > 1 and not force:
            raise Refused("the workspace has children", "WORKSPACE_HAS_CHILDREN")
        self._deleted |= {workspace_id, *subtree}
        self._cancel_subtree(workspace_id, proto.CANCELLATION_CAUSE_WORKSPACE_DELETED)

    def _cancel_subtree(self, workspace_id: str, cause: proto.CancellationCause) -> None:
        for approval in self._open_approvals():
            if workspace_id in self._path(approval.workspace_id):
                _set_state(approval, proto.APPROVAL_STATE_CANCELLED)
                approval.cancellation.cause = cause

    def _path(self, workspace_id: str) -> list[str]:
        """A workspace's id, and those of its ancestors."""
        parent_id = self._workspaces.get(workspace_id, proto.Workspace()).parent_id
        return [workspace_id, *self._path(parent_id)] if workspace_id else []

    def _open_approvals(self) -> list[proto.Approval]:
        return [one for one in self._approvals.values() if one.state in OPEN_STATES]

    def _find(self, approval_id: str) -> proto.Approval:
        if approval_id not in self._approvals:
            raise Refused(f"there is no approval {approval_id} in {self._name}", "APPROVAL_NOT_FOUND")
        return self._approvals[approval_id]


def _check_operation(request: _OperationRequest) -> None:
    """Refuses the names and reasons that the authority would refuse."""
    problems = []
    if not re.fullmatch("[A-Za-z0-9_-]{0,63}", request.namespace):
        problems.append("namespace must be 1 to 63 characters of A-Z, a-z, 0-9, '_' and '-'")
    if not request.workspace_id or not _is_printable(request.workspace_id, 512):
        problems.append("workspace_id must be 1 to 512 bytes, without control characters")
    if not re.fullmatch("[a-z0-9_.-]{1,64}", request.action):
        problems.append("action must be 1 to 64 characters of a-z, 0-9, '_', '.' and '-'")
    if not _is_printable(request.on_behalf_of, 256) or request.on_behalf_of != request.on_behalf_of.strip():
        problems.append("on_behalf_of must be at most 256 bytes, without control characters or surrounding spaces")
    if len(request.reason) > MAX_REASON_CHARACTERS:
        problems.append(f"reason must be at most {MAX_REASON_CHARACTERS} characters")
    if problems:
        raise InvalidOperation("; ".join(problems), "FIELD_INVALID")


def _is_printable(text: str, max_bytes: int) -> bool:
    return len(text.encode()) <= max_bytes and not CONTROL_CHARACTER.search(text)


def _set_state(approval: proto.Approval, state: proto.ApprovalState) -> None:
    approval.state = state
    approval.display_hints.missing_approvers = int(state == proto.APPROVAL_STATE_PENDING)


def _wrong_state(approval: proto.Approval, reason: str) -> Closed:
    state = proto.ApprovalState.Name(approval.state).removeprefix("APPROVAL_STATE_")
    cause = ""
    if reason == "NOT_APPROVED" and approval.HasField("cancellation"):
        cause = proto.CancellationCause.Name(approval.cancellation.cause).removeprefix("CANCELLATION_CAUSE_")
    return Closed(f"the approval is {state.lower()}", reason, state, cause)


def _clean_name(name: str) -> str:
    name = CONTROL_CHARACTER.sub(" ", name)
    return name if len(name) <= MAX_NAME_CHARACTERS else name[: MAX_NAME_CHARACTERS - 1] + "…"


def _page[Item: (proto.Approval, proto.Workspace)](
    items: list[Item],
    matches: Callable[[Item], bool],
    request: proto.ListApprovalsRequest | proto.ListWorkspacesRequest,
) -> tuple[list[Item], str]:
    """A token is the id of the next item, so changes between two pages skip nothing."""
    starts = {"": 0} | {item.id: index for index, item in enumerate(items)}
    if request.page_token not in starts:
        raise InvalidOperation("the page token is invalid", "FIELD_INVALID")
    rest = [item for item in items[starts[request.page_token] :] if matches(item)]
    size = request.page_size or DEFAULT_PAGE_SIZE
    return rest[:size], rest[size].id if len(rest) > size else ""
