"""A cancelled operation still gets its result. Starlette and the MCP SDK cancel with anyio."""

import asyncio
from uuid import uuid4

import anyio
import pytest

from approval_client import NOBODY, AsyncGate, Operation, proto


@pytest.fixture
def result_of(run, approver):
    """A function that runs `execute(permit)` on an approved operation, and returns its result."""

    async def main(execute):
        workspace = str(uuid4())
        operation = Operation(workspace_id=workspace, action="delete_workspace", on_behalf_of=NOBODY)
        gate = AsyncGate(run["authority"], run["tokens"]["backend"])
        await gate.prepare_approval(operation)
        approver.decide_newest(workspace)

        await execute(await gate.require(operation))
        await gate.close()
        return approver.results(workspace)[0]

    return lambda execute: asyncio.run(main(execute))


def test_block_that_asyncio_cancels_is_unknown(result_of):
    async def block(permit):
        async with permit:
            asyncio.current_task().cancel()
            await asyncio.Event().wait()

    async def execute(permit):
        with pytest.raises(asyncio.CancelledError):
            await asyncio.create_task(block(permit))

    assert result_of(execute) == proto.OPERATION_RESULT_UNKNOWN


def test_block_that_anyio_cancels_is_unknown(result_of):
    async def execute(permit):
        with anyio.CancelScope() as scope:
            async with permit:
                scope.cancel()
                await anyio.sleep_forever()
        assert scope.cancelled_caught

    assert result_of(execute) == proto.OPERATION_RESULT_UNKNOWN


def test_block_that_finishes_in_a_cancelled_scope_has_succeeded(result_of):
    async def execute(permit):
        with anyio.CancelScope() as scope:
            async with permit:
                scope.cancel()

    assert result_of(execute) == proto.OPERATION_RESULT_SUCCEEDED


def test_own_report_is_sent_from_a_cancelled_scope(result_of):
    async def execute(permit):
        with anyio.CancelScope() as scope:
            scope.cancel()
            await permit.report("failed")

    assert result_of(execute) == proto.OPERATION_RESULT_FAILED
