#!/usr/bin/env bash
# google-adk 2.17.1 runs two agents in parallel, and each asks a person to confirm its order.
# The person confirms both, and the app sends the two answers in one message.
# One expects both orders to be placed, as they are if each answer has its own message.
# Instead only the first agent resumes. The run ends without an error, and the second order is never
# placed (seen on 2026-12-31). A `Workflow` with two branches behaves like a `ParallelAgent`.
# This hurts apps that collect decisions and resume a run once.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install -q --no-compile --disable-pip-version-check google-adk==2.17.1 google-genai==3.12.0 pydantic==2.14.4

cat > order.py <<'PY'
import asyncio

from google.adk import Workflow
from google.adk.agents import LlmAgent, ParallelAgent
from google.adk.apps import App, ResumabilityConfig
from google.adk.models import BaseLlm, LlmResponse
from google.adk.runners import InMemoryRunner
from google.adk.tools import FunctionTool
from google.adk.workflow import JoinNode
from google.genai.types import Content, FunctionResponse, Part

ordered = []


class Script(BaseLlm):
    """Orders its item, then says "done"."""

    item: str

    async def generate_content_async(self, request, stream=False):
        has_result = request.contents[-1].parts[0].function_response
        part = Part(text="done") if has_result else Part.from_function_call(name="order", args={"item": self.item})
        yield LlmResponse(content=Content(role="model", parts=[part]))


def order(item: str) -> str:
    """Order an item."""
    ordered.append(item)
    return "ordered"


def buyers():
    tool = FunctionTool(order, require_confirmation=True)
    return [LlmAgent(name=item, model=Script(model="script", item=item), tools=[tool]) for item in ("screws", "nails")]


async def confirm_both(root, in_one_message):
    ordered.clear()
    runner = InMemoryRunner(app=App(name="shop", root_agent=root, resumability_config=ResumabilityConfig(is_resumable=True)))
    session = await runner.session_service.create_session(app_name="shop", user_id="sam")

    async def send(parts):
        events = runner.run_async(user_id="sam", session_id=session.id, new_message=Content(role="user", parts=parts))
        return [call async for event in events for call in event.get_function_calls()]

    questions = [call for call in await send([Part(text="Order")]) if call.name == "adk_request_confirmation"]
    answers = [Part(function_response=FunctionResponse(id=one.id, name=one.name, response={"confirmed": True})) for one in questions]
    messages = [answers] if in_one_message else [[answer] for answer in answers]
    for parts in messages:
        await send(parts)
    print(f"{type(root).__name__}: {len(answers)} confirmed in {len(messages)} message(s), {len(ordered)} ordered")


async def main():
    for in_one_message in False, True:
        await confirm_both(ParallelAgent(name="all", sub_agents=buyers()), in_one_message)
        await confirm_both(Workflow(name="all", edges=[("START", tuple(buyers()), JoinNode(name="end"))]), in_one_message)


asyncio.run(main())
PY

expected='ParallelAgent: 2 confirmed in 2 message(s), 2 ordered
Workflow: 2 confirmed in 2 message(s), 2 ordered
ParallelAgent: 2 confirmed in 1 message(s), 1 ordered
Workflow: 2 confirmed in 1 message(s), 1 ordered'
actual=$(env/bin/python order.py 2> log || cat log >&2)
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
