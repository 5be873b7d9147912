"""Gates the tools of a LangGraph agent. While approvers decide, the graph is interrupted."""

from collections.abc import Callable, Mapping
from typing import Any

from langchain_core.messages import AIMessage, HumanMessage, ToolCall, ToolMessage
from langgraph.config import get_config
from langgraph.func import task
from langgraph.types import Interrupt, StateSnapshot, interrupt

from .errors import ApprovalError, Closed, Pending
from .gate import AsyncGate, Gate
from .operation import Operation
from .permit import AsyncPermit, Permit
from .tools import gated_with, is_gate_pause, message_for_model, pending_details


class PauseDropped(ApprovalError):
    """A new message arrived while a tool call waited, so resuming the graph will never run it.

    It has no approval id, because LangGraph has discarded the interrupt. Keep the id from the
    interrupt's value when the run pauses.
    """


def gated(gate: Gate | AsyncGate, operation: Callable[..., Operation]) -> Callable[[Callable[..., Any]], Any]:
    """As `approval_client.tools.gated`, but a call that waits for approvers interrupts the graph.

    The interrupt's value has the approval's id as `approval`, its `namespace`, its `title`, and the
    `url` of its page. Once the approval is decided, resume the graph with `resume_answers`, in this
    or another process. The graph needs a checkpointer, which remembers the approval.
    """

    def require(operation: Operation) -> Permit:
        assert isinstance(gate, Gate)

        @task
        def prepare_approval() -> str:
            return gate.prepare_approval(operation).approval.id

        while True:
            approval_id = prepare_approval().result()
            try:
                while True:
                    try:
                        return gate.require(operation, approval_id or None)
                    except Pending as held:
                        _wait_for_approvers(_details(held)).result()
            except Closed as held:
                if held.state != "EXPIRED":
                    raise

    async def require_async(operation: Operation) -> AsyncPermit:
        assert isinstance(gate, AsyncGate)

        @task
        async def prepare_approval() -> str:
            return (await gate.prepare_approval(operation)).approval.id

        while True:
            approval_id = await prepare_approval()
            try:
                while True:
                    try:
                        return await gate.require(operation, approval_id or None)
                    except Pending as held:
                        await _wait_for_approvers_async(_details(held))
            except Closed as held:
                if held.state != "EXPIRED":
                    raise

    return gated_with(gate, operation, message_for_model, require if isinstance(gate, Gate) else require_async)


def resume_answers(state: StateSnapshot) -> tuple[dict[str, Any], list[Interrupt]]:
    """The answers to the gate's interrupts, for `Command(resume=answers)`, and all other
    interrupts. `state` is that of the outermost graph.

    Add your own answers by interrupt id. Interrupts without one keep waiting. The gate's answers
    approve nothing: whatever their value, the tool asks the authority again.

    Raises PauseDropped if nothing waits because a new message has replaced a tool call in the
    state's `messages`. The state does not say whether that tool is gated, or whether it has run.
    """
    answers: dict[str, Any] = {}
    others = []
    for paused_task in state.tasks:
        for pause in paused_task.interrupts:
            if is_gate_pause(pause.value, paused_task.id):
                answers[pause.id] = True
            else:
                others.append(pause)
    # An old call must not keep the app from resuming a newer one.
    if not answers and not others and (dropped := _dropped_calls(state)):
        calls = ", ".join(f"{call['name']} (call {call['id']})" for call in dropped)
        raise PauseDropped(
            f"a new message arrived before {calls} had a result, so LangGraph will not resume it. If it raised an "
            "error, it may have run. If it was waiting, withdraw its approval. Add a ToolMessage for the call, and "
            "hold back new messages while a call waits"
        )
    return answers, others


def _dropped_calls(state: StateSnapshot) -> list[ToolCall]:
    """The tool calls that a user's message follows, and that have no result and were not repeated."""
    messages = state.values.get("messages") if isinstance(state.values, Mapping) else None
    dropped: list[ToolCall] = []
    waiting: list[ToolCall] = []
    for message in messages if isinstance(messages, list) else ():
        if isinstance(message, HumanMessage):
            dropped += waiting
            waiting = []
        elif isinstance(message, AIMessage):
            repeated = [(call["name"], call["args"]) for call in message.tool_calls]
            dropped = [call for call in dropped if (call["name"], call["args"]) not in repeated]
            waiting += message.tool_calls
        elif isinstance(message, ToolMessage):
            # Some models reuse tool call ids, so a result is for the newest call with its id.
            calls = waiting if any(call["id"] == message.tool_call_id for call in waiting) else dropped
            calls[:] = [call for call in calls if call["id"] != message.tool_call_id]
    return dropped


def _details(pending: Pending) -> dict[str, str]:
    # A checkpoint namespace is "node:task_id", followed by "|node:task_id" for each nested graph.
    outermost = get_config()["configurable"]["checkpoint_ns"].split("|")[0]
    return pending_details(pending, outermost.rpartition(":")[2])


# LangGraph matches the answers of a task to its interrupts by position. Without a separate task, an
# `interrupt` in the gated tool would receive the answer that was meant for the gate.
@task
def _wait_for_approvers(details: dict[str, str]) -> None:
    interrupt(details)


@task
async def _wait_for_approvers_async(details: dict[str, str]) -> None:
    interrupt(details)
