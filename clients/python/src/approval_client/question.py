"""What a requester reads after an approver has asked for a change. `clients/conformance` has the wording."""

import json

from . import proto

# For a requester that cannot withdraw its request, such as a model, or that has none open.
ADVICE = "Change the call, or do what they asked before you repeat it."

ADVICE_WITH_WITHDRAWAL = "Change the call, do what they asked, or withdraw the request."


def asked(question: str, advice: str) -> str:
    return f"An approver asked for a change: {_quote(question)}. {advice}"


def about_previous_request(approval: proto.Approval, advice: str) -> str:
    """Quotes the question or the denial that a pending request follows. Empty if there was none."""
    reason = approval.previous_denial_reason
    if approval.previous_change_requested:
        return asked(reason, advice)
    return f"An approver denied the previous request: {_quote(reason)}." if reason else ""


def _quote(text: str) -> str:
    """On one line, and unable to close its own quotes."""
    return json.dumps(text, ensure_ascii=False)
