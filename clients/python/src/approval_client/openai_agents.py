"""Gates the tools of the OpenAI Agents SDK. While approvers decide, the run is interrupted."""

import asyncio
import functools
import inspect
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import replace
from typing import Any

from agents import FunctionTool, ModelBehaviorError, RunContextWrapper, RunState, UserError, function_tool
from agents.function_schema import function_schema
from agents.tool_context import ToolContext
from pydantic import ValidationError

from . import proto
from .errors import ApprovalError
from .gate import AsyncGate, AsyncPermit
from .operation import Operation
from .tools import check_async_gate, gated_with, is_decided, message_for_model, operation_builder


class PendingApprovals(dict[str, str]):
    """The ids of the approvals that a run is waiting for, keyed by tool call id.

    Run an agent with gated tools in `with PendingApprovals() as pending:`. If the result has
    interruptions, store `result.to_state()` and `pending`. Once an approval is decided, call
    `await pending.approve(gate, state)`, and run the agent with that state in
    `with PendingApprovals(stored) as pending:`, in this or another process. That approves nothing
    by itself.

    The SDK also interrupts a run if the arguments of a call are empty or not JSON. Such a call
    has no approval: resume the run at once.
    """

    async def approve(self, gate: AsyncGate, state: RunState[Any, Any], namespace: str = "default") -> None:
        """Approves the interruptions whose approvals are decided. The run then pauses again for the
        others.
        """
        for interruption in state.get_interruptions():
            approval_id = self.get(interruption.call_id or "")
            if not approval_id or await is_decided(gate, approval_id, namespace):
                state.approve(interruption)

    def __enter__(self) -> "PendingApprovals":
        self._token = _PENDING_APPROVALS.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        _PENDING_APPROVALS.reset(self._token)


_PENDING_APPROVALS: ContextVar[PendingApprovals] = ContextVar("pending_approvals")
_APPROVAL: ContextVar[str] = ContextVar("approval")
"""The id of the approval for which the tool call has waited. Empty: none."""


def gated(
    gate: AsyncGate, operation: Callable[..., Operation], **options: Any
) -> Callable[[Callable[..., Any]], FunctionTool]:
    """Turns a function into a gated tool. Use it instead of `function_tool`, to which it passes the
    options.

    `operation` takes the function's arguments by name and returns the operation. If that has no
    context, all arguments that the model chose become the context.
    """
    check_async_gate(gate)

    def decorate(function: Callable[..., Any]) -> FunctionTool:
        build_operation = operation_builder(operation, function)
        schema = function_schema(function, strict_json_schema=options.get("strict_mode", True))

        @functools.wraps(function)
        async def run(*args: Any, **kwargs: Any) -> Any:
            if inspect.iscoroutinefunction(function):
                return await function(*args, **kwargs)
            return await asyncio.to_thread(function, *args, **kwargs)

        async def require(operation: Operation) -> AsyncPermit:
            return await gate.require(operation, _APPROVAL.get())

        async def needs_approval(context: RunContextWrapper[Any], arguments: dict[str, Any], call_id: str) -> bool:
            """Requests approval, and returns whether the call must wait for it."""
            pending_approvals = _pending_approvals()
            try:
                args, kwargs = schema.to_call_args(schema.params_pydantic_model(**arguments))
                response = await gate.prepare_approval(
                    build_operation(*([context] if schema.takes_context else []), *args, **kwargs)
                )
            except (ApprovalError, ValidationError, ModelBehaviorError):
                return False  # The call below tells the model why.
            pending_approvals[call_id] = response.approval.id
            return response.approval.state == proto.APPROVAL_STATE_PENDING

        # The gate is inside the tool, so approvers see the arguments that the SDK has parsed.
        tool = function_tool(
            gated_with(gate, operation, message_for_model, require)(run), needs_approval=needs_approval, **options
        )
        invoke = tool.on_invoke_tool

        async def guarded(context: ToolContext[Any], arguments: str) -> Any:
            try:
                schema.params_pydantic_model.model_validate_json(arguments or "{}")
            except ValidationError as error:
                # The SDK's own message does not say that nothing was executed.
                return f"Not executed: {error}"
            token = _APPROVAL.set(_pending_approvals().get(context.tool_call_id, ""))
            try:
                return await invoke(context, arguments)
            finally:
                _APPROVAL.reset(token)

        return replace(tool, on_invoke_tool=guarded)

    return decorate


def _pending_approvals() -> PendingApprovals:
    try:
        return _PENDING_APPROVALS.get()
    except LookupError:
        raise UserError(
            "run an agent with gated tools in `with PendingApprovals():`, which remembers the approvals"
        ) from None
