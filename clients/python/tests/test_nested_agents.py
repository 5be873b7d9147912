"""The gate's pauses are recognised when they come from an agent inside another one."""

import asyncio

import pytest

import models
from approval_client import NOBODY, Operation
from approval_client.testing import AsyncFakeGate, FakeGate


def deletion(workspace):
    return Operation(workspace_id=workspace, action="delete_workspace", on_behalf_of=NOBODY)


def delete(workspace: str) -> str:
    """Deletes a workspace."""
    return f"deleted {workspace}"


def calls(_):
    return {"c": ("delete", {"workspace": "w1"})}


def test_synchronous_subgraph_resumes():
    agents = pytest.importorskip("langchain.agents")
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
    agents = pytest.importorskip("agents")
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
