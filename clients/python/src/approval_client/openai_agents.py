"""Gates the tools of the OpenAI Agents SDK. While approvers decide, the run is interrupted."""

import asyncio
import functools
import inspect
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import replace
from typing import Any, TypedDict
from weakref import WeakSet

from agents import (
    FunctionTool,
    ModelBehaviorError,
    RunContextWrapper,
    RunState,
    ToolApprovalItem,
    UserError,
    function_tool,
)
from agents.function_schema import function_schema
from agents.tool_context import ToolContext
from pydantic import ValidationError
from pydantic_core import from_json

from . import proto
from .errors import ApprovalError
from .gate import AsyncGate, AsyncPermit
from .operation import Operation
from .tools import call_builder, check_async_gate, gated_with, is_decided, message_for_model


class PendingCall(TypedDict):
    """The approvals that a call of a gated tool waits for."""

    approval: str
    """The approval's id. Empty if the call has none."""
    namespace: str
    needs_app_approval: bool
    """Whether the tool's own `needs_approval` applies too, so that only the app may answer."""


class PendingApprovals(dict[str, PendingCall]):
    """The approvals that a run is waiting for, keyed by tool call id. It can be stored as JSON.

    Run an agent with gated tools in `with PendingApprovals() as pending:`. If the result has
    interruptions, store `result.to_state()` and `pending`. Once an approval is decided, call
    `await pending.answer(gate, state)`, and run the agent with that state in
    `with PendingApprovals(stored) as pending:`, in this or another process.

    The SDK also interrupts a run if the arguments of a call are not a JSON object. Such a call has
    no approval: call `answer`, which rejects it, and resume the run at once.
    """

    async def answer(self, gate: AsyncGate, state: RunState[Any, Any]) -> list[ToolApprovalItem]:
        """Answers the gate's interruptions whose approvals are decided, and returns the
        interruptions that the app must answer. Raises ApprovalError if it cannot read an approval.

        It never changes an existing answer, and the run pauses again for interruptions without one.
        The gate's answers approve nothing: the tool asks the authority again.
        """
        others = []
        for interruption in state.get_interruptions():
            if _is_answered(state, interruption):
                continue
            call = self.get(interruption.call_id or "")
            if not _is_gated(interruption):
                others.append(interruption)
            elif not _is_json_object(interruption.arguments or ""):
                state.reject(interruption, rejection_message="Not executed: the arguments must be a JSON object.")
            elif not call or not call["approval"] or call["needs_app_approval"]:
                others.append(interruption)
            elif await is_decided(gate, call["approval"], call["namespace"]):
                state.approve(interruption)
        return others

    def __enter__(self) -> "PendingApprovals":
        self._token = _PENDING_APPROVALS.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        _PENDING_APPROVALS.reset(self._token)


_PENDING_APPROVALS: ContextVar[PendingApprovals] = ContextVar("pending_approvals")
_APPROVAL: ContextVar[str] = ContextVar("approval")
"""The id of the approval for which the tool call has waited. Empty: none."""
_GATE_RULES: WeakSet[Callable[..., Any]] = WeakSet()
"""The `needs_approval` functions that `gated` has made."""


def gated(
    gate: AsyncGate, operation: Callable[..., Operation], **options: Any
) -> Callable[[Callable[..., Any]], FunctionTool]:
    """Turns a function into a gated tool. Use it instead of `function_tool`, to which it passes the
    options.

    `operation` takes the function's arguments by name and returns the operation. If that has no
    context, all arguments that the model chose become the context.

    With the option `needs_approval`, a call also needs the app's approval. The SDK interrupts a
    call only once, so approve it after the approvers have decided: otherwise the model reads that
    it must wait. A `needs_approval` function gets the validated arguments, with their defaults.
    """
    check_async_gate(gate)
    app_rule = options.pop("needs_approval", False)

    def decorate(function: Callable[..., Any]) -> FunctionTool:
        build_call = call_builder(operation, function)
        schema = function_schema(function, strict_json_schema=options.get("strict_mode", True))

        @functools.wraps(function)
        async def run(*args: Any, **kwargs: Any) -> Any:
            if inspect.iscoroutinefunction(function):
                return await function(*args, **kwargs)
            return await asyncio.to_thread(function, *args, **kwargs)

        async def require(operation: Operation) -> AsyncPermit:
            return await gate.require(operation, _APPROVAL.get() or None)

        async def needs_approval(context: RunContextWrapper[Any], arguments: dict[str, Any], call_id: str) -> bool:
            """Requests approval, and returns whether the call must wait for it."""
            pending_approvals = _pending_approvals()
            call = PendingCall(approval="", namespace="", needs_app_approval=bool(app_rule))
            is_pending = False
            # After these errors, the call below tells the model why it did not run.
            with suppress(ApprovalError, ValidationError, ModelBehaviorError):
                parsed = schema.params_pydantic_model(**arguments)
                if callable(app_rule):
                    applies = app_rule(context, parsed.model_dump(mode="json"), call_id)
                    call["needs_app_approval"] = bool(await applies if inspect.isawaitable(applies) else applies)
                args, kwargs = schema.to_call_args(parsed)
                response = await gate.prepare_approval(
                    build_call(*([context] if schema.takes_context else []), *args, **kwargs).operation
                )
                call["approval"], call["namespace"] = response.approval.id, response.approval.namespace
                is_pending = response.approval.state == proto.APPROVAL_STATE_PENDING
            if earlier := pending_approvals.get(call_id):
                # A nested agent can reuse a call id, which must not lift the app's approval.
                call["needs_app_approval"] |= earlier["needs_app_approval"]
                if not call["approval"]:
                    call["approval"], call["namespace"] = earlier["approval"], earlier["namespace"]
            pending_approvals[call_id] = call
            return is_pending or call["needs_app_approval"]

        _GATE_RULES.add(needs_approval)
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
            call = _pending_approvals().get(context.tool_call_id)
            token = _APPROVAL.set(call["approval"] if call else "")
            try:
                return await invoke(context, arguments)
            finally:
                _APPROVAL.reset(token)

        return replace(tool, on_invoke_tool=guarded)

    return decorate


def _is_gated(interruption: ToolApprovalItem) -> bool:
    """Whether the call is for a gated tool. Its id says nothing, because the model chooses that."""
    call = interruption.raw_item
    kind = call.get("type") if isinstance(call, dict) else getattr(call, "type", None)
    rules = [
        tool.needs_approval
        for tool in interruption.agent.tools
        if isinstance(tool, FunctionTool) and tool.qualified_name == interruption.qualified_name
    ]
    return kind == "function_call" and bool(rules) and all(rule in _GATE_RULES for rule in rules)


def _is_answered(state: RunState[Any, Any], interruption: ToolApprovalItem) -> bool:
    # RunState has no public way to read an answer.
    if nested := state._find_nested_approval_state(interruption):
        return _is_answered(*nested)
    if state._context is None or not interruption.call_id:
        return False
    status = state._context.get_approval_status(
        interruption.name or "", interruption.call_id, existing_pending=interruption
    )
    return status is not None


def _is_json_object(arguments: str) -> bool:
    try:
        return isinstance(from_json(arguments, allow_inf_nan=False), dict)
    except ValueError:
        return False


def _pending_approvals() -> PendingApprovals:
    try:
        return _PENDING_APPROVALS.get()
    except LookupError:
        raise UserError(
            "run an agent with gated tools in `with PendingApprovals():`, which remembers the approvals"
        ) from None
