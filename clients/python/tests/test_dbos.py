"""The DBOS module in docs/guides/agent-frameworks.md, run in processes that get killed."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from uuid import uuid4

import pytest

import pages
from approval_client import proto


@pytest.mark.skipif(sys.version_info < (3, 11), reason="the frameworks need Python 3.11")
def test_each_approval_runs_once_and_nobody_is_asked_twice_across_kills(approver, tmp_path):
    (module,) = pages.snippets(pages.FRAMEWORKS, "DBOS and Restate")
    (tmp_path / "deleting.py").write_text(module.replace("INTERVAL_SECONDS = 10", "INTERVAL_SECONDS = 0.2"))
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


@pytest.mark.skipif(sys.version_info < (3, 11), reason="the frameworks need Python 3.11")
def test_bad_credential_is_retried_until_the_deadline(run, tmp_path):
    (module,) = pages.snippets(pages.FRAMEWORKS, "DBOS and Restate")
    backend, without_role = (Path(run["tokens"][name]).read_text().strip() for name in ("backend", "approver"))
    # A rejected token is read twice. Both steps get both errors, and only the first one recovers.
    bad = ["wrong", "wrong", without_role]
    settings = f"""
INTERVAL_SECONDS = 0.1
MAX_ATTEMPTS = 2
gate = gate.with_token(iter({[*bad, backend, *bad]}).__next__)
"""
    (tmp_path / "deleting.py").write_text(module + settings)
    worker = Path(__file__).with_name("dbos_worker.py")
    command = [os.environ["PYTHON_TESTS"], worker, tmp_path / "dbos.sqlite", "dbos-credential"]
    env = os.environ | {"PYTHONPATH": f"{tmp_path}:{os.environ['PYTHONPATH']}"}
    assert subprocess.check_output(command, env=env, text=True, timeout=120) == "TimeoutError dbos-credential\n"
