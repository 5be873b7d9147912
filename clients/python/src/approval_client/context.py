"""The parameters of an operation in their canonical form (RFC 8785), which is hashed and which
approvers see.
"""

import hashlib
import json
from collections.abc import Mapping
from decimal import Decimal

MAX_BYTES = 64 * 1024
MAX_DEPTH = 32
MAX_SAFE_INTEGER = 2**53 - 1


def canonical(context: Mapping[str, object]) -> str:
    """The canonical JSON of a context. Raises ValueError if JSON would change it, or if it is too
    long or too deep.
    """
    if not isinstance(context, Mapping):
        raise ValueError("must be a mapping")
    text = _value(context, 1)
    if len(text.encode()) > MAX_BYTES:
        raise ValueError("is larger than 64 KiB in canonical form")
    return text


def request_hash(workspace_id: str, action: str, context: Mapping[str, object]) -> str:
    """The hash that an approval is bound to."""
    return hashlib.sha256("\0".join([workspace_id, action, canonical(context)]).encode()).hexdigest()


def _value(value: object, level: int) -> str:
    match value:
        case None:
            return "null"
        case bool():
            return "true" if value else "false"
        case str():
            return _string(value)
        case int() | float():
            return _number(value)
        case Mapping() | list() | tuple() if level > MAX_DEPTH:
            raise ValueError(f"is more than {MAX_DEPTH} levels deep")
        case Mapping():
            return (
                "{"
                + ",".join(f"{_string(name)}:{_value(value[name], level + 1)}" for name in _sorted_keys(value))
                + "}"
            )
        case list() | tuple():
            return "[" + ",".join(_value(item, level + 1) for item in value) + "]"
    raise ValueError(f"contains a {type(value).__name__}, which is not JSON")


def _sorted_keys(fields: Mapping[str, object]) -> list[str]:
    for name in fields:
        if not isinstance(name, str):
            raise ValueError(f"has the key {name!r}, which is not a string")
    return sorted(fields, key=lambda name: name.encode("utf-16-be", "surrogatepass"))


def _string(text: str) -> str:
    if any("\ud800" <= c <= "\udfff" for c in text):
        raise ValueError("contains an unpaired surrogate")
    return json.dumps(text, ensure_ascii=False)


def _number(number: int | float) -> str:
    """Formats the number as JavaScript does."""
    # NaN is not within the limits either.
    if not -MAX_SAFE_INTEGER <= number <= MAX_SAFE_INTEGER:
        raise ValueError(f"contains {number}; numbers must be within +/-(2^53 - 1), so send it as a string")
    if number == int(number):
        return str(int(number))
    shortest = repr(float(number))
    if abs(number) >= 1e-6:
        return format(Decimal(shortest), "f")
    digits, exponent = shortest.split("e")
    return f"{digits}e{int(exponent)}"
