"""The permits that the gates return, which report the result of an operation."""

import asyncio
import logging
import sys
import threading
from contextlib import AbstractContextManager, nullcontext
from types import TracebackType
from typing import Any, Self

from . import proto
from .errors import ApprovalError, Closed
from .exchange import Exchange, Report
from .operation import Operation
from .requests import OperationResult, result_of

log = logging.getLogger(__package__)


class _Permit:
    """Permission to execute one operation, once."""

    def __init__(self, gate: Any, operation: Operation, approval: proto.Approval | None, replayed: bool) -> None:
        self._gate = gate
        self._entered = threading.Lock()
        # The HTTP request whose response decides the result, and the number of its call to the gate.
        self._exchange: tuple[Exchange, int] | None = None
        self.is_reported = False
        """Whether the result was reported, or needs no report."""
        self.report_on_exit: tuple[OperationResult, str] = ("succeeded", "no exception was raised")
        """The result and detail that a `with` block reports if it ends without an exception."""
        self.operation = operation
        """The operation to execute. Its context is a copy of the JSON that was sent."""
        self.approval = approval
        """The approval that was used. None if the policy requires none."""
        self.replayed = replayed
        """Whether the authority had already allowed a call with this idempotency key. If the key is
        your own, the operation may have run. Otherwise, only a response was lost.
        """

    def for_tool(self) -> Self:
        """Makes the `with` block report its own result, even within an HTTP request. Returns the permit."""
        self._exchange = None
        return self

    async def _send_async(self, report: Report) -> None:
        raise NotImplementedError

    def _enter(self) -> None:
        if self.is_reported or not self._entered.acquire(blocking=False):
            raise Closed("this permit was already used: call require for each attempt", "NOT_APPROVED", "CONSUMED")

    def _report(self, result: OperationResult, detail: str = "") -> proto.ReportResultRequest | None:
        """The request that reports a result. None if no approval was used."""
        self.is_reported = True
        if self.approval is None:
            return None
        return proto.ReportResultRequest(
            namespace=self.approval.namespace, approval_id=self.approval.id, result=result_of(result), detail=detail
        )

    def _exit_report(self, error: type[BaseException] | None) -> Report | None:
        """The report at the end of a `with` block. None if the block has reported a result itself, or
        if that is left to the HTTP response.
        """
        if self.is_reported:
            return None
        # The exception's text can hold secrets.
        report: Report = self.report_on_exit if error is None else ("unknown", "an exception was raised")
        if self._exchange and self._exchange[0].is_open:
            self._exchange[0].defer(self._exchange[1], report, self._send_async)
            return None
        return report


class Permit(_Permit):
    """Permission to execute one operation, once.

    As a context manager it reports that the operation succeeded. After an exception such as a
    timeout, the operation may have taken effect, so the result is "unknown". If you know that it
    failed, call `report("failed")` in the block. Behind `HeldMiddleware`, the HTTP response decides
    the result instead.

    A permit works once: a second block, or a block after `report`, raises Closed.
    """

    def report(self, result: OperationResult) -> None:
        """Reports the operation's result. The operation has already run, so just log any error."""
        if request := self._report(result):
            self._gate.call(request)

    def __enter__(self) -> Permit:
        self._enter()
        return self

    def __exit__(self, kind: type[BaseException] | None, _: BaseException | None, __: TracebackType | None) -> None:
        if report := self._exit_report(kind):
            self._send(report)

    def _send(self, report: Report) -> None:
        try:
            if not self.is_reported and (request := self._report(*report)):
                self._gate.call(request)
        except ApprovalError as error:
            log.warning("cannot report the result of an operation: %s", error)

    async def _send_async(self, report: Report) -> None:
        with _anyio_shield():
            await asyncio.to_thread(self._send, report)


def _anyio_shield() -> AbstractContextManager[object]:
    """Protects a report from anyio, which cancels every `await` in a cancelled scope, whereas asyncio
    cancels only one. The gate's deadline still limits the report.
    """
    # If nobody has imported anyio, there is no such scope.
    anyio = sys.modules.get("anyio")
    return anyio.CancelScope(shield=True) if anyio else nullcontext()


class AsyncPermit(_Permit):
    """Permission to execute one operation, once.

    As a context manager it reports that the operation succeeded. After an exception such as a
    timeout, the operation may have taken effect, so the result is "unknown". If you know that it
    failed, call `report("failed")` in the block. Behind `HeldMiddleware`, the HTTP response decides
    the result instead.

    A permit works once: a second block, or a block after `report`, raises Closed.
    """

    async def report(self, result: OperationResult) -> None:
        """Reports the operation's result. The operation has already run, so just log any error."""
        if request := self._report(result):
            with _anyio_shield():
                await self._gate.call(request)

    async def __aenter__(self) -> AsyncPermit:
        self._enter()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, _: BaseException | None, __: TracebackType | None
    ) -> None:
        if report := self._exit_report(kind):
            await self._send_async(report)

    async def _send_async(self, report: Report) -> None:
        try:
            if not self.is_reported and (request := self._report(*report)):
                with _anyio_shield():
                    await self._gate.call(request)
        except ApprovalError as error:
            log.warning("cannot report the result of an operation: %s", error)
