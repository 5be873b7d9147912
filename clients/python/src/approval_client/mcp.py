"""Gates the tools of an MCP server."""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, get_type_hints

from mcp.server.mcpserver import Context
from mcp.types import CallToolResult, ElicitRequest, ElicitRequestURLParams, ElicitResult, InputRequiredResult

from .arguments import is_declared
from .errors import ApprovalError, Closed, Pending
from .gate import AsyncGate, Gate
from .operation import Operation
from .permit import AsyncPermit, Permit
from .tools import gated_with, message_for_model, require_after_pause, with_context

_CALL: ContextVar[Context[Any, Any]] = ContextVar("call")

ELICITATION_KEY_PREFIX = "approval-"
"""The prefix of the elicitation key that asks the client to show an approval's page. The approval's
id follows.
"""


def gated(gate: Gate | AsyncGate, operation: Callable[..., Operation]) -> Callable[[Callable[..., Any]], Any]:
    """Like `approval_client.tools.gated`, for tools with any result type. Put it below
    `@server.tool()`.

    If a call is waiting for approvers and the client can show a page, the client shows the
    approval's page and retries the call (elicitation in URL mode, MCP 2026-07-28). If the user
    declines the page, the tool does not run. If the client cannot show pages, or the retried
    call is still waiting, the model gets a message instead.
    """

    def require(operation: Operation) -> Permit:
        assert isinstance(gate, Gate)
        try:
            return gate.require(operation, _elicited_approval_id() or None)
        except Closed as held:
            if held.state != "EXPIRED":
                raise
        return gate.require(operation)

    async def require_async(operation: Operation) -> AsyncPermit:
        assert isinstance(gate, AsyncGate)
        return await require_after_pause(gate, operation, _elicited_approval_id())

    def decorate(tool: Callable[..., Any]) -> Any:
        types = get_type_hints(tool, include_extras=True)
        # The server supports only one way of asking its client per tool.
        has_own_elicitation = any(is_declared(("mcp", "Resolve"), declared) for declared in types.values())

        def held_result(held: ApprovalError) -> object:
            page = None if has_own_elicitation or not isinstance(held, Pending) else _page(held)
            return page or _refusal(held)

        get_permit = require if isinstance(gate, Gate) else require_async
        return with_context(gated_with(gate, operation, held_result, get_permit)(tool), Context, "mcp", _CALL)

    return decorate


def _elicited_approval_id() -> str:
    """The approval whose page the client has shown, or "". Raises ApprovalError if the user declined it."""
    for name, answer in (_CALL.get().input_responses or {}).items():
        if name.startswith(ELICITATION_KEY_PREFIX):
            if not isinstance(answer, ElicitResult) or answer.action != "accept":
                raise ApprovalError("the user declined to open the approval's page")
            return name.removeprefix(ELICITATION_KEY_PREFIX)
    return ""


def _page(held: Pending) -> InputRequiredResult | None:
    """Asks the client to show the page of an approval, once, and to repeat the call."""
    call = _CALL.get()
    elicitation = call.client_capabilities and call.client_capabilities.elicitation
    supports_url = (call.protocol_version or "") >= "2026-07-28" and elicitation and elicitation.url
    if not held.url or not supports_url or call.input_responses:
        return None
    message = f"An approver must decide: {held.approval.title}. This page shows the state."
    request = ElicitRequest(params=ElicitRequestURLParams(message=message, url=held.url))
    return InputRequiredResult(input_requests={ELICITATION_KEY_PREFIX + held.approval.id: request})


def _refusal(held: ApprovalError) -> CallToolResult:
    # Text alone would break the output schema of a tool with a typed result, and the model would
    # read only that error.
    return CallToolResult.model_validate(
        {"content": [{"type": "text", "text": message_for_model(held)}], "isError": True}
    )
