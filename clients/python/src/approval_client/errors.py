"""The errors of the client."""

from . import proto, question


class ApprovalError(Exception):
    """The base of all errors. After any of them, do not execute the operation. It includes outages
    and wrong tokens, so catch Pending and Denied, and handle the rest like your other failures.

    `args` are the arguments of the constructor, because pickle, copy and workflow engines rebuild
    an exception from them.
    """

    def __repr__(self) -> str:
        # The default prints `args`, which would put the context of an approval into logs.
        return f"{type(self).__name__}({str(self)!r})"


class Pending(ApprovalError):
    """Approval has been requested. Retry the same operation later."""

    def __init__(self, approval: proto.Approval, url: str = "", blocked_reason: str = "") -> None:
        super().__init__(approval, url, blocked_reason)
        self.approval = approval
        self.url = url
        """The approval's page, for people. Empty if the authority has no inbox page."""
        self.blocked_reason = blocked_reason
        """Why nobody can approve it, such as too few approvers. Empty if no obstacle is known."""
        self.requested_change = approval.previous_denial_reason if approval.previous_change_requested else ""
        """The approver's words, if they asked for a change to the request that this one repeats."""

    def __str__(self) -> str:
        return pending_message(self, question.ADVICE_WITH_WITHDRAWAL)


def pending_message(pending: Pending, advice: str) -> str:
    """The message, with this advice about any question."""
    link = f" (approvers decide at {pending.url})" if pending.url else ""
    previous = question.about_previous_request(pending.approval, advice)
    return f"approval {pending.approval.id} is pending{link}" + (previous and f". {previous}")


class Denied(ApprovalError):
    """An approver denied the request."""

    def __init__(self, approval: proto.Approval, retry_after: float) -> None:
        super().__init__(approval, retry_after)
        denials = [verdict.reason for verdict in approval.verdicts if verdict.decision == proto.DECISION_DENY]
        self.approval = approval
        """The denied approval. Another user may have requested it."""
        self.reason = next(iter(denials), "")
        """The approver's reason."""
        self.requested_change = self.reason if approval.change_requested else ""
        """The same reason, if the approver only asked for a change."""
        self.retry_after = retry_after
        """How long the same request stays denied, in seconds."""

    def __str__(self) -> str:
        if self.approval.change_requested:
            asked = question.asked(self.approval, self.reason, question.ADVICE)
            return f"approval {self.approval.id} was sent back. {asked}"
        by = " by a program" if question.is_from_program(self.approval) else ""
        return f"approval {self.approval.id} was denied{by}: {self.reason}"


class _CallError(ApprovalError):
    def __init__(self, message: str, reason: str = "") -> None:
        super().__init__(message, reason)
        self._message = message
        self.reason = reason
        """The authority's ErrorReason, such as "STOPPED". Empty if the error has another source,
        such as a proxy. Decide by the class and this reason, never by the message.
        """

    def __str__(self) -> str:
        return self._message


class InvalidOperation(_CallError):
    """The operation or request is invalid."""


class Refused(_CallError):
    """The authority refused the call, for example during an emergency stop. A retry fails in the
    same way until someone removes the cause.
    """


class Closed(Refused):
    """The approval that the call named is used or closed. Do not retry the call."""

    def __init__(self, message: str, reason: str, state: str, cancellation_cause: str = "") -> None:
        super().__init__(message, reason)
        self.args = (message, reason, state, cancellation_cause)
        self.state = state
        """The state of the approval, such as "CONSUMED"."""
        self.cancellation_cause = cancellation_cause
        """Why it is "CANCELLED": a CancellationCause without its prefix. After "RESTORE", you may
        make a new request if you know that you have never used this approval.
        """


class Unauthenticated(_CallError):
    """The authority rejected this gate's own token or certificate. That says nothing about the
    operation, so keep the work, and retry when the credential is fixed.
    """


class Unavailable(_CallError):
    """An outage: no server answered in time, or the server failed. Retry later. The call may have
    taken effect, for example if the reason is "OUTCOME_UNKNOWN".
    """


class InvalidResponse(_CallError):
    """The response contradicts the request or violates the API."""
