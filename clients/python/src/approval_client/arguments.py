"""Converts a tool's arguments to an operation's context."""

import json
from collections.abc import Iterator, Mapping
from types import UnionType
from typing import Any, Union, get_args, get_origin

from .context import canonical

INJECTED = {
    ("agent_framework", "FunctionInvocationContext"),
    ("agents", "RunContextWrapper"),
    ("google.adk", "Context"),
    ("langchain_core", "InjectedToolArg"),
    ("langchain_core", "RunnableConfig"),
    ("langchain_core", "_DirectlyInjectedToolArg"),
    ("mcp", "Context"),
    ("pydantic_ai", "RunContext"),
    ("strands", "ToolContext"),
}
"""The types of the parameters that a framework fills in itself, by package and name. Models neither
see nor choose them.
"""


def chosen(arguments: Mapping[str, object], types: Mapping[str, Any]) -> dict[str, object]:
    """The arguments that the model chose, as JSON. Raises ValueError if JSON cannot hold one in
    full.
    """
    return {
        name: _as_json(name, value, types.get(name))
        for name, value in arguments.items()
        if not any(is_declared(kind, types.get(name, type(value))) for kind in INJECTED)
    }


def is_declared(kind: tuple[str, str], declared: Any) -> bool:
    """Whether a declared type includes a class, identified by its package and name."""
    package, name = kind
    return any(
        one.__name__ == name and f"{one.__module__}.".startswith(f"{package}.")
        for part in _kinds(declared)
        for one in (part if isinstance(part, type) else type(part)).__mro__
    )


def _kinds(declared: Any) -> Iterator[Any]:
    """Yields a declared type without its parameters, its Annotated metadata, and its union members.
    """
    while declared is not None:
        yield from getattr(declared, "__metadata__", ())
        yield declared
        if get_origin(declared) in (Union, UnionType):
            # Skip Annotated metadata on a union's members, because frameworks let the model choose
            # those arguments.
            yield from (get_origin(member) or member for member in get_args(declared))
        declared = getattr(declared, "__origin__", None)


def _as_json(name: str, value: object, declared: Any) -> object:
    try:
        canonical({name: value})
        return value
    except ValueError:
        pass
    if declared in (None, Any):
        # The type of a list or dict does not reveal the types of its items.
        if type(value) is list:
            return [_as_json(name, item, None) for item in value]
        if type(value) is dict:
            return {key: _as_json(name, item, None) for key, item in value.items()}
    try:
        from pydantic import TypeAdapter
    except ImportError:
        return value
    # Two values can have the same JSON, for example two models with different secrets. The approval
    # is for one of them.
    try:
        form: TypeAdapter[Any] = TypeAdapter(type(value) if declared in (None, Any) else declared)
        written = form.dump_json(value)
        read = form.validate_json(written)
        is_whole = type(read) is type(value) and read == value
    except Exception:  # Pydantic's errors have no common type.
        is_whole = False
    if not is_whole:
        raise ValueError(f"{name} is a {type(value).__name__}, which JSON cannot represent completely")
    return json.loads(written)
