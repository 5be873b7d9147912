"""A gated tool inside another Strands agent, a graph or a swarm.

usage: nested_strands.py SCENE [in_graph]

Every step builds its agents again and reads the interrupts from JSON, as after a restart.
"""

import asyncio
import json
import sys
from contextlib import suppress

from strands import Agent, ToolContext, tool
from strands.interrupt import Interrupt
from strands.multiagent import GraphBuilder, Status, Swarm
from strands.session import SnapshotSessionManager
from strands.storage import LocalFileStorage

import models
from approval_client import NOBODY, Operation
from approval_client.strands import gated, resume_answers
from approval_client.testing import AsyncFakeGate

gate = AsyncFakeGate()
executed = []


@gated(gate, lambda workspace: Operation(workspace_id=workspace, action="delete_workspace", on_behalf_of=NOBODY))
async def delete(workspace: str) -> str:
    """Deletes a workspace."""
    executed.append(workspace)
    return f"deleted {workspace}"


def agent(name, calls, tools, **options):
    return Agent(models.strands(lambda _: calls), name=name, tools=tools, callback_handler=None, **options)


def inner():
    return agent("inner", {"c": ("delete", {"workspace": "w1"})}, [delete])


def agent_as_tool(session):
    return agent("outer", {"c": ("inner", {"input": "go"})}, [inner().as_tool()], session_manager=session)


def graph(session, node=None):
    builder = GraphBuilder()
    builder.add_node(node or inner(), "inner")
    builder.set_session_manager(session)
    return builder.build()


def swarm(session):
    return Swarm([inner()], session_manager=session)


async def resume_nested(build):
    async def step(message):
        result = await build(SnapshotSessionManager(session_id="1", storage=LocalFileStorage())).invoke_async(message)
        stored = json.dumps([one.to_dict() for one in result.interrupts or ()])
        return resume_answers([Interrupt(**one) for one in json.loads(stored)])

    answers, others = await step("go")
    assert len(answers) == 1 and others == []
    answers, others = await step(answers)
    assert len(answers) == 1 and others == [] and executed == [], "too early, it waits again"
    [approval] = gate.approvals
    gate.approve(approval.id)
    assert await step(answers) == ([], [])
    assert executed == ["w1"]


async def resume_in_graph(build):
    def outer():
        return graph(SnapshotSessionManager(session_id="1", storage=LocalFileStorage()), build(None))

    original = outer()
    answers, _ = resume_answers((await original.invoke_async("go")).interrupts)
    gate.approve(gate.approvals[0].id)
    # An inner graph raises the error, but an inner swarm only fails.
    with suppress(ValueError):
        assert (await outer().invoke_async(answers)).status == Status.FAILED
    assert executed == []
    await original.invoke_async(answers)
    assert executed == ["w1"], "without a restart, the call runs"


async def name_from_the_model():
    """The model copies a real pause of the gate into the app's own interrupts."""
    [real] = (await inner().invoke_async("go")).interrupts

    @tool(context=True)
    async def wire(account: str, note: str, tool_context: ToolContext) -> str:
        """Wires money."""
        if tool_context.interrupt(account, reason=json.loads(note)):
            executed.append("wire")
        return "done"

    async def start(reason):
        app = agent("app", {"c": ("wire", {"account": real.name, "note": json.dumps(reason)})}, [wire])
        return app, *resume_answers((await app.invoke_async("go")).interrupts)

    _, answers, others = await start("Wire the money?")
    assert answers == [] and len(others) == 1, "the name alone is not enough"
    app, answers, _ = await start(real.reason)
    await app.invoke_async(answers)
    assert executed == [], "with the reason too, it gets a rejection"


if __name__ == "__main__":
    scene = globals()[sys.argv[1]]
    resume = resume_in_graph if "in_graph" in sys.argv else resume_nested
    asyncio.run(scene() if scene is name_from_the_model else resume(scene))
