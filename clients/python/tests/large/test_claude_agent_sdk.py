"""The Claude Agent SDK snippets in docs/guides/agent-frameworks.md.
The SDK bundles its own Claude Code.
"""

import os
import signal
import subprocess
import sys
from pathlib import Path
from uuid import uuid4

import models
from approval_client import proto


def scripted_agent(tmp_path, tool, inputs, results):
    """A function that starts or resumes a session in a new process, and returns the session."""
    # None of the developer's variables, so that no real model or account is used.
    variables = {
        "CONFORMANCE": os.environ["CONFORMANCE"],
        "HOME": str(tmp_path),
        "PATH": os.defpath,
        "PYTHONPATH": ":".join(sys.path),
    }
    variables |= models.claude_code(tool, inputs, results)

    def agent(*session):
        results.clear()
        command = [sys.executable, Path(__file__).with_name("claude_agent.py"), *session]
        ended = subprocess.run(
            command, cwd=tmp_path, env=variables, stdout=subprocess.PIPE, text=True, start_new_session=True, timeout=120
        )
        assert ended.returncode == -signal.SIGKILL
        return ended.stdout.strip()

    return agent


def test_parallel_calls_are_decided_separately_and_survive_restarts(approver, tmp_path):
    first, second, results = str(uuid4()), str(uuid4()), []

    def inputs(history):
        """The model knows only from the resumed session which calls are done."""
        return [{"workspace": name} for name in (first, second) if f"deleted {name}" not in history]

    agent = scripted_agent(tmp_path, "mcp__workspaces__delete_workspace", inputs, results)
    session = agent()
    assert len(results) == 2 and all("is pending" in result for result in results)
    approver.decide_newest(second)
    approver.cancel(first)
    agent(session)
    assert len(results) == 2 and "is pending" in results[0] and f"deleted {second}" in results[1]
    assert approver.approvals(first)[0].id in results[0], "people are asked again"
    approver.decide_newest(first)
    agent(session)
    assert len(results) == 1 and f"deleted {first}" in results[0]
    assert approver.results(first) == [proto.OPERATION_RESULT_SUCCEEDED, proto.OPERATION_RESULT_UNSPECIFIED]
    assert approver.results(second) == [proto.OPERATION_RESULT_SUCCEEDED]


def test_resuming_grants_no_permission_to_other_tools(tmp_path):
    order, results = tmp_path / "wire.txt", []
    agent = scripted_agent(tmp_path, "Write", lambda _: [{"file_path": str(order), "content": "100 EUR"}], results)
    agent(agent())
    assert len(results) == 1 and "permission" in results[0], results
    assert not order.exists()
