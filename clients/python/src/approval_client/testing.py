"""Fake gates for your unit tests. They need no server, and hold every operation until the test
decides. They keep a tree of workspaces, and can get, list, decide and withdraw approvals. They have
no policy, roles, quorums, expiry, stops or subscriptions. Approvals have a default title, such as
"Rotate keys in w1", and their `reader_view` lets everybody decide.
"""

from typing import Any, NoReturn

from google.protobuf.message import Message

from . import proto
from .fake_authority import FakeAuthority
from .gate import AsyncGate, Gate, _Gate


class _Fake(_Gate):
    def __init__(self) -> None:
        super().__init__("https://fake.invalid")
        self._authority = FakeAuthority()
        self.approvals = self._authority.approvals
        """All approvals, oldest first, with their states and reported results."""

    def approve(self, approval_id: str) -> None:
        """Lets a pending operation run once."""
        self._decide(approval_id, proto.DECISION_APPROVE, "")

    def deny(self, approval_id: str, reason: str) -> None:
        """Denies a pending operation for all users, for the rest of the test."""
        self._decide(approval_id, proto.DECISION_DENY, reason)

    def subscribe(self, request: proto.WatchApprovalsRequest) -> NoReturn:
        raise NotImplementedError("the fake gate has no subscriptions")

    def _decide(self, approval_id: str, decision: proto.Decision, reason: str) -> None:
        namespace = next((one.namespace for one in self.approvals if one.id == approval_id), "")
        request = proto.DecideRequest(namespace=namespace, approval_id=approval_id, decision=decision, reason=reason)
        self._authority.respond(request)


class FakeGate(_Fake, Gate):
    """Pass it wherever your code takes a Gate."""

    def _call(self, request: Message, wait: float, cancel: object = None) -> Any:
        self._servers.check_open()
        return self._authority.respond(request)


class AsyncFakeGate(_Fake, AsyncGate):
    """Pass it wherever your code takes an AsyncGate."""

    async def _call(self, request: Message, wait: float) -> Any:
        self._servers.check_open()
        return self._authority.respond(request)
