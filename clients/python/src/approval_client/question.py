"""What a requester reads after an approver has asked for a change. `clients/conformance` has the wording."""

import json

from . import proto

# For a requester that cannot withdraw its request, such as a model, or that has none open.
ADVICE = "Change the call, or do what they asked before you repeat it."

ADVICE_WITH_WITHDRAWAL = "Change the call, do what they asked, or withdraw the request."


def is_from_program(approval: proto.Approval) -> bool:
    """Whether a reviewer denied this request, or the one that it repeats."""
    return approval.previous_denial_by_reviewer or any(verdict.by_reviewer for verdict in approval.verdicts)


def asked(approval: proto.Approval, question: str, advice: str) -> str:
    return f"{_author(approval)} asked for a change: {_quote(question)}. {advice}"


def about_previous_request(approval: proto.Approval, advice: str) -> str:
    """Quotes the question or the denial that a pending request follows. Empty if there was none."""
    reason = approval.previous_denial_reason
    if approval.previous_change_requested:
        return asked(approval, reason, advice)
    return f"{_author(approval)} denied the previous request: {_quote(reason)}." if reason else ""


def _author(approval: proto.Approval) -> str:
    return "A program" if is_from_program(approval) else "An approver"


def _quote(text: str) -> str:
    """On one line, and unable to close its own quotes."""
    return json.dumps(text, ensure_ascii=False)
