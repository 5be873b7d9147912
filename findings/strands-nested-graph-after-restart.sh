#!/usr/bin/env bash
# A tool of a Strands agent (strands-agents 1.70.0) interrupts the run, and the outermost graph has a session manager.
# A graph accepts another graph or a swarm as a node, so one expects such a run to resume from its session, as a flat graph does.
# It resumes only with the original objects. Once they are built again, a nested graph raises a ValueError, and a
# nested swarm ends as failed (seen on 2026-12-31). In both cases, the tool never gets its answer.
# This hurts agents that wait for people: they pass every test without a restart, and lose the call at the next deployment.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install -q --no-compile --disable-pip-version-check strands-agents==1.70.0

cat > nested.py <<'PY'
import logging
import uuid
import warnings

from strands import Agent, ToolContext, tool
from strands.models import Model
from strands.multiagent import GraphBuilder, Swarm
from strands.session import SnapshotSessionManager
from strands.storage import LocalFileStorage

logging.disable()
warnings.simplefilter("ignore")
answers = []


@tool(context=True)
def delete(tool_context: ToolContext) -> str:
    """Deletes a workspace."""
    answers.append(tool_context.interrupt("confirm"))
    return "deleted"


class Scripted(Model):
    """Calls the tool once, and then says that it is done."""

    get_config = update_config = structured_output = lambda *_, **__: {}

    async def stream(self, messages, *_, **__):
        has_result = "toolResult" in messages[-1]["content"][0]
        yield {"messageStart": {"role": "assistant"}}
        if not has_result:
            yield {"contentBlockStart": {"start": {"toolUse": {"toolUseId": "c1", "name": "delete"}}}}
        yield {"contentBlockDelta": {"delta": {"text": "done"} if has_result else {"toolUse": {"input": "{}"}}}}
        yield {"contentBlockStop": {}}
        yield {"messageStop": {"stopReason": "end_turn" if has_result else "tool_use"}}


def agent():
    return Agent(Scripted(), name="worker", tools=[delete], callback_handler=None)


def graph(node, session_id=None):
    builder = GraphBuilder()
    builder.add_node(node, "node")
    if session_id:
        builder.set_session_manager(SnapshotSessionManager(session_id, storage=LocalFileStorage()))
    return builder.build()


for name, node in {"agent": agent, "graph": lambda: graph(agent()), "swarm": lambda: Swarm([agent()])}.items():
    for objects in "original", "rebuilt":
        answers.clear()
        session_id = str(uuid.uuid4())
        outer = graph(node(), session_id)
        [interrupt] = outer("go").interrupts
        if objects == "rebuilt":
            outer = graph(node(), session_id)
        try:
            ending = outer([{"interruptResponse": {"interruptId": interrupt.id, "response": "yes"}}]).status.value
        except ValueError:
            ending = "ValueError"
        print(f"{name} in a graph, {objects}: {ending}, answers {answers}")
PY

expected="agent in a graph, original: completed, answers ['yes']
agent in a graph, rebuilt: completed, answers ['yes']
graph in a graph, original: completed, answers ['yes']
graph in a graph, rebuilt: ValueError, answers []
swarm in a graph, original: completed, answers ['yes']
swarm in a graph, rebuilt: failed, answers []"
actual=$(env/bin/python nested.py)
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
