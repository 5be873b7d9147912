"""Binds an approval to the value of a secret without revealing it."""

import hmac

LABEL = "approval-authority secret v1"
MIN_KEY_BYTES = 32


def secret_digest(key: bytes, *, namespace: str, workspace_id: str, name: str, value: str | bytes) -> str:
    """Returns a digest that replaces a secret in a context: an HMAC-SHA-256 (RFC 2104) in hex.

    `key` must be random, the same on all your servers, and unknown to the authority and to agents.
    Raises ValueError if it has fewer than 32 bytes.
    """
    if len(key) < MIN_KEY_BYTES:
        raise ValueError(f"the key must have at least {MIN_KEY_BYTES} bytes")
    mac = hmac.new(key, digestmod="sha256")
    for part in (LABEL, namespace or "default", workspace_id, name, value):
        data = part.encode() if isinstance(part, str) else part
        mac.update(len(data).to_bytes(8, "big") + data)
    return mac.hexdigest()
