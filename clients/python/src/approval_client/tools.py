"""Gates the tools of an agent: functions that an agent framework lets a model call."""

import functools
import inspect
from annotationlib import Format, annotations_to_string, get_annotations
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, get_type_hints

from . import proto, question
from .arguments import is_declared
from .errors import ApprovalError, Closed, Denied, InvalidOperation, Pending, Refused, pending_message
from .gate import AsyncGate, Gate
from .operation import Operation
from .permit import AsyncPermit
from .tool_call import ARGUMENTS_CHANGED, ARGUMENTS_CHANGED_REPORT, ToolCall, report_for


def message_for_model(held: ApprovalError) -> str:
    """The message that a model reads instead of a tool's result."""
    was_used = isinstance(held, Closed) and held.state == "CONSUMED"
    reason = held.reason if isinstance(held, Refused) else ""
    if was_used or reason in ("STOPPED_AFTER_USE", "REFUSED_AFTER_USE"):
        return (
            "This call was already allowed, so it was not executed again. Check whether the first attempt took effect."
        )
    if isinstance(held, Closed) and held.state == "EXPIRED":
        return "Not executed: its approval has expired. Call this again to request a new one."
    if reason == "STOPPED" or (isinstance(held, Closed) and held.cancellation_cause == "STOP"):
        return f"Not executed: {held}. Tell the user. Do not work around it."
    if isinstance(held, Closed) and held.state == "CANCELLED":
        return f"Not executed: {held}. Do not repeat the call unless the user asks you to."
    if reason == "REFUSED_BY_POLICY":
        return f"Not executed: {held}. Do not repeat the call or work around it."
    if isinstance(held, Pending):
        return _pending_message_for_model(held)
    if isinstance(held, Denied):
        return _denied_message_for_model(held)
    return f"Not executed: {held}."


def _denied_message_for_model(denied: Denied) -> str:
    if denied.requested_change:
        return f"Not executed: {denied}"

    approval = denied.approval
    if approval.HasField("cooldown_end_time") and approval.cooldown_end_time == approval.decide_time:
        step = "You may ask again once you have addressed the approver's reason."
    else:
        step = "Do not repeat it unless the user asks you to."
    return f"Not executed: {denied}. {step} Do not work around it."


def _pending_message_for_model(pending: Pending) -> str:
    message = f"Not executed: {pending_message(pending, question.ADVICE).removesuffix('.')}."
    if pending.blocked_reason:
        return f"{message} It cannot be approved: {pending.blocked_reason}. Tell the user."
    if pending.requested_change:
        return message
    # A model that reads "call again later" calls again at once.
    return (
        f"{message} It needs a person's approval. Do not repeat the call now. "
        "After their approval, repeat it with the same arguments."
    )


def pending_details(pending: Pending, origin: str) -> dict[str, str]:
    """Describes a waiting call to the app: the approval's id, namespace, title and page URL.

    `origin` is a value that the model cannot choose, such as the framework's id of the run.
    Another tool may pause with data that the model chose, so the other fields cannot prove that the
    gate made a pause.
    """
    approval = pending.approval
    return {
        "approval": approval.id,
        "namespace": approval.namespace,
        "title": approval.title,
        "url": pending.url,
        "gate_origin": origin,
    }


def is_gate_pause(details: object, origin: str | None) -> bool:
    """Whether the data of a pause came from `pending_details` with this origin."""
    return bool(origin) and isinstance(details, Mapping) and details.get("gate_origin") == origin


def gated(
    gate: Gate | AsyncGate,
    operation: Callable[..., Operation],
    held_result: Callable[[ApprovalError], object] = message_for_model,
) -> Callable[[Callable[..., Any]], Any]:
    """Decorates a tool, which then runs only with an approval. If it is held, the model reads why
    instead of a result.

    Put it directly above the function, below the framework's decorator: otherwise the framework may
    call the function without the gate.

    `operation` takes the tool's arguments by name and returns the operation. If it sets no
    context, all arguments that the model chose become the context, so that approvers see them.
    Your own context replaces them, so the approval does not cover an argument that it omits.
    Decimals, dates and the like become strings, and models are serialised by Pydantic. The tool is
    held if two different values would look the same. It keeps its name, signature and description.
    With an AsyncGate it is async.

    If `operation` or another task changes an argument before the tool starts, the tool does not
    run, and the approval's result is "failed".

    `held_result` builds the result of a held call, for tools whose result is not text.
    `message_for_model(held)` is the text.

    Raises TypeError if it cannot gate the tool.
    """
    return gated_with(gate, operation, held_result)


def gated_with(
    gate: Gate | AsyncGate,
    operation: Callable[..., Operation],
    held_result: Callable[[ApprovalError], object],
    require: Callable[[Operation], Any] | None = None,
) -> Callable[[Callable[..., Any]], Any]:
    """Like `gated`, with a custom result for held calls and a custom replacement for
    `gate.require`.
    """
    get_permit: Callable[[Operation], Any] = require or gate.require

    def decorate(tool: Callable[..., Any]) -> Any:
        if not inspect.isroutine(tool):
            kind = type(tool).__name__
            raise TypeError(
                f"this {kind} is not a function: put gated(...) directly above it, below the framework's decorator"
            )
        name = tool.__name__
        if inspect.isgeneratorfunction(tool) or inspect.isasyncgenfunction(tool):
            raise TypeError(f"{name} is a generator, which runs after the gate: return the complete result")
        if inspect.iscoroutinefunction(tool) and isinstance(gate, Gate):
            raise TypeError(f"{name} is async: give it an AsyncGate")
        build_call = call_builder(operation, tool)

        if isinstance(gate, AsyncGate):

            async def async_wrapper(*args: Any, **kwargs: Any) -> Any:
                try:
                    call = build_call(*args, **kwargs)
                    permit = await get_permit(call.operation)
                except ApprovalError as held:
                    return held_result(held)
                async with permit.for_tool():
                    if call.has_changed():
                        permit.report_on_exit = ARGUMENTS_CHANGED_REPORT
                        return held_result(InvalidOperation(ARGUMENTS_CHANGED))
                    result = tool(*args, **kwargs)
                    output = _complete(name, await result if inspect.isawaitable(result) else result)
                    permit.report_on_exit = report_for(name, output)
                    return output

            return _wraps(tool, async_wrapper)

        def sync_wrapper(*args: Any, **kwargs: Any) -> Any:
            try:
                call = build_call(*args, **kwargs)
                permit = get_permit(call.operation)
            except ApprovalError as held:
                return held_result(held)
            with permit.for_tool():
                if call.has_changed():
                    permit.report_on_exit = ARGUMENTS_CHANGED_REPORT
                    return held_result(InvalidOperation(ARGUMENTS_CHANGED))
                output = _complete(name, tool(*args, **kwargs))
                permit.report_on_exit = report_for(name, output)
                return output

        return _wraps(tool, sync_wrapper)

    return decorate


def _wraps(tool: Callable[..., Any], wrapper: Any) -> Any:
    """Like `functools.wraps`, but without `__wrapped__`, through which smolagents would find the
    ungated source and send it off for execution.
    """
    functools.update_wrapper(wrapper, tool)
    del wrapper.__wrapped__
    signature, types = _signature(tool), _types(tool)
    # Annotations can be strings, which resolve only in the tool's module.
    parameters = [one.replace(annotation=types.get(name, one.annotation)) for name, one in signature.parameters.items()]
    returns = types.get("return", signature.return_annotation)
    wrapper.__signature__ = signature.replace(parameters=parameters, return_annotation=returns)
    _annotate(wrapper, {**get_annotations(tool, format=Format.FORWARDREF), **types})
    return wrapper


def _annotate(wrapper: Any, types: dict[str, Any]) -> None:
    """`functools.wraps` copies only `__annotate__`, so an outer decorator would lose `__annotations__`."""
    wrapper.__annotate__ = lambda format: annotations_to_string(types) if format == Format.STRING else dict(types)


def _signature(tool: Callable[..., Any]) -> inspect.Signature:
    """Python evaluates annotations lazily, so they may name a type that only a type checker imports."""
    return inspect.signature(tool, annotation_format=Format.FORWARDREF)


def _types(tool: Callable[..., Any]) -> dict[str, Any]:
    """The types of a tool's parameters and result, as far as they can be found."""
    try:
        return get_type_hints(tool, include_extras=True)
    except NameError, TypeError:
        return {}


def check_async_gate(gate: Gate | AsyncGate) -> None:
    """Raises TypeError for a synchronous gate, which would consume the approval without anything
    being executed.
    """
    if not isinstance(gate, AsyncGate):
        raise TypeError(f"this needs an AsyncGate, not a {type(gate).__name__}")


def call_builder(operation: Callable[..., Operation], tool: Callable[..., Any]) -> Callable[..., ToolCall]:
    """Returns a function that takes the same arguments as the tool, and describes that call."""
    signature, types = _signature(tool), _types(tool)

    def build_call(*args: Any, **kwargs: Any) -> ToolCall:
        bound = signature.bind(*args, **kwargs)
        bound.apply_defaults()
        return ToolCall(operation, bound.arguments, types)

    return build_call


def _complete(name: str, result: object) -> object:
    """The result of a tool. Raises TypeError if it still has to be awaited."""
    if inspect.isawaitable(result):
        raise TypeError(f"{name} returns an awaitable: give it an AsyncGate")
    return result


async def is_decided(gate: AsyncGate, approval_id: str, namespace: str) -> bool:
    """Whether a paused run can resume the call that waits for this approval."""
    approval = await gate.get_approval(approval_id, namespace=namespace)
    return approval.state != proto.APPROVAL_STATE_PENDING


async def require_after_pause(gate: AsyncGate, operation: Operation, approval_id: str) -> AsyncPermit:
    """Like `gate.require`, but requests approval again if the approval expired unused.
    `approval_id` is empty if the call has not paused.
    """
    try:
        return await gate.require(operation, approval_id or None)
    except Closed as held:
        if held.state != "EXPIRED":
            raise
    return await gate.require(operation)


def with_context(tool: Callable[..., Any], kind: type, package: str, current: ContextVar[Any]) -> Callable[..., Any]:
    """Wraps a tool so that the framework also passes it the call context, which the gate reads from
    `current`.
    """
    types = tool.__annotations__
    # mcp 2.4.0 fills only a tool's first context parameter, so share the tool's own if it has one.
    own = next((name for name, declared in types.items() if is_declared((package, kind.__name__), declared)), None)
    name = own or "approval_context"

    @contextmanager
    def call(arguments: dict[str, Any]) -> Iterator[None]:
        token = current.set(arguments[name] if own else arguments.pop(name))
        try:
            yield
        finally:
            current.reset(token)

    @functools.wraps(tool)
    def sync_wrapper(**arguments: Any) -> Any:
        with call(arguments):
            return tool(**arguments)

    @functools.wraps(tool)
    async def async_wrapper(**arguments: Any) -> Any:
        with call(arguments):
            return await tool(**arguments)

    wrapper: Any = async_wrapper if inspect.iscoroutinefunction(tool) else sync_wrapper
    if not own:
        signature = inspect.signature(tool)
        added = inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, annotation=kind)
        wrapper.__signature__ = signature.replace(parameters=[*signature.parameters.values(), added])
        _annotate(wrapper, {**types, name: kind})
    return wrapper  # type: ignore[no-any-return]
