"""Gates the tools of a Google ADK agent. While approvers decide, the run ends with a request for a
confirmation.
"""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from google.adk.sessions import Session
from google.adk.tools.tool_context import ToolContext
from google.genai import types

from .errors import Pending
from .gate import AsyncGate, AsyncPermit
from .operation import Operation
from .tools import (
    check_async_gate,
    gated_with,
    is_decided,
    message_for_model,
    pending_details,
    require_after_pause,
    with_context,
)

CONFIRMATION_FUNCTION = "adk_request_confirmation"
_CALL: ContextVar[ToolContext] = ContextVar("call")


def gated(gate: AsyncGate, operation: Callable[..., Operation]) -> Callable[[Callable[..., Any]], Any]:
    """As `approval_client.tools.gated`, but a call that waits for approvers ends the run with an
    `adk_request_confirmation`.

    `pending_calls(session)` lists these calls. Once an approval is decided, run the agent with
    `await resume_message(gate, session)` as its `new_message`, in this or another process. That
    approves nothing by itself. The app must be resumable.
    """
    check_async_gate(gate)

    async def require(operation: Operation) -> AsyncPermit:
        context = _CALL.get()
        answer = context.tool_confirmation
        approval_id = answer.payload.get("approval", "") if answer and isinstance(answer.payload, dict) else ""
        try:
            return await require_after_pause(gate, operation, approval_id)
        except Pending as held:
            if not answer:  # ADK asks once for each call.
                context.request_confirmation(hint=held.approval.title, payload=pending_details(held))
                # Otherwise the model is called again immediately, and repeats the tool call.
                context.actions.skip_summarization = True
            raise

    def decorate(tool: Callable[..., Any]) -> Any:
        return with_context(
            gated_with(gate, operation, message_for_model, require)(tool), ToolContext, "google.adk", _CALL
        )

    return decorate


def pending_calls(session: Session) -> dict[str, dict[str, str]]:
    """The calls of a session that wait for approvers. Each has the approval's id as `approval`, its
    `title`, and the `url` of its page.
    """
    requests: dict[str, dict[str, str] | None] = {}
    answered: set[str | None] = set()
    for event in session.events:
        answered.update(response.id for response in event.get_function_responses())
        for call in event.get_function_calls():
            if call.name == CONFIRMATION_FUNCTION and call.id and call.args:
                requests[call.id] = call.args["toolConfirmation"].get("payload")
    return {id: payload for id, payload in requests.items() if id not in answered and payload and "approval" in payload}


async def resume_message(gate: AsyncGate, session: Session, namespace: str = "default") -> types.Content | None:
    """The message that resumes a session's calls whose approvals are decided. None if there are
    none.
    """
    parts = [
        types.Part(
            function_response=types.FunctionResponse(
                id=id, name=CONFIRMATION_FUNCTION, response={"confirmed": True, "payload": payload}
            )
        )
        for id, payload in pending_calls(session).items()
        if await is_decided(gate, payload["approval"], namespace)
    ]
    return types.Content(role="user", parts=parts) if parts else None
