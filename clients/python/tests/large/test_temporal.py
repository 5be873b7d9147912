"""The Temporal module in examples/workflows/README.md, run against Temporal's server."""

import asyncio
import os
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from uuid import uuid4

import pytest
from temporalio.api.workflowservice.v1 import UpdateActivityOptionsRequest
from temporalio.client import WorkflowExecutionStatus, WorkflowFailureError
from temporalio.testing import WorkflowEnvironment

import pages
from approval_client import Gate, proto


@contextmanager
def worker(client, directory):
    """A worker in its own process, which is killed at the end."""
    command = [sys.executable, Path(__file__).with_name("temporal_worker.py"), client.service_client.config.target_host]
    with subprocess.Popen(
        command, env=os.environ | {"PYTHONPATH": f"{directory}:{os.environ['PYTHONPATH']}"}
    ) as process:
        try:
            yield
        finally:
            process.kill()


async def waits(approver, client, workspace, error="Pending"):
    """Returns between two attempts of an activity. Temporal would notice a killed attempt only
    after its timeout.
    """
    while True:
        if approver.approvals(workspace):
            activities = (await client.get_workflow_handle(workspace).describe()).raw_description.pending_activities
            paused = [one.last_failure for one in activities if one.HasField("next_attempt_schedule_time")]
            if paused and paused[0].application_failure_info.type == error:
                return
        await asyncio.sleep(0.05)


async def with_server(steps):
    async with await WorkflowEnvironment.start_local(dev_server_existing_path=os.environ["TEMPORAL"]) as server:
        await asyncio.wait_for(steps(server.client), 180)


def test_parallel_calls_are_decided_separately_and_survive_worker_restarts(run, approver, tmp_path):
    (module,) = pages.snippets(pages.WORKFLOWS, "Temporal")
    token = tmp_path / "token"
    shutil.copy(run["tokens"]["backend"], token)
    (tmp_path / "deleting.py").write_text(module.replace(run["tokens"]["backend"], str(token)))
    first, second, denied, withdrawn, cancelled, stopped = (str(uuid4()) for _ in range(6))

    async def steps(client):
        with worker(client, tmp_path):
            both = await client.start_workflow("DeleteAll", [first, second], id="both", task_queue="q")
            for workspace in (denied, withdrawn, cancelled):
                await client.start_workflow("DeleteWorkspace", workspace, id=workspace, task_queue="q")
            for workspace in (first, second, denied, withdrawn, cancelled):
                await waits(approver, client, workspace)

        approver.decide_newest(second)
        approver.decide_newest(denied, proto.DECISION_DENY)
        approver.cancel(cancelled)
        backend = Gate(run["authority"], run["tokens"]["backend"])
        backend.call(proto.WithdrawApprovalRequest(approval_id=approver.approvals(withdrawn)[0].id))
        approver.call(proto.StopRequest(workspace_id=stopped, reason="a test"))
        await client.start_workflow("DeleteWorkspace", stopped, id=stopped, task_queue="q")
        with worker(client, tmp_path):
            assert await client.get_workflow_handle(second).result() == f"deleted {second}"
            for workspace, error in (
                (denied, "Denied"),
                (withdrawn, "Closed"),
                (cancelled, "Closed"),
                (stopped, "Refused"),
            ):
                with pytest.raises(WorkflowFailureError) as failure:
                    await client.get_workflow_handle(workspace).result()
                assert failure.value.cause.cause.type == error

            # A new workflow, because its retries are still quick.
            retried = await client.start_workflow("DeleteWorkspace", "retried", id="retried", task_queue="q")
            await waits(approver, client, "retried")
            token.write_text("wrong")
            await waits(approver, client, "retried", "Unauthenticated")
            shutil.copy(run["tokens"]["approver"], token)
            await waits(approver, client, "retried", "RoleMissing")
            shutil.copy(run["tokens"]["backend"], token)
            approver.decide_newest("retried")
            assert await retried.result() == "deleted retried"
            await waits(approver, client, first)

        approver.decide_newest(first)
        with worker(client, tmp_path):
            assert await both.result() == [f"deleted {first}", f"deleted {second}"]

    asyncio.run(with_server(steps))
    assert approver.results(first) == approver.results(second) == [proto.OPERATION_RESULT_SUCCEEDED]
    assert len(approver.approvals(cancelled)) == 1, "nobody was asked again"


def test_request_is_withdrawn_when_the_workflow_is_cancelled_or_times_out(approver, tmp_path):
    (module,) = pages.snippets(pages.WORKFLOWS, "Temporal")
    (tmp_path / "deleting.py").write_text(module)
    cancelled, timed_out = str(uuid4()), str(uuid4())

    async def steps(client):
        with worker(client, tmp_path):
            for workspace in cancelled, timed_out:
                await client.start_workflow("DeleteWorkspace", workspace, id=workspace, task_queue="q")
                await waits(approver, client, workspace)

            await client.get_workflow_handle(cancelled).cancel()
            shorten_timeout = UpdateActivityOptionsRequest(
                namespace=client.namespace,
                execution={"workflow_id": timed_out},
                type="delete_workspace",
                activity_options={"schedule_to_close_timeout": {"seconds": 1}},
                update_mask={"paths": ["schedule_to_close_timeout"]},
            )
            await client.workflow_service.update_activity_options(shorten_timeout)

            for workspace, status in (
                (cancelled, WorkflowExecutionStatus.CANCELED),
                (timed_out, WorkflowExecutionStatus.FAILED),
            ):
                handle = client.get_workflow_handle(workspace)
                with pytest.raises(WorkflowFailureError):
                    await handle.result()
                assert (await handle.describe()).status == status
                assert [one.state for one in approver.approvals(workspace)] == [proto.APPROVAL_STATE_WITHDRAWN]

    asyncio.run(with_server(steps))
