"""Gates the tools of the OpenAI Agents SDK. While approvers decide, the run is interrupted."""

import asyncio
import functools
import hashlib
import inspect
import json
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
from .gate import AsyncGate
from .operation import Operation, request_for
from .permit import AsyncPermit
from .tools import call_builder, check_async_gate, gated_with, is_decided, message_for_model


class PendingCall(TypedDict):
    """A call of a gated tool, and the approvals that it waits for."""

    approval: str
    """The approval's id. Empty if the call has none."""
    namespace: str
    needs_app_approval: bool
    """Whether the tool's own `needs_approval` applies too, so that only the app may answer."""
    arguments_digest: str
    operation_digest: str
    """Empty if the arguments or the operation are invalid."""


class PendingApprovals(dict[str, list[PendingCall]]):
    """The calls that a run is waiting for, keyed by tool call id. It can be stored as JSON. An id
    can have several calls, because the model chooses it, and nested agents often reuse one.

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
            arguments = _parse_object(interruption.arguments or "")
            calls = self._calls_with(interruption.call_id or "", arguments)
            requested = [call for call in calls if call["approval"]]
            if not _is_gated(interruption):
                others.append(interruption)
            elif arguments is None:
                state.reject(interruption, rejection_message="Not executed: the arguments must be a JSON object.")
            elif not requested or any(call["needs_app_approval"] for call in calls):
                others.append(interruption)
            elif all([await is_decided(gate, call["approval"], call["namespace"]) for call in requested]):
                state.approve(interruption)
        return others

    def _calls_with(self, call_id: str, arguments: dict[str, Any] | None) -> list[PendingCall]:
        """The calls with this id and these arguments. An interruption could be for any of them."""
        return [call for call in self.get(call_id, []) if call["arguments_digest"] == _digest(arguments)]

    def _record(self, call_id: str, call: PendingCall) -> PendingCall:
        """Adds a call, or updates the same one. Returns it as stored."""
        calls = self.setdefault(call_id, [])
        digests = call["arguments_digest"], call["operation_digest"]
        for earlier in calls:
            if (earlier["arguments_digest"], earlier["operation_digest"]) != digests:
                continue
            # A reused id must not lift the app's approval.
            earlier["needs_app_approval"] |= call["needs_app_approval"]
            if call["approval"]:
                earlier["approval"], earlier["namespace"] = call["approval"], call["namespace"]
            return earlier
        calls.append(call)
        return call

    def __enter__(self) -> PendingApprovals:
        self._token = _PENDING_APPROVALS.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        _PENDING_APPROVALS.reset(self._token)


_PENDING_APPROVALS: ContextVar[PendingApprovals] = ContextVar("pending_approvals")
_CALLS: ContextVar[list[PendingCall]] = ContextVar("calls")
"""The recorded calls with the id and the arguments of the tool call that is running."""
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
            return await gate.require(operation, _approval_id(_CALLS.get(), operation))

        async def needs_approval(context: RunContextWrapper[Any], arguments: dict[str, Any], call_id: str) -> bool:
            """Requests approval, and returns whether the call must wait for it."""
            pending_approvals = _pending_approvals()
            call = PendingCall(
                approval="",
                namespace="",
                needs_app_approval=bool(app_rule),
                arguments_digest=_digest(arguments),
                operation_digest="",
            )

            is_pending = False
            # After these errors, the call below tells the model why it did not run.
            with suppress(ApprovalError, ValidationError, ModelBehaviorError):
                parsed = schema.params_pydantic_model(**arguments)
                if callable(app_rule):
                    applies = app_rule(context, parsed.model_dump(mode="json"), call_id)
                    call["needs_app_approval"] = bool(await applies if inspect.isawaitable(applies) else applies)
                args, kwargs = schema.to_call_args(parsed)
                requested = build_call(*([context] if schema.takes_context else []), *args, **kwargs).operation
                call["operation_digest"] = _operation_digest(requested)
                response = await gate.prepare_approval(requested)
                call["approval"], call["namespace"] = response.approval.id, response.approval.namespace
                is_pending = response.approval.state == proto.APPROVAL_STATE_PENDING

            call = pending_approvals._record(call_id, call)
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
            token = _CALLS.set(_pending_approvals()._calls_with(context.tool_call_id, _parse_object(arguments)))
            try:
                return await invoke(context, arguments)
            finally:
                _CALLS.reset(token)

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


def _approval_id(calls: list[PendingCall], operation: Operation) -> str | None:
    """The approval for which an operation has waited.

    If the operation has changed since, it still names an approval, so that the authority refuses
    it instead of asking approvers again.
    """
    digest = _operation_digest(operation)
    candidates = [call for call in calls if call["operation_digest"] == digest] or calls
    return next((call["approval"] for call in reversed(candidates) if call["approval"]), None)


def _operation_digest(operation: Operation) -> str:
    request, request_hash, _ = request_for(operation)
    return _digest([request.namespace, request.on_behalf_of, request_hash])


def _digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()


def _parse_object(arguments: str) -> dict[str, Any] | None:
    """None unless the arguments are a JSON object."""
    try:
        parsed = from_json(arguments, allow_inf_nan=False)
    except ValueError:
        return None
    return parsed if isinstance(parsed, dict) else None


def _pending_approvals() -> PendingApprovals:
    try:
        return _PENDING_APPROVALS.get()
    except LookupError:
        raise UserError(
            "run an agent with gated tools in `with PendingApprovals():`, which remembers the approvals"
        ) from None
