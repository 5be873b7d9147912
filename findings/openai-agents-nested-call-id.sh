#!/usr/bin/env bash
# An agent (openai-agents 0.30.0) calls two sub-agents as tools, and the tool of each sub-agent needs approval.
# Each model numbers its calls from call_0. The SDK accepts that, so one expects that the approvals can come in any order.
# If the second is approved first, both tools run. In the other order, one runs, and the saved state of the
# paused run can no longer be loaded (seen on 2026-12-31). With different ids in the parent, both orders work.
# This hurts apps whose models don't generate unique call ids: the second call is lost, depending on who decides first.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install -q --no-compile --disable-pip-version-check openai-agents==0.30.0

cat > nested.py <<'PY'
import asyncio

import agents
from openai.types.responses import ResponseFunctionToolCall, ResponseOutputMessage, ResponseOutputText

agents.set_tracing_disabled(True)
executed = []


class Scripted(agents.Model):
    """Calls each tool once, and then says that it is done."""

    def __init__(self, prefix, *tools):
        self.calls = [
            ResponseFunctionToolCall(type="function_call", call_id=f"{prefix}_{n}", name=name, arguments='{"input": "go"}')
            for n, name in enumerate(tools)
        ]

    async def get_response(self, system_instructions, input, *_, **__):
        text = ResponseOutputText(type="output_text", text="done", annotations=[])
        done = ResponseOutputMessage(id="m", type="message", role="assistant", status="completed", content=[text])
        has_results = any("output" in item for item in input)
        return agents.ModelResponse(output=[done] if has_results else self.calls, usage=agents.Usage(), response_id=None)

    def stream_response(self, *_, **__):
        raise NotImplementedError


def sub_agent(name):
    @agents.function_tool(name_override=f"delete_{name}", needs_approval=True)
    def delete(input: str) -> str:
        executed.append(name)
        return "deleted"

    return agents.Agent(name, model=Scripted("call", delete.name), tools=[delete]).as_tool(name, "Tidies up")


async def run(prefix, order):
    executed.clear()
    parent = agents.Agent("parent", model=Scripted(prefix, "a", "b"), tools=[sub_agent("a"), sub_agent("b")])
    result = await agents.Runner.run(parent, "go")
    try:
        for name in order:
            state = await agents.RunState.from_json(parent, result.to_state().to_json())
            state.approve(next(one for one in state.get_interruptions() if one.name == f"delete_{name}"))
            result = await agents.Runner.run(parent, state)
        ending = result.final_output
    except agents.UserError as error:
        ending = error
    print(f"parent uses {prefix}_0, {order[0]} first: ran {executed}, {ending}")


for prefix, order in ("parent", "ab"), ("parent", "ba"), ("call", "ba"), ("call", "ab"):
    asyncio.run(run(prefix, order))
PY

expected="parent uses parent_0, a first: ran ['a', 'b'], done
parent uses parent_0, b first: ran ['b', 'a'], done
parent uses call_0, b first: ran ['b', 'a'], done
parent uses call_0, a first: ran ['a'], RunState completed tool invocation does not match a restored tool call and output."
actual=$(env/bin/python nested.py)
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
