"""The DBOS module in examples/workflows/README.md, run in processes that get killed."""

import os
import signal
import subprocess
import time
from pathlib import Path
from uuid import uuid4

import pages
from approval_client import proto


def test_each_approval_runs_once_and_nobody_is_asked_twice_across_kills(approver, tmp_path):
    (module,) = pages.snippets(pages.WORKFLOWS, "DBOS and Restate")
    (tmp_path / "deleting.py").write_text(module + "DELAYS_SECONDS = [0.2] * 10_000")
    workspaces = [f"{name}-{uuid4()}" for name in ("approved", "denied", "crash", "catch")]
    approved, denied, crash, catch = workspaces
    command = [
        os.environ["PYTHON_TESTS"],
        Path(__file__).with_name("dbos_worker.py"),
        tmp_path / "dbos.sqlite",
        *workspaces,
    ]
    options = {
        "env": os.environ | {"PYTHONPATH": f"{tmp_path}:{os.environ['PYTHONPATH']}"},
        "stdout": subprocess.PIPE,
        "text": True,
    }

    # Killed while all four wait.
    with subprocess.Popen(command, **options) as worker:
        try:
            caught = worker.stdout.readline().strip()
            while not all(map(approver.approvals, workspaces)):
                assert worker.poll() is None
                time.sleep(0.05)
        finally:
            worker.kill()
        assert worker.stdout.read() == ""
    assert caught == f"caught {approver.approvals(catch)[0].id}"

    # Killed after the operation has taken effect, before DBOS has recorded the step.
    approver.decide_newest(crash)
    crashed = subprocess.run(command, timeout=120, **options)
    assert crashed.returncode == -signal.SIGKILL
    assert f"executed {crash}" in crashed.stdout.splitlines()

    approver.decide_newest(approved)
    approver.decide_newest(catch)
    approver.decide_newest(denied, proto.DECISION_DENY)
    ends = {f"finished {approved}", f"finished {catch}", f"Denied {denied}", f"Closed {crash}"}
    lines = subprocess.run(command, timeout=120, check=True, **options).stdout.splitlines()
    assert sorted(lines) == sorted({caught, f"executed {approved}", f"executed {catch}"} | ends)

    # From the database alone.
    assert set(subprocess.run(command, timeout=120, check=True, **options).stdout.splitlines()) == ends
    assert approver.results(approved) == approver.results(catch) == [proto.OPERATION_RESULT_SUCCEEDED]
    assert approver.results(denied) == approver.results(crash) == [proto.OPERATION_RESULT_UNSPECIFIED]


def run_workflow(directory, workspace, overrides):
    """Runs the module with more code at its end, and returns the lines that the worker prints."""
    (module,) = pages.snippets(pages.WORKFLOWS, "DBOS and Restate")
    (directory / "deleting.py").write_text(module + overrides)
    worker = Path(__file__).with_name("dbos_worker.py")
    command = [os.environ["PYTHON_TESTS"], worker, directory / "dbos.sqlite", workspace]
    env = os.environ | {"PYTHONPATH": f"{directory}:{os.environ['PYTHONPATH']}"}
    return subprocess.check_output(command, env=env, text=True, timeout=120).splitlines()


def test_bad_credential_is_retried_until_the_deadline(run, tmp_path):
    backend, without_role = (Path(run["tokens"][name]).read_text().strip() for name in ("backend", "approver"))
    # A rejected token is read twice. Both steps get both errors, and only the first one recovers.
    # The withdrawal fails too, which must not hide the timeout.
    bad = ["wrong", "wrong", without_role]
    overrides = f"""
DELAYS_SECONDS = [0.1] * 2
gate = gate.with_token(iter({[*bad, backend, *bad, without_role]}).__next__)
"""
    assert run_workflow(tmp_path, "dbos-credential", overrides) == ["TimeoutError dbos-credential"]


def test_workflow_backs_off_for_two_days_and_then_withdraws(approver, tmp_path):
    workspace = str(uuid4())
    *lines, ending = run_workflow(tmp_path, workspace, "DBOS.sleep = lambda seconds: print(seconds, flush=True)")
    delays = list(map(int, lines))
    assert delays[0] <= 10 and max(delays) == 600 and round(sum(delays) / 3600) == 48
    # Each delay takes two steps. A request lives for about half of this time by default.
    assert 2 * len(delays) < 600
    assert ending == f"TimeoutError {workspace}"
    assert [one.state for one in approver.approvals(workspace)] == [proto.APPROVAL_STATE_WITHDRAWN]


def test_cancelled_workflow_withdraws(approver, tmp_path):
    workspace = str(uuid4())
    cancel_during_sleep = """
from concurrent.futures import ThreadPoolExecutor
DBOS.sleep = lambda _: ThreadPoolExecutor().submit(DBOS.cancel_workflow, DBOS.workflow_id).result()
"""
    assert run_workflow(tmp_path, workspace, cancel_during_sleep) == [f"DBOSAwaitedWorkflowCancelledError {workspace}"]
    assert [one.state for one in approver.approvals(workspace)] == [proto.APPROVAL_STATE_WITHDRAWN]


def test_pause_that_unwinds_the_workflow_leaves_the_request_open(approver, tmp_path):
    workspace = str(uuid4())
    # Some engines pause a workflow by raising an exception from its sleep.
    unwind_at_sleep = """
class Paused(BaseException): pass
def pause(_): raise Paused
DBOS.sleep = pause
"""
    assert run_workflow(tmp_path, workspace, unwind_at_sleep) == [f"Paused {workspace}"]
    assert [one.state for one in approver.approvals(workspace)] == [proto.APPROVAL_STATE_PENDING]
