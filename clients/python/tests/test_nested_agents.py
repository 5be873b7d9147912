"""The gate's pauses are recognised when they come from an agent inside another one."""

import ast
import asyncio
import json
from contextlib import nullcontext
from dataclasses import replace
from importlib import import_module
from pathlib import Path

import pytest

import models
import pages
from approval_client import NOBODY, Operation, proto
from approval_client.testing import AsyncFakeGate, FakeGate


def deletion(workspace):
    return Operation(workspace_id=workspace, action="delete_workspace", on_behalf_of=NOBODY)


def delete(workspace: str) -> str:
    """Deletes a workspace."""
    return f"deleted {workspace}"


def calls(_):
    return {"c": ("delete", {"workspace": "w1"})}


def test_synchronous_subgraph_resumes():
    agents = import_module("langchain.agents")
    from langgraph.checkpoint.memory import InMemorySaver
    from langgraph.graph import MessagesState, StateGraph
    from langgraph.types import Command

    from approval_client.langgraph import gated, resume_answers

    gate, config = FakeGate(), {"configurable": {"thread_id": "1"}}
    inner = agents.create_agent(models.langgraph(calls), [gated(gate, deletion)(delete)])
    graph = StateGraph(MessagesState).add_node("inner", inner).set_entry_point("inner").compile(InMemorySaver())

    def resume():
        answers, others = resume_answers(graph.get_state(config))
        assert len(answers) == 1 and others == []
        return graph.invoke(Command(resume=answers), config)

    graph.invoke({"messages": [("user", "go")]}, config)
    assert "__interrupt__" in resume()
    gate.approve(gate.approvals[0].id)
    assert "deleted w1" in resume()["messages"][-1].content


@pytest.mark.parametrize("is_rejected", [False, True])
def test_openai_agent_as_a_tool_resumes_unless_the_app_rejects(is_rejected):
    agents = import_module("agents")
    from approval_client.openai_agents import PendingApprovals, gated

    gate = AsyncFakeGate()
    inner = agents.Agent("inner", model=models.openai_agents(calls), tools=[gated(gate, deletion)(delete)])
    model = models.openai_agents(lambda _: {"outer": ("inner", {"input": "go"})})
    outer = agents.Agent("outer", model=model, tools=[inner.as_tool("inner", "Tidies up")])

    async def run():
        with PendingApprovals() as pending:
            paused = await agents.Runner.run(outer, "go")
            state = await agents.RunState.from_json(outer, paused.to_state().to_json())
            gate.approve(gate.approvals[0].id)
            if is_rejected:
                state.reject(state.get_interruptions()[0])
            assert await pending.answer(gate, state) == []
            return (await agents.Runner.run(outer, state)).final_output

    assert ("deleted w1" in asyncio.run(run())) != is_rejected


def openai_agents_with_one_call_id(gate, tools, workspaces, parent_ids="ab"):
    """An agent that calls two others, with the call ids `parent_ids`. Each of those calls its tool,
    with the call id `c`.
    """
    agents = import_module("agents")

    def inner(name, tool, workspace):
        model = models.openai_agents(lambda _: {"c": ("delete", {"workspace": workspace})})
        return agents.Agent(name, model=model, tools=[tool]).as_tool(name, "Tidies up")

    model = models.openai_agents(
        lambda _: {id: (name, {"input": "go"}) for id, name in zip(parent_ids, "ab", strict=True)}
    )
    outer = agents.Agent("outer", model=model, tools=list(map(inner, "ab", tools, workspaces, strict=True)))

    async def run(stored=None):
        """Returns what to store, the interruptions that were left to the app, and the output."""
        from approval_client.openai_agents import PendingApprovals

        state, calls = json.loads(stored) if stored else (None, {})
        with PendingApprovals(calls) as pending:
            state = state and await agents.RunState.from_json(outer, state)
            others = await pending.answer(gate, state) if state else []
            result = await agents.Runner.run(outer, state or "go")
        return json.dumps([result.to_state().to_json(), pending]), others, result.final_output

    return lambda stored=None: asyncio.run(run(stored))


def states(gate):
    return [proto.ApprovalState.Name(one.state).removeprefix("APPROVAL_STATE_") for one in gate.approvals]


def test_openai_agents_that_reuse_a_call_id_each_resume_after_their_approval():
    gated = import_module("approval_client.openai_agents").gated
    gate = AsyncFakeGate()
    run = openai_agents_with_one_call_id(gate, [gated(gate, deletion)(delete)] * 2, ["w1", "w2"])
    stored, _, _ = run()
    gate.approve(gate.approvals[0].id)
    stored, others, _ = run(stored)
    assert others == [] and states(gate) == ["CONSUMED", "PENDING"]
    gate.approve(gate.approvals[1].id)
    _, _, output = run(stored)
    assert "deleted w1" in output and "deleted w2" in output and states(gate) == ["CONSUMED"] * 2


@pytest.mark.parametrize(
    ("decisions", "is_lost"), [([["w1"], ["w2"]], True), ([["w2"], ["w1"]], False), ([["w1", "w2"]], False)]
)
def test_openai_parent_that_shares_a_call_id_cannot_resume_after_that_call(decisions, is_lost):
    agents = import_module("agents")
    from approval_client.openai_agents import gated

    gate = AsyncFakeGate()
    run = openai_agents_with_one_call_id(gate, [gated(gate, deletion)(delete)] * 2, ["w1", "w2"], parent_ids="cd")
    stored, _, _ = run()
    ids = {one.workspace_id: one.id for one in gate.approvals}
    with pytest.raises(agents.UserError, match="does not match a restored tool call") if is_lost else nullcontext():
        for workspaces in decisions:
            for workspace in workspaces:
                gate.approve(ids[workspace])
            stored, _, _ = run(stored)
    assert sorted(states(gate)) == ["APPROVED" if is_lost else "CONSUMED", "CONSUMED"]


def test_openai_agents_that_reuse_a_call_id_and_its_arguments_use_their_own_approvals():
    gated = import_module("approval_client.openai_agents").gated
    gate = AsyncFakeGate()
    operations = deletion, lambda workspace: replace(deletion(workspace), namespace="acme")
    run = openai_agents_with_one_call_id(gate, [gated(gate, one)(delete) for one in operations], ["w1", "w1"])
    stored, _, _ = run()
    for approval in gate.approvals:
        gate.approve(approval.id)
    run(stored)
    assert states(gate) == ["CONSUMED"] * 2


@pytest.mark.parametrize("needs_approval", [(True, False), (False, True)])
@pytest.mark.parametrize("second_workspace", ["w1", "w2"])
def test_reused_call_id_never_lifts_the_approval_of_the_app(needs_approval, second_workspace):
    gated = import_module("approval_client.openai_agents").gated
    gate = AsyncFakeGate()
    tools = [gated(gate, deletion, needs_approval=needs)(delete) for needs in needs_approval]
    run = openai_agents_with_one_call_id(gate, tools, ["w1", second_workspace])
    stored, _, _ = run()
    for approval in gate.approvals:
        gate.approve(approval.id)
    guarded = needs_approval.index(True)
    for _ in range(2):
        stored, others, output = run(stored)
        assert output is None and "ab"[guarded] in [other.agent.name for other in others]
    assert ["w1", second_workspace][guarded] in [
        one.workspace_id for one in gate.approvals if one.state == proto.APPROVAL_STATE_APPROVED
    ]


def test_snippet_of_google_adk_resumes_all_parallel_agents():
    agents = import_module("google.adk.agents")
    from google.adk.apps import App, ResumabilityConfig
    from google.adk.runners import InMemoryRunner
    from google.genai.types import Content

    from approval_client.google_adk import gated, resume_answers

    gate = AsyncFakeGate()

    def inner(workspace):
        model = models.google_adk(lambda _: {workspace: ("delete", {"workspace": workspace})})
        return agents.LlmAgent(name=workspace, model=model, tools=[gated(gate, deletion)(delete)])

    outer = agents.ParallelAgent(name="outer", sub_agents=[inner("w1"), inner("w2")])
    app = App(name="app", root_agent=outer, resumability_config=ResumabilityConfig(is_resumable=True))
    runner = InMemoryRunner(app=app)
    _, resume = pages.snippets(pages.FRAMEWORKS, "Google ADK")

    async def run():
        session = await runner.session_service.create_session(app_name="app", user_id="sam")
        await runner.run_debug("go", user_id="sam", session_id=session.id, quiet=True)
        for approval in gate.approvals:
            gate.approve(approval.id)
        names = {
            "Content": Content,
            "gate": gate,
            "resume_answers": resume_answers,
            "runner": runner,
            "session": session,
        }
        await eval(compile(resume, "snippet", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)

    asyncio.run(run())
    assert states(gate) == ["CONSUMED"] * 2


@pytest.mark.parametrize("scene", ["agent_as_tool", "graph", "swarm", "name_from_the_model"])
def test_strands_tells_the_pauses_of_nested_agents_from_the_apps(scene, forks, tmp_path):
    program = Path(__file__).with_name("nested_strands.py")
    with forks("strands").start(program.read_text(), tmp_path, program, scene) as lines:
        assert list(lines)[-1] == "ended 0"


@pytest.mark.parametrize("scene", ["graph", "swarm"])
def test_strands_loses_a_call_that_is_nested_in_a_graph_only_after_a_restart(scene, forks, tmp_path):
    program = Path(__file__).with_name("nested_strands.py")
    with forks("strands").start(program.read_text(), tmp_path, program, scene, "in_graph") as lines:
        assert list(lines)[-1] == "ended 0"
