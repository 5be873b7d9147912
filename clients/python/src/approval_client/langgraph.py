"""Gates the tools of a LangGraph agent. While approvers decide, the graph is interrupted."""

from collections.abc import Callable
from typing import Any

from langgraph.func import task
from langgraph.types import interrupt

from .errors import Closed, Pending
from .gate import AsyncGate, AsyncPermit, Gate, Permit
from .operation import Operation
from .tools import gated_with, message_for_model, pending_details


def gated(gate: Gate | AsyncGate, operation: Callable[..., Operation]) -> Callable[[Callable[..., Any]], Any]:
    """As `approval_client.tools.gated`, but a call that waits for approvers interrupts the graph.

    The interrupt's value has the approval's id as `approval`, its `title`, and the `url` of its
    page. Once the approval is decided, resume the graph, in this or another process:
    `Command(resume={i.id: True for i in graph.get_state(config).interrupts})`. The graph needs a
    checkpointer, which remembers the approval.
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
                        return gate.require(operation, approval_id)
                    except Pending as held:
                        interrupt(pending_details(held))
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
                        return await gate.require(operation, approval_id)
                    except Pending as held:
                        interrupt(pending_details(held))
            except Closed as held:
                if held.state != "EXPIRED":
                    raise

    return gated_with(gate, operation, message_for_model, require if isinstance(gate, Gate) else require_async)
