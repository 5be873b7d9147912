"""Gates the tools of a Strands agent. While approvers decide, the agent is interrupted."""

from collections.abc import Callable, Iterable
from contextvars import ContextVar
from typing import Any
from uuid import uuid4

from strands import Agent, ToolContext, tool
from strands.interrupt import Interrupt

from .arguments import is_declared
from .errors import Pending
from .gate import AsyncGate, AsyncPermit
from .operation import Operation
from .tools import (
    check_async_gate,
    gated_with,
    is_gate_pause,
    message_for_model,
    pending_details,
    require_after_pause,
    with_context,
)

_ORIGIN_KEY = "gate_origin"
_CALL: ContextVar[ToolContext[Any]] = ContextVar("call")


def gated(gate: AsyncGate, operation: Callable[..., Operation], **options: Any) -> Callable[[Callable[..., Any]], Any]:
    """Turns a function into a gated tool. Use it instead of `strands.tool`, to which it passes the
    options.

    `operation` is as in `approval_client.tools.gated`. A call that waits for approvers
    interrupts the agent. The interrupt's `reason` has the approval's id as `approval`, its
    `namespace`, its `title`, and the `url` of its page. Once the approval is decided, resume the
    agent with `resume_answers`, in this or another process. The agent needs a session manager,
    which remembers the approval.
    """
    check_async_gate(gate)

    async def require(operation: Operation) -> AsyncPermit:
        call = _CALL.get()
        key, attempt = f"approval-{call.tool_use['toolUseId']}", 0
        origin = call.agent.state.get(_ORIGIN_KEY) or str(uuid4())
        call.agent.state.set(_ORIGIN_KEY, origin)
        while True:
            approval_id = call.agent.state.get(key) or ""
            # Some models reuse tool call ids. If this process dies now, the session still has the
            # approval.
            call.agent.state.delete(key)
            try:
                return await require_after_pause(gate, operation, approval_id)
            except Pending as held:
                call.agent.state.set(key, held.approval.id)
                # It returns if the app has answered this interrupt already.
                call.interrupt(f"{held.approval.id}-{attempt}", reason=pending_details(held, origin))
                attempt += 1

    def decorate(function: Callable[..., Any]) -> Any:
        wrapped = with_context(
            gated_with(gate, operation, message_for_model, require)(function), ToolContext, "strands", _CALL
        )
        declared = wrapped.__annotations__.items()
        context = next(name for name, kind in declared if is_declared(("strands", "ToolContext"), kind))
        return tool(context=context, **options)(wrapped)

    return decorate


def resume_answers(agent: Agent, interrupts: Iterable[Interrupt]) -> tuple[list[Any], list[Interrupt]]:
    """The responses to the gate's interrupts, for `agent.invoke_async(answers)`, and all other
    interrupts.

    Append your own responses. Interrupts without one keep waiting. The gate's responses approve
    nothing: whatever their value, the tool asks the authority again.
    """
    answers, others = [], []
    for interrupt in interrupts:
        if is_gate_pause(interrupt.reason, agent.state.get(_ORIGIN_KEY)):
            answers.append({"interruptResponse": {"interruptId": interrupt.id, "response": "resume"}})
        else:
            others.append(interrupt)
    return answers, others
