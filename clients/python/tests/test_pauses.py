"""Tests agents that pause while approvers decide, against the real server."""

import inspect
import json
import signal
from uuid import uuid4

import pytest

import app_approvals
import models
import pages
import pausing_agents
from approval_client import proto

EXAMPLE = pages.ROOT / "examples/pausing_agent.py"
FRAMEWORKS = ["agent_framework", "google_adk", "langgraph", "mcp", "openai_agents", "pydantic_ai", "strands"]


@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_each_call_resumes_once_in_another_process(framework, approver, forks, tmp_path):
    first, second, denied, expired = (f"{name}-{uuid4()}" for name in ("first", "second", "denied", "brief"))
    both = f"{first}+{second}"
    code = "".join(
        inspect.getsource(getattr(module, framework))
        for module in (pausing_agents, models)
        if hasattr(module, framework)
    )

    def agent(step, directory=tmp_path, messages=(both, denied, expired)):
        with forks(framework).start(code, directory, pausing_agents.__file__, framework, step, *messages) as lines:
            *_, outputs, ended = lines
        assert ended == f"ended {signal.SIGKILL}"
        return json.loads(outputs.removeprefix("outputs "))

    def executed():
        return sorted((tmp_path / "executed").read_text().split("\n")[:-1])

    begun = agent("begin")
    beside = [f"beside {message}" for message in begun]
    assert len(begun[both]) == 2 and executed() == sorted(beside)
    if framework != "mcp":  # Its client shows the page once, and then the model reads that it must wait.
        assert set(agent("go_on")[both]) == set(begun[both]), "too early, it waits again"
    approver.decide_newest(first)
    approver.decide_newest(denied, proto.DECISION_DENY)
    approver.until_event(expired, proto.EVENT_TYPE_EXPIRED)

    waits = agent("go_on")
    assert executed() == sorted([*beside, first])
    assert "as discussed" in str(waits[denied])
    approver.decide_newest(second)
    for _ in range(2):
        agent("go_on")
        assert executed() == sorted([*beside, first, second]), "once"
    listed = approver.call(proto.ListApprovalsRequest(workspace_ids=[first, second, denied]))
    assert len(listed.approvals) == 3, "nobody was asked again"

    # In a new conversation, the model repeats an executed call, and gives it the same id.
    (again := tmp_path / "again").mkdir()
    waits = agent("begin", again, [first])
    newest, _ = approver.approvals(first)
    assert waits[first] == [newest.id], "a repeated call id needs a new approval"
    assert (again / "executed").read_text() == f"beside {first}\n"


@pytest.mark.parametrize("framework", [name for name in FRAMEWORKS if name != "mcp"])
def test_only_the_app_answers_its_own_pauses(framework, forks, tmp_path):
    code = "".join(inspect.getsource(getattr(module, framework)) for module in (app_approvals, models))
    with forks(framework).start(code, tmp_path, app_approvals.__file__, framework) as lines:
        assert list(lines)[-1] == "ended 0"


def test_example_survives_a_restart(run, approver, forks, tmp_path):
    variables = {
        "APPROVAL_AUTHORITY_SERVER": run["authority"].removeprefix("http://"),
        "BACKEND_TOKEN_FILE": run["tokens"]["backend"],
    }

    def start(*arguments):
        return forks("pydantic_ai").start(EXAMPLE.read_text(), tmp_path, EXAMPLE, *arguments, **variables)

    with start("Delete the workspace w3") as lines:
        waits = next(lines)
    assert "is waiting for an approver" in waits and waits.endswith(approver.approvals("w3")[0].id)
    approver.decide_newest("w3")
    with start() as lines:
        assert list(lines) == ["deleted w3", "Done.", "ended 0"]
