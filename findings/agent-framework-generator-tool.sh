#!/usr/bin/env bash
# agent-framework-core 1.26.0 accepts a generator function as a tool, such as one that yields a line
# for each deleted file. One expects the framework to run the generator, or to refuse the tool.
# Instead it never starts the generator, and the call ends without an error. The model gets the
# generator's `repr` as the result, and so does function middleware (seen on 2027-01-03).
# This hurts agents that then announce the work as done, and middleware that records results.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install -q --no-compile --disable-pip-version-check agent-framework-core==1.26.0

cat > clean.py <<'PY'
import asyncio
import re

from agent_framework import Agent, BaseChatClient, ChatResponse, Content, FunctionInvocationLayer, Message

deleted = []


class Script(FunctionInvocationLayer, BaseChatClient):
    """Calls the tool, and then repeats its result."""

    async def _inner_get_response(self, *, messages, **_):
        last = messages[-1].contents[0]
        if last.type == "function_result":
            reply = Content.from_text(f"result: {last.result}\nerror: {last.exception}")
        else:
            reply = Content.from_function_call("call-1", "clean", arguments={"names": ["a.log"]})
        return ChatResponse(messages=[Message("assistant", [reply])])


async def clean(names: list[str]):
    """Deletes files, and reports each."""
    for name in names:
        deleted.append(name)
        yield f"deleted {name}"


response = asyncio.run(Agent(Script(), tools=[clean]).run("Clean up"))
print(re.sub("0x[0-9a-f]+", "ADDRESS", response.text))
print("deleted:", deleted)
PY

expected='result: "<async_generator object clean at ADDRESS>"
error: None
deleted: []'
actual=$(env/bin/python clean.py)
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
