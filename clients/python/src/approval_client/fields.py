"""Builds requests, and names the fields whose values have the wrong type."""

from collections.abc import Iterator, Mapping
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from .errors import InvalidOperation


def build[Request: Message](kind: type[Request], /, **fields: Any) -> Request:
    """Like `kind(**fields)`, but raises InvalidOperation, which names every invalid field."""
    # The check would exhaust an iterator, and an empty filter matches everything.
    fields = {name: list(value) if isinstance(value, Iterator) else value for name, value in fields.items()}
    if problems := type_problems(kind, fields):
        raise InvalidOperation("; ".join(problems))
    return kind(**fields)


def type_problems(kind: type[Message], fields: Mapping[str, Any]) -> list[str]:
    """A sentence for each value that its field cannot hold. None of them quotes the value."""
    return [f"{name} {problem}" for name, value in fields.items() if (problem := _problem(kind, name, value))]


def _problem(kind: type[Message], name: str, value: Any) -> str | None:
    field = kind.DESCRIPTOR.fields_by_name.get(name)
    if field is None:
        return f"is not a field of {kind.DESCRIPTOR.name}"
    actual = type(value).__name__
    # Protobuf would take a string for a list of its letters, and None for an unset field. An unset
    # filter matches everything, and a stop without a workspace stops all of them.
    if field.is_repeated:
        if value is None or isinstance(value, str | bytes):
            return f"must be a list, not {actual}"
    elif field.type == FieldDescriptor.TYPE_STRING and not isinstance(value, str):
        return f"must be a string, not {actual}"
    try:
        kind(**{name: value})
    except TypeError, ValueError:
        if field.enum_type is not None:
            return f"must use constants such as proto.{field.enum_type.values[1].name}"
        return f"cannot be this {actual}"
    return None
