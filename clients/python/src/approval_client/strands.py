"""Gates the tools of a Strands agent. While approvers decide, the agent is interrupted."""

from collections.abc import Callable, Iterable
from contextvars import ContextVar
from typing import Any

from strands import ToolContext, tool
from strands.interrupt import Interrupt

from .arguments import is_declared
from .errors import Pending
from .gate import AsyncGate
from .operation import Operation
from .permit import AsyncPermit
from .tools import (
    check_async_gate,
    gated_with,
    is_gate_pause,
    message_for_model,
    pending_details,
    require_after_pause,
    with_context,
)

_NAME_PREFIX = "approval-client:"
"""Marks the gate's interrupts. A name survives nested agents, graphs and restarts, and a model cannot
get this one through a tool's name, which has no colon.
"""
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
        while True:
            approval_id = call.agent.state.get(key) or ""
            # Some models reuse tool call ids. If this process dies now, the session still has the
            # approval.
            call.agent.state.delete(key)
            try:
                return await require_after_pause(gate, operation, approval_id)
            except Pending as held:
                call.agent.state.set(key, held.approval.id)
                name = f"{_NAME_PREFIX}{held.approval.id}-{attempt}"
                # It returns if the app has answered this interrupt already.
                call.interrupt(name, reason=pending_details(held, name))
                attempt += 1

    def decorate(function: Callable[..., Any]) -> Any:
        wrapped = with_context(
            gated_with(gate, operation, message_for_model, require)(function), ToolContext, "strands", _CALL
        )
        declared = wrapped.__annotations__.items()
        context = next(name for name, kind in declared if is_declared(("strands", "ToolContext"), kind))
        return tool(context=context, **options)(wrapped)

    return decorate


def resume_answers(interrupts: Iterable[Interrupt]) -> tuple[list[Any], list[Interrupt]]:
    """The responses to the gate's interrupts, for `agent.invoke_async(answers)`, and all other
    interrupts. Pass the interrupts of the outermost agent, graph or swarm, and resume that one.

    Append your own responses. Interrupts without one keep waiting. The gate's responses approve
    nothing: whatever their value, the tool asks the authority again.
    """
    answers, others = [], []
    for interrupt in interrupts:
        # An app may build a name from a tool's argument, so the reason must repeat it. If the app
        # lets the model choose both, the model can only get its own call the answer False.
        if interrupt.name.startswith(_NAME_PREFIX) and is_gate_pause(interrupt.reason, interrupt.name):
            answers.append({"interruptResponse": {"interruptId": interrupt.id, "response": False}})
        else:
            others.append(interrupt)
    return answers, others
