"""Why an operation must not be executed."""

from typing import Literal

from . import proto

Fault = Literal["invalid", "refused", "unreachable", "untrue"]
"""Why there is no valid response: the operation is invalid, the authority refused the call, no
server answered in time, or the response contradicts the request or violates the API.
"""


class Held(Exception):
    """Do not execute the operation.

    `args` are the arguments of the constructor, because pickle, copy and workflow engines rebuild
    an exception from them.
    """

    def __repr__(self) -> str:
        # The default prints `args`, which would put the context of an approval into logs.
        return f"{type(self).__name__}({str(self)!r})"


class Pending(Held):
    """Approval has been requested. Retry the same operation later."""

    def __init__(self, approval: proto.Approval, url: str = "") -> None:
        super().__init__(approval, url)
        self.approval = approval
        self.url = url
        """The approval's page, for people. Empty if the authority has no inbox page."""

    def __str__(self) -> str:
        return f"approval {self.approval.id} is pending"


class Denied(Held):
    """An approver denied the request."""

    def __init__(self, approval: proto.Approval, retry_after: float) -> None:
        super().__init__(approval, retry_after)
        denials = [verdict.reason for verdict in approval.verdicts if verdict.decision == proto.DECISION_DENY]
        self.approval = approval
        """The denied approval. Another user may have requested it."""
        self.reason = next(iter(denials), "")
        """The approver's reason."""
        self.retry_after = retry_after
        """How long the same request stays denied, in seconds."""

    def __str__(self) -> str:
        return f"approval {self.approval.id} was denied: {self.reason}"


class Unavailable(Held):
    """There is no valid response from the authority."""

    def __init__(self, fault: Fault, message: str, reason: str = "", state: str = "") -> None:
        super().__init__(fault, message, reason, state)
        self._message = message
        self.fault: Fault = fault
        self.reason = reason
        """The authority's ErrorReason. Empty if the error has another source, such as a proxy."""
        self.state = state
        """The state of the approval, such as "CONSUMED", if that caused the error."""

    def __str__(self) -> str:
        return self._message


class Closed(Unavailable):
    """The approval that the call named is closed: it was consumed, unless `state` says otherwise.
    Do not retry the call.
    """
