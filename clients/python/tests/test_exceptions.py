"""Workflow engines and process pools store exceptions, and rebuild them in another process."""

import copy
import pickle

import pytest

import approval_client
from approval_client import (
    ApprovalError,
    Closed,
    Denied,
    InvalidOperation,
    InvalidResponse,
    Pending,
    Refused,
    SubscriptionError,
    Unauthenticated,
    Unavailable,
    proto,
)

APPROVAL = proto.Approval(
    id="a1", context={"card": "4111"}, verdicts=[proto.Verdict(decision=proto.DECISION_DENY, reason="too much")]
)
MESSAGES = {
    ApprovalError("not now"): "not now",
    Pending(
        APPROVAL, url="https://approvals.example.com/approvals/a1", blocked_reason="nobody"
    ): "approval a1 is pending (approvers decide at https://approvals.example.com/approvals/a1)",
    Denied(APPROVAL, retry_after=1.5): "approval a1 was denied: too much",
    InvalidOperation("no user"): "no user",
    InvalidResponse("no outcome"): "no outcome",
    Unauthenticated("unknown token", reason="UNAUTHENTICATED"): "unknown token",
    Refused("it is stopped", reason="STOPPED"): "it is stopped",
    Unavailable("no answer", reason="DRAINING"): "no answer",
    Closed("it was cancelled", "NOT_APPROVED", state="CANCELLED", cancellation_cause="RESTORE"): "it was cancelled",
    SubscriptionError("CURSOR_EXPIRED", "too old"): "too old",
}
REBUILDS = {
    "pickle": lambda error: pickle.loads(pickle.dumps(error)),
    "copy": copy.copy,
    "deepcopy": copy.deepcopy,
    "args": lambda error: type(error)(*error.args),
}


def test_every_exception_has_an_example():
    classes = (value for value in vars(approval_client).values() if isinstance(value, type))
    assert {kind for kind in classes if issubclass(kind, BaseException)} == set(map(type, MESSAGES))


@pytest.mark.parametrize("rebuild", REBUILDS)
@pytest.mark.parametrize("error", MESSAGES, ids=lambda error: type(error).__name__)
def test_exception_is_rebuilt_with_its_message_and_fields(error, rebuild):
    rebuilt = REBUILDS[rebuild](error)
    assert (type(rebuilt), str(rebuilt), vars(rebuilt)) == (type(error), MESSAGES[error], vars(error))
    assert "4111" not in repr(rebuilt)
