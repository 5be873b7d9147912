"""One call of a gated tool, from its arguments to the result that is reported."""

import inspect
from collections.abc import AsyncIterable, Awaitable, Callable, Iterator, Mapping, MutableSequence, Set
from concurrent.futures import Future
from dataclasses import fields, is_dataclass, replace
from typing import Any

from .arguments import is_injected, model_arguments
from .errors import InvalidOperation
from .operation import Operation
from .requests import OperationResult

ARGUMENTS_CHANGED = "the arguments changed while the call waited for its approval"
ARGUMENTS_CHANGED_REPORT: tuple[OperationResult, str] = ("failed", "not started: the arguments changed")
UNFINISHED_REPORT: tuple[OperationResult, str] = ("unknown", "the tool returned work that may be unfinished")


class ToolCall:
    """The operation for a tool's arguments. If it has no context, it gets the arguments that the
    model chose. Raises InvalidOperation.
    """

    def __init__(
        self, operation: Callable[..., Operation], arguments: Mapping[str, Any], types: Mapping[str, Any]
    ) -> None:
        self.arguments = arguments
        self._types = types
        self._arguments_before = self._snapshot_arguments()
        self.operation = operation(**arguments)
        if self.operation.context is None:
            try:
                self.operation = replace(self.operation, context=model_arguments(arguments, types))
            except ValueError as error:
                raise InvalidOperation(f"invalid operation: {error}") from error
        # A custom context can refer to data outside the arguments, such as the state of the run.
        self._context_before = _snapshot(self.operation.context)

    def has_changed(self) -> bool:
        """Whether another task has changed the arguments, so that the approval does not cover them.

        This does not build the operation again, because a custom context may omit an argument, and
        may differ on every call.
        """
        return (
            self._snapshot_arguments() != self._arguments_before
            or _snapshot(self.operation.context) != self._context_before
        )

    def _snapshot_arguments(self) -> dict[str, object]:
        # A framework's own arguments change whenever another tool runs.
        return {
            name: _snapshot(value)
            for name, value in self.arguments.items()
            if not is_injected(self._types.get(name, type(value)))
        }


def generator_error(tool_name: str) -> TypeError:
    """The error for a tool that has only prepared its work."""
    return TypeError(f"{tool_name} returns a generator, which runs after the gate: return the complete result")


def report_for(tool_name: str, output: object) -> tuple[OperationResult, str]:
    """The result and detail for a tool's output, which can be an error in its framework's format.

    Such an error is "unknown", because frameworks turn any exception into one, even a timeout after
    the tool has had its effect. Raises TypeError for a generator.
    """
    if inspect.isgenerator(output) or inspect.isasyncgen(output):
        raise generator_error(tool_name)

    def has(name: str, expected: object) -> bool:
        value = field(name)
        return type(value) is type(expected) and value == expected

    def field(name: str) -> object:
        return output.get(name) if isinstance(output, Mapping) else getattr(output, name, None)

    # MCP and the Claude Agent SDK.
    if has("isError", True) or has("is_error", True):
        return "unknown", "the tool returned an error"
    # LangChain's ToolMessage and Strands' ToolResult.
    if has("status", "error") and field("content") is not None:
        return "unknown", "the tool returned an error"
    # An MCP tool that asks its client a question has not finished.
    if has("result_type", "input_required") or _is_unfinished(output):
        return UNFINISHED_REPORT
    return "succeeded", "the tool returned no error"


def _is_unfinished(output: object) -> bool:
    """Whether the output is an iterator, a stream or futures, whose work can still fail."""
    if isinstance(output, list | tuple):
        return any(isinstance(item, Awaitable | Future) for item in output)
    return isinstance(output, Iterator | AsyncIterable | Awaitable | Future)


def _snapshot(value: Any, ancestors: tuple[int, ...] = ()) -> object:
    """A copy to compare later. It includes the types, because True equals 1.

    Canonical JSON would not do: with a custom context, arguments can be secrets, or very large. It
    copies collections, dataclasses and Pydantic models, but no other objects, such as connections.
    """
    if id(value) in ancestors:
        return id(value)
    ancestors = (*ancestors, id(value))

    kind = type(value)
    if isinstance(value, bytearray):
        return kind, bytes(value)
    if isinstance(value, Set):
        return kind, {(type(item), item) for item in list(value)}
    if isinstance(value, MutableSequence | tuple):
        return kind, [_snapshot(item, ancestors) for item in list(value)]

    if isinstance(value, Mapping):
        items = dict(value)
    elif is_dataclass(kind):
        items = {field.name: getattr(value, field.name, None) for field in fields(kind)}
    elif hasattr(kind, "model_fields"):
        items = {name: getattr(value, name, None) for name in kind.model_fields} | (value.model_extra or {})
    else:
        return kind, value
    return kind, {key: _snapshot(item, ancestors) for key, item in items.items()}
