"""Executes a destructive operation only after a person has approved it."""

from . import proto
from .context import request_hash
from .errors import (
    ApprovalError,
    Closed,
    Denied,
    InvalidOperation,
    InvalidResponse,
    Pending,
    Refused,
    Unauthenticated,
    Unavailable,
)
from .gate import AsyncGate, Gate
from .listing import AsyncListing, Listing
from .operation import NOBODY, Nobody, Operation
from .permit import AsyncPermit, Permit
from .requests import ROOT, Decision, OperationResult, Root, ShownApproval
from .secret import secret_digest
from .subscription import AsyncSubscription, Message, Subscription, SubscriptionError
from .tls import Tls

__all__ = [
    "NOBODY",
    "ROOT",
    "ApprovalError",
    "AsyncGate",
    "AsyncListing",
    "AsyncPermit",
    "AsyncSubscription",
    "Closed",
    "Decision",
    "Denied",
    "Gate",
    "InvalidOperation",
    "InvalidResponse",
    "Listing",
    "Message",
    "Nobody",
    "Operation",
    "OperationResult",
    "Pending",
    "Permit",
    "Refused",
    "Root",
    "ShownApproval",
    "Subscription",
    "SubscriptionError",
    "Tls",
    "Unauthenticated",
    "Unavailable",
    "proto",
    "request_hash",
    "secret_digest",
]
