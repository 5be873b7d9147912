#!/usr/bin/env bash
# agent-framework-core 1.26.0 ends a run with a request if a tool needs a person's approval.
# While an order of screws waits, the user asks for nails in the same session, which need one too.
# Then the person approves the screws.
# One expects the screws to be ordered, as they are if the second message calls no tool.
# Instead the second request has replaced the first. The run returns normally and orders nothing,
# and a warning in the log says that the request was retained for a retry. A retry orders nothing
# either (seen on 2026-12-30).
# This hurts chats in which users keep working while an approval waits.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install -q --no-compile --disable-pip-version-check agent-framework-core==1.26.0

cat > order.py <<'PY'
import asyncio

from agent_framework import Agent, BaseChatClient, ChatResponse, Content, FunctionInvocationLayer, Message, tool


class Script(FunctionInvocationLayer, BaseChatClient):
    """Calls the tool for "Order ITEM", and otherwise says "ok"."""

    async def _inner_get_response(self, *, messages, **_):
        verb, _, item = messages[-1].text.partition(" ")
        call = Content.from_function_call(f"call-{item}", "order", arguments={"item": item})
        return ChatResponse(messages=[Message("assistant", [call if verb == "Order" else Content.from_text("ok")])])


async def chat(second_message):
    ordered = []

    @tool(approval_mode="always_require")
    def order(item: str) -> str:
        """Orders an item."""
        ordered.append(item)
        return "ordered"

    agent = Agent(Script(), tools=[order])
    session = agent.create_session()
    (screws,) = (await agent.run("Order screws", session=session)).user_input_requests
    await agent.run(second_message, session=session)
    for _ in range(2):
        await agent.run(Message("user", [screws.to_function_approval_response(True)]), session=session)
    print(f"{second_message}:", ", ".join(ordered) or "nothing")


asyncio.run(chat("Any news?"))
asyncio.run(chat("Order nails"))
PY

expected='Any news?: screws
Order nails: nothing'
actual=$(env/bin/python order.py)
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
