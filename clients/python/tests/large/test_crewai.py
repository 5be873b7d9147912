"""CrewAI cannot pause. Its scripted model calls a gated tool, and calls it again if it was held."""

import os
from concurrent.futures import ThreadPoolExecutor
from uuid import uuid4

import pytest

from approval_client import NOBODY, AsyncGate, Gate, Operation, proto
from approval_client.tools import gated

os.environ |= {"CREWAI_DISABLE_TELEMETRY": "true", "CREWAI_TRACING_ENABLED": "false", "CREWAI_TESTING": "true"}

from crewai import Agent, BaseLLM, Crew, Task
from crewai.tools import tool


def approve(run, workspace):
    approver = Gate(run["authority"], run["tokens"]["approver"])
    follow = proto.WatchApprovalsRequest(start=proto.WATCH_START_OLDEST, workspace_ids=[workspace])
    requested = next(
        event for event, _ in approver.subscribe(follow) if getattr(event, "type", 0) == proto.EVENT_TYPE_REQUESTED
    )
    approver.call(proto.DecideRequest(approval_id=requested.approval.id, decision=proto.DECISION_APPROVE))


def executions(gate, workspace, when_held, caches_tool=True, **settings):
    done, turns = [], []

    @tool
    @gated(gate, lambda workspace: Operation(workspace_id=workspace, action="delete_workspace", on_behalf_of=NOBODY))
    def delete_workspace(workspace: str) -> str:
        """Deletes a workspace."""
        done.append(workspace)
        return "deleted"

    class Scripted(BaseLLM):
        def supports_function_calling(self):
            return True

        def call(self, messages, *_, **__):
            turns.append(messages)
            if done or len(turns) > 2:
                return "done"
            if len(turns) == 2:
                assert "Not executed" in str(messages)
                when_held()
            function = {"name": "delete_workspace", "arguments": f'{{"workspace": "{workspace}"}}'}
            return [{"id": str(uuid4()), "type": "function", "function": function}]

    if not caches_tool:
        delete_workspace.cache_function = lambda *_: False
    agent = Agent(
        role="admin", goal="tidy up", backstory="none", llm=Scripted(model="scripted"), tools=[delete_workspace]
    )
    Crew(
        agents=[agent], tasks=[Task(description="Delete it", expected_output="done", agent=agent)], **settings
    ).kickoff()
    return len(done)


@pytest.mark.parametrize("kind", [Gate, AsyncGate])
def test_call_waits_for_the_decision(kind, run):
    gate, workspace = kind(run["authority"], run["tokens"]["backend"], wait=60, deadline=70), str(uuid4())
    with ThreadPoolExecutor() as threads:
        threads.submit(approve, run, workspace)
        assert executions(gate, workspace, pytest.fail, cache=True) == 1


@pytest.mark.parametrize(
    ("settings", "expected"), [({}, 1), ({"cache": True}, 0), ({"cache": True, "caches_tool": False}, 1)]
)
def test_repeated_call_runs_only_without_the_cache(settings, expected, run):
    gate, workspace = Gate(run["authority"], run["tokens"]["backend"]), str(uuid4())
    assert executions(gate, workspace, lambda: approve(run, workspace), **settings) == expected
