#!/usr/bin/env bash
# langgraph 1.3.6 interrupts a graph to ask a person, and takes the answer by the interrupt's id.
# While an order waits, the user sends another message on the same thread. Then the person says yes.
# One expects the order to be placed, or an error that the interrupt no longer exists.
# Instead the new input discards the waiting task, and the answer returns normally without running
# anything (seen on 2026-12-30).
# This hurts chats in which an approval takes a while: the person said yes, and nobody learns that
# nothing happened.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install -q --no-compile --disable-pip-version-check langgraph==1.3.6 langchain-core==1.9.5

cat > chat.py <<'PY'
from typing import TypedDict

from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import StateGraph
from langgraph.types import Command, interrupt


class Chat(TypedDict):
    message: str
    orders: int


def reply(chat: Chat):
    if chat["message"] == "Order screws" and interrupt("Really?"):
        return {"orders": chat["orders"] + 1}
    return {}


for messages in ([], ["Any news?"]):
    graph = StateGraph(Chat).add_node(reply).set_entry_point("reply").compile(InMemorySaver())
    thread = {"configurable": {"thread_id": "1"}}
    (question,) = graph.invoke({"message": "Order screws", "orders": 0}, thread)["__interrupt__"]
    for message in messages:
        graph.invoke({"message": message}, thread)
    ended = graph.invoke(Command(resume={question.id: True}), thread)
    print(f"messages during the wait: {len(messages)}, orders: {ended['orders']}")
PY

expected='messages during the wait: 0, orders: 1
messages during the wait: 1, orders: 0'
actual=$(env/bin/python chat.py)
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
