"""Converts a tool's arguments to an operation's context."""

import ipaddress
import json
import pathlib
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from dataclasses import fields, is_dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from types import NoneType
from typing import Annotated, Any, Union, get_args, get_origin, get_type_hints
from uuid import UUID

from .context import canonical

INJECTED_TYPES = {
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

MAX_DECIMAL_EXPONENT = 1000


def _decimal_to_string(value: Decimal) -> str:
    """Writes every digit, because an approver could misread 9E+6 as a small amount."""
    if not value.is_finite() or abs(value.adjusted()) > MAX_DECIMAL_EXPONENT:
        raise ValueError("the decimal is out of range")
    return format(value, "f")


PATHS = (pathlib.PurePosixPath, pathlib.PureWindowsPath, pathlib.PosixPath, pathlib.WindowsPath)
TO_STRING: dict[type, Callable[[Any], str]] = {
    Decimal: _decimal_to_string,
    bytes: bytes.decode,
    **dict.fromkeys((date, datetime, time), lambda value: value.isoformat()),
    **dict.fromkeys((Fraction, timedelta, UUID, *PATHS), str),
    **dict.fromkeys((ipaddress.IPv4Address, ipaddress.IPv6Address, ipaddress.IPv4Network, ipaddress.IPv6Network), str),
}
"""The types that a string represents without loss. Their subclasses may have more state."""

SUPERTYPES: dict[type, tuple[type, ...]] = {
    dict: (Mapping,),
    **dict.fromkeys((list, tuple), (Sequence,)),
    **dict.fromkeys((set, frozenset), (Set,)),
    **dict.fromkeys(PATHS, (pathlib.Path, pathlib.PurePath)),
}
"""The abstract types that a parameter may declare for a value of each type."""


def model_arguments(arguments: Mapping[str, object], types: Mapping[str, Any]) -> dict[str, object]:
    """The arguments that the model chose, as JSON. Raises ValueError if JSON cannot hold one in
    full.
    """
    return {
        name: _as_json(name, value, types.get(name))
        for name, value in arguments.items()
        if not is_injected(types.get(name, type(value)))
    }


def is_injected(declared: Any) -> bool:
    """Whether the framework fills in a parameter of this type, and not the model."""
    return any(is_declared(kind, declared) for kind in INJECTED_TYPES)


def is_declared(kind: tuple[str, str], declared: Any) -> bool:
    """Whether a declared type includes a class, identified by its package and name."""
    package, name = kind
    return any(
        one.__name__ == name and f"{one.__module__}.".startswith(f"{package}.")
        for part in _kinds(declared)
        for one in (part if isinstance(part, type) else type(part)).__mro__
    )


def _kinds(declared: Any) -> Iterator[Any]:
    """Yields a declared type without its parameters, its Annotated metadata, and its union members."""
    while declared is not None:
        yield from getattr(declared, "__metadata__", ())
        yield declared
        if get_origin(declared) is Union:
            # Skip Annotated metadata on a union's members, because frameworks let the model choose
            # those arguments.
            yield from (get_origin(member) or member for member in get_args(declared))
        declared = getattr(declared, "__origin__", None)


def _as_json(name: str, value: Any, declared: Any) -> object:
    try:
        canonical({name: value})
        return value
    except ValueError:
        pass
    try:
        converted = _from_standard_type(name, value, declared)
        return _from_pydantic(value, declared) if converted is NotImplemented else converted
    except Exception as error:  # Pydantic may be missing, and its errors have no common type.
        raise ValueError(f"{name} is a {type(value).__name__}, which JSON cannot represent completely") from error


def _from_standard_type(name: str, value: Any, declared: Any) -> object:
    """The JSON of a value from the standard library. NotImplemented if it has another type, or if
    the declared type allows a different value with the same JSON.
    """
    kind = type(value)
    to_string = TO_STRING.get(kind)
    # None never looks like another value, and a number never looks like a string.
    distinct = (NoneType, bool, int, float) if to_string else (NoneType,)
    declared, *others = [member for member in _union_members(declared) if member not in distinct] or [None]
    if others or (get_origin(declared) or declared) not in (None, Any, kind, *SUPERTYPES.get(kind, ())):
        return NotImplemented

    parameters = get_args(declared)
    if to_string:
        return to_string(value)
    if isinstance(value, Enum):
        return _as_json(name, value.value, None)
    if kind is dict and all(type(key) is str for key in value):
        return {key: _as_json(name, item, parameters[1] if parameters else None) for key, item in value.items()}
    if kind is tuple and get_origin(declared) is tuple and parameters and ... not in parameters:
        return [_as_json(name, *pair) for pair in zip(value, parameters, strict=True)]
    if kind in (list, tuple, set, frozenset):
        items = [_as_json(name, item, parameters[0] if parameters else None) for item in value]
        # The order of a set differs between processes, and the request hash must not.
        return items if kind in (list, tuple) else sorted(items, key=lambda item: canonical({name: item}))
    if is_dataclass(kind):
        names, types = [field.name for field in fields(kind)], get_type_hints(kind)
        if set(getattr(value, "__dict__", ())) <= set(names):
            return {field: _as_json(name, getattr(value, field), types[field]) for field in names}
    return NotImplemented


def _union_members(declared: Any) -> list[Any]:
    """The alternatives of a declared type, without their Annotated metadata."""
    if get_origin(declared) is Annotated:
        return _union_members(get_args(declared)[0])
    if get_origin(declared) is Union:
        return [member for part in get_args(declared) for member in _union_members(part)]
    return [declared]


def _from_pydantic(value: object, declared: Any) -> object:
    from pydantic import TypeAdapter

    adapter: TypeAdapter[Any] = TypeAdapter(type(value) if declared in (None, Any) else declared)

    def read(serialised: bytes, by_alias: bool) -> object:
        try:
            return adapter.validate_json(serialised, by_alias=by_alias, by_name=not by_alias)
        except Exception:  # A validator can raise anything.
            return NotImplemented

    # Two values can have the same JSON, for example two models with different secrets. The approval
    # is for the one that the JSON is read as. Field names come first, because a field can have
    # different aliases for reading and writing. But a model's own code may know only the aliases.
    for by_alias in (False, True):
        serialised = adapter.dump_json(value, by_alias=by_alias)
        parsed = read(serialised, by_alias=False)
        if parsed is NotImplemented:
            parsed = read(serialised, by_alias=True)
        if type(parsed) is type(value) and parsed == value:
            return json.loads(serialised)
    raise ValueError("the value changes in a round trip through JSON")
