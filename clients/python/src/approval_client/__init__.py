"""Executes a destructive operation only after a person has approved it."""

from . import proto
from .context import request_hash
from .errors import ApprovalError, Closed, Denied, InvalidOperation, InvalidResponse, Pending, Refused, Unavailable
from .gate import AsyncGate, AsyncPermit, Gate, OperationResult, Permit
from .operation import NOBODY, Nobody, Operation
from .secret import secret_digest
from .servers import Tls
from .subscription import AsyncSubscription, Message, Subscription, SubscriptionError

__all__ = [
    "NOBODY",
    "AsyncGate",
    "AsyncPermit",
    "AsyncSubscription",
    "Closed",
    "Denied",
    "Gate",
    "ApprovalError",
    "InvalidOperation",
    "InvalidResponse",
    "Message",
    "Nobody",
    "Operation",
    "OperationResult",
    "Pending",
    "Permit",
    "Refused",
    "Subscription",
    "SubscriptionError",
    "Tls",
    "Unavailable",
    "proto",
    "request_hash",
    "secret_digest",
]
