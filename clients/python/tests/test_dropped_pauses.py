"""LangGraph drops a pause if the user writes while a call waits."""

from uuid import uuid4

import pytest
from langchain.agents import create_agent
from langchain_core.language_models.fake_chat_models import GenericFakeChatModel
from langchain_core.messages import AIMessage, ToolMessage
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.types import Command

from approval_client import NOBODY, Gate, Operation
from approval_client.langgraph import PauseDropped, gated, resume_answers
from servers import RUN

CONFIG = {"configurable": {"thread_id": "1"}}


class Scripted(GenericFakeChatModel):
    def bind_tools(self, *_, **__):
        return self


def call(name, workspace):
    """All calls have the same id, as with some real models."""
    return AIMessage("", tool_calls=[{"name": name, "args": {"workspace": workspace}, "id": "c"}])


def deletion(workspace):
    return Operation(workspace_id=workspace, action="delete_workspace", on_behalf_of=NOBODY)


class Chat:
    """A conversation whose first call waits for approvers."""

    def __init__(self):
        self.gate = Gate(RUN["authority"], RUN["tokens"]["backend"])
        self.workspace = str(uuid4())
        self.deleted = []
        self.model = Scripted(messages=iter(()))

        def delete(workspace: str) -> None:
            """Deletes a workspace."""
            self.deleted.append(workspace)

        def status(workspace: str) -> None:
            """Needs no approval."""

        self.agent = create_agent(
            self.model, [gated(self.gate, deletion)(delete), status], checkpointer=InMemorySaver()
        )
        self.write("Delete it", call("delete", self.workspace))

    def write(self, text, *replies):
        self.model.messages = iter([*replies, "Done."])
        self.agent.invoke({"messages": [("user", text)]}, CONFIG)

    def resume(self):
        answers, _ = resume_answers(self.agent.get_state(CONFIG))
        if answers:
            self.agent.invoke(Command(resume=answers), CONFIG)


@pytest.mark.parametrize("calls_another_tool", [False, True])
def test_dropped_pause_is_an_error_until_the_call_has_a_result(calls_another_tool, approver):
    chat = Chat()
    chat.write("Any news?", *([call("status", chat.workspace)] if calls_another_tool else []))
    approver.decide_newest(chat.workspace)
    with pytest.raises(PauseDropped, match=r"before delete \(call c\) had a result.*may have run"):
        chat.resume()
    chat.agent.update_state(CONFIG, {"messages": [ToolMessage("cancelled", tool_call_id="c")]})
    chat.resume()
    assert chat.deleted == []


def test_repeated_call_replaces_the_dropped_one(approver):
    chat = Chat()
    chat.write("Any news?", call("delete", chat.workspace))
    approver.decide_newest(chat.workspace)
    chat.resume()
    chat.resume()
    assert chat.deleted == [chat.workspace]


def test_dropped_pause_does_not_block_a_newer_one(approver):
    chat = Chat()
    other = str(uuid4())
    chat.write("Delete the other one, too", call("delete", other))
    approver.decide_newest(other)
    chat.resume()
    assert chat.deleted == [other]


def test_withdrawing_and_resuming_makes_room_for_a_new_message(approver):
    chat = Chat()
    chat.gate.withdraw_approval(approver.approvals(chat.workspace)[0].id)
    chat.resume()
    chat.write("Any news?")
    chat.resume()
    assert chat.deleted == []
