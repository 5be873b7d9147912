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

# With an option, `json.dumps` would build an encoder for each string.
_quote = json.JSONEncoder(ensure_ascii=False).encode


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
    return hash_canonical(workspace_id, action, canonical(context))


def hash_canonical(workspace_id: str, action: str, context_json: str) -> str:
    """Like `request_hash`, for a result of `canonical`."""
    return hashlib.sha256("\0".join([workspace_id, action, context_json]).encode()).hexdigest()


def _value(value: object, level: int) -> str:
    # This runs for each value, and `match` with class patterns takes several times as long.
    if isinstance(value, str):
        return _string(value)
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, (int, float)):
        return _number(value)
    if value is None:
        return "null"

    # A dict is a Mapping too, but the check for an abstract class is slow.
    if not isinstance(value, (dict, list, tuple, Mapping)):
        raise ValueError(f"contains a {type(value).__name__}, which is not JSON")
    if level > MAX_DEPTH:
        raise ValueError(f"is more than {MAX_DEPTH} levels deep")
    if isinstance(value, (dict, Mapping)):
        fields = [f"{_string(name)}:{_value(value[name], level + 1)}" for name in _sorted_keys(value)]
        return "{" + ",".join(fields) + "}"
    return "[" + ",".join([_value(item, level + 1) for item in value]) + "]"


def _sorted_keys(fields: Mapping[str, object]) -> list[str]:
    names = list(fields)
    for name in names:
        if not isinstance(name, str):
            raise ValueError(f"has the key {name!r}, which is not a string")

    # RFC 8785 sorts by UTF-16 code units. For ASCII, UTF-8 has the same order and is faster.
    if "".join(names).isascii():
        return sorted(names, key=str.encode)
    return sorted(names, key=lambda name: name.encode("utf-16-be", "surrogatepass"))


def _string(text: str) -> str:
    quoted = _quote(text)
    try:
        quoted.encode()
    except UnicodeEncodeError:
        raise ValueError("contains an unpaired surrogate") from None
    return quoted


def _number(number: int | float) -> str:
    """Formats the number as JavaScript does."""
    # NaN is not within the limits either.
    if not -MAX_SAFE_INTEGER <= number <= MAX_SAFE_INTEGER:
        raise ValueError(f"contains {number}; numbers must be within +/-(2^53 - 1), so send it as a string")
    if number == int(number):
        return str(int(number))
    shortest = repr(float(number))
    if "e" not in shortest:
        return shortest
    if abs(number) >= 1e-6:
        return format(Decimal(shortest), "f")
    digits, exponent = shortest.split("e")
    return f"{digits}e{int(exponent)}"
