"""Gates the tools of a Google ADK agent. While approvers decide, the run ends with a request for a
confirmation.
"""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from google.adk.sessions import Session
from google.adk.tools.tool_context import ToolContext
from google.genai import types

from .errors import ApprovalError, Pending
from .gate import AsyncGate
from .operation import Operation
from .permit import AsyncPermit
from .tools import (
    check_async_gate,
    gated_with,
    is_decided,
    is_gate_pause,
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
    `resume_answers`, in this or another process. The app must be resumable.
    """
    check_async_gate(gate)

    async def require(operation: Operation) -> AsyncPermit:
        context = _CALL.get()
        answer = context.tool_confirmation
        if answer and not answer.confirmed:
            raise ApprovalError("the user rejected the call")
        approval_id = ""
        if answer and isinstance(answer.payload, dict) and "gate_origin" in answer.payload:
            approval_id = answer.payload["approval"]
            # The tool must not mistake the answer to the gate's pause for the user's confirmation.
            context.tool_confirmation = None
        try:
            return await require_after_pause(gate, operation, approval_id)
        except Pending as held:
            if not answer:  # ADK asks once for each call.
                context.request_confirmation(
                    hint=held.approval.title, payload=pending_details(held, context.invocation_id)
                )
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
    `namespace`, its `title`, and the `url` of its page.
    """
    return _unanswered_calls(session)[0]


async def resume_answers(gate: AsyncGate, session: Session) -> tuple[list[types.Part], list[types.FunctionCall]]:
    """The responses to the gate's pauses whose approvals are decided, and the unanswered calls that
    the gate did not make. Raises ApprovalError if it cannot read an approval.

    Append your own responses, and run the agent once for each, with `Content(role="user",
    parts=[answer])` as `new_message`. If one message answers several parallel agents, ADK resumes
    only one of them. Calls without a response keep waiting. The gate's responses approve nothing:
    the tool asks the authority again.
    """
    pending, others = _unanswered_calls(session)
    answers = [
        types.Part(
            function_response=types.FunctionResponse(
                id=id, name=CONFIRMATION_FUNCTION, response={"confirmed": True, "payload": details}
            )
        )
        for id, details in pending.items()
        if await is_decided(gate, details["approval"], details["namespace"])
    ]
    return answers, others


def _unanswered_calls(session: Session) -> tuple[dict[str, dict[str, str]], list[types.FunctionCall]]:
    """The details of the gate's pauses by id, and the other calls that wait for a response."""
    answered = {response.id for event in session.events for response in event.get_function_responses()}
    pending, others = {}, []
    has_unique_id: dict[str | None, bool] = {}
    for event in session.events:
        calls = event.get_function_calls()
        for call in calls:
            has_unique_id[call.id] = sum(other.id == call.id for other in calls) == 1
            if not call.id or call.id in answered or call.id not in (event.long_running_tool_ids or ()):
                continue
            match call.args:
                # If two calls of a message share an id, a confirmation could be for either.
                case {"toolConfirmation": {"payload": details}, "originalFunctionCall": {"id": str(original)}} if (
                    is_gate_pause(details, event.invocation_id) and has_unique_id.get(original)
                ):
                    pending[call.id] = details
                case _:
                    others.append(call)
    return pending, others
