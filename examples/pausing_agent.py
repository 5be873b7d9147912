"""An agent that waits for approvers. If it is stopped while it waits, the next one goes on.

    pip install ./clients/python pydantic-ai-slim
    python examples/pausing_agent.py "Delete the workspace w1"      # waits until somebody decides
    python examples/pausing_agent.py                                # goes on after a restart

It needs the variables of `make run`. MODEL names the model, for example "openai:gpt-5". Without it, a scripted one deletes the workspace
that the last word names.
"""

import asyncio
import os
import sqlite3
import sys

from pydantic import TypeAdapter
from pydantic_ai import (
    Agent,
    AgentRunResult,
    DeferredToolRequests,
    ModelMessagesTypeAdapter,
    ModelResponse,
    TextPart,
    ToolCallPart,
    UserPromptPart,
)
from pydantic_ai.models.function import FunctionModel

from approval_client import AsyncGate, Operation, proto
from approval_client.pydantic_ai import Gated, resume_answers

gate = AsyncGate(os.environ["APPROVAL_AUTHORITY_SERVER"], os.environ["BACKEND_TOKEN_FILE"])


def deletion(workspace: str) -> Operation:
    return Operation(workspace_id=workspace, action="delete_workspace", on_behalf_of="sam@example.com")


def scripted(messages: list, _: object) -> ModelResponse:
    """Stands in for a model."""
    last = messages[-1].parts[-1]
    if isinstance(last, UserPromptPart):
        return ModelResponse(parts=[ToolCallPart("delete_workspace", {"workspace": str(last.content).split()[-1]})])
    return ModelResponse(parts=[TextPart("Done.")])


agent = Agent(
    os.environ.get("MODEL") or FunctionModel(scripted),
    output_type=[str, DeferredToolRequests],
    capabilities=[Gated(gate, {"delete_workspace": deletion})],
)


@agent.tool_plain
def delete_workspace(workspace: str) -> str:
    """Deletes a workspace for good."""
    print(f"deleted {workspace}", flush=True)
    return "deleted"


store = sqlite3.connect("paused-agents.db", isolation_level=None)
store.execute(
    "CREATE TABLE IF NOT EXISTS paused (approval TEXT PRIMARY KEY, messages TEXT, requests TEXT, run_id TEXT)"
)
requests_type = TypeAdapter(DeferredToolRequests)


def end_or_pause(result: AgentRunResult) -> None:
    """Prints the answer, or stores the run under the approvals for which it waits."""
    if not isinstance(result.output, DeferredToolRequests):
        print(result.output, flush=True)
        return
    run = (result.all_messages_json().decode(), requests_type.dump_json(result.output).decode(), result.run_id)
    answers, others = resume_answers(result.output, result.run_id)
    if others:
        # If you add tools that pause by themselves, ask your user and add the answers in `resume`.
        sys.exit(f"this example cannot answer for {', '.join(call.tool_name for call in others)}")
    for about in answers.metadata.values():
        store.execute("INSERT OR REPLACE INTO paused VALUES (?, ?, ?, ?)", (about["approval"], *run))
        print(f"{about['title']} is waiting for an approver: {about['url'] or about['approval']}", flush=True)


async def resume(approval_id: str) -> None:
    """Resumes the run that waits for an approval, if any. It pauses again while that is pending."""
    run = store.execute("SELECT messages, requests, run_id FROM paused WHERE approval = ?", (approval_id,)).fetchone()
    if not run:
        return
    messages, requests, run_id = run
    answers, _ = resume_answers(requests_type.validate_json(requests), run_id)
    result = await agent.run(
        message_history=ModelMessagesTypeAdapter.validate_json(messages), deferred_tool_results=answers
    )
    # Until here, a restart would resume the same run again. The tool would not be executed twice.
    store.execute("DELETE FROM paused WHERE run_id = ?", (run_id,))
    end_or_pause(result)


async def main() -> None:
    if sys.argv[1:]:
        end_or_pause(await agent.run(sys.argv[1]))
    # First come the pending approvals, then a bookmark, then all events. The subscription reconnects by itself.
    async for message, _ in gate.subscribe(proto.WatchApprovalsRequest(start=proto.WATCH_START_PENDING)):
        if isinstance(message, proto.Bookmark):
            # Some may have been decided while nobody was here.
            for (approval_id,) in store.execute("SELECT approval FROM paused").fetchall():
                await resume(approval_id)
        elif isinstance(message, proto.Event) and message.HasField("approval"):
            if message.approval.state != proto.APPROVAL_STATE_PENDING:
                await resume(message.approval.id)
        if not store.execute("SELECT 1 FROM paused").fetchone():
            return


asyncio.run(main())
