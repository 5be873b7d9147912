"""An agent for each framework. Its scripted model calls gated tools, and another one beside them.

usage: pausing_agents.py FRAMEWORK begin|go_on MESSAGE...

A message names workspaces: for `w1+w2`, the model calls the gated tool twice in one message.
`begin` starts a run for each message, and prints the approvals for which it waits. `go_on` resumes
each run in another process, and prints the same, or the results of the tools. The file `executed`
has a line for each executed call. At the end of its step, the process kills itself.
"""

import asyncio
import json
import os
import signal
import sys
from pathlib import Path

import models
from approval_client import NOBODY, AsyncGate, Operation
from servers import RUN

gate = AsyncGate(RUN["authority"], RUN["tokens"]["backend"])


def execute(what: str) -> str:
    with Path("executed").open("a") as executed:
        print(what, file=executed)
    return what


def operation(workspace: str, **_: object) -> Operation:
    action = "brief" if workspace.startswith("brief") else "delete_workspace"
    return Operation(workspace_id=workspace, action=action, on_behalf_of=NOBODY)


async def delete(workspace: str, days: float, note: str = "none") -> str:
    """Deletes a workspace."""
    return execute(workspace)


async def other(workspace: str) -> str:
    """Needs no approval."""
    return execute(f"beside {workspace}")


def calls(message: str) -> dict[str, tuple[str, dict[str, object]]]:
    gated = {f"delete-{name}": ("delete", {"workspace": name, "days": 3}) for name in message.split("+")}
    return {**gated, "other": ("other", {"workspace": message})}


# Each function starts a run or resumes a saved one. It returns either the approvals that the run
# waits for and the state to save, or no approvals and the tool results.


async def langgraph(message, saved):
    from langchain.agents import create_agent
    from langgraph.checkpoint.sqlite.aio import AsyncSqliteSaver
    from langgraph.types import Command

    from approval_client.langgraph import gated, resume_answers

    config = {"configurable": {"thread_id": message}}
    async with AsyncSqliteSaver.from_conn_string("checkpoints") as saver:
        agent = create_agent(models.langgraph(calls), [gated(gate, operation)(delete), other], checkpointer=saver)
        start = {"messages": [("user", message)]}
        if saved:
            answers, others = resume_answers(await agent.aget_state(config))
            assert not others
            start = Command(resume=answers)
        ended = await agent.ainvoke(start, config)
    if interrupts := ended.get("__interrupt__"):
        return [interrupt.value["approval"] for interrupt in interrupts], True
    return [], ended["messages"][-1].content


async def openai_agents(message, saved):
    from agents import Agent, Runner, RunState, function_tool

    from approval_client.openai_agents import PendingApprovals, gated

    tools = [gated(gate, operation)(delete), function_tool(other)]
    agent = Agent("agent", model=models.openai_agents(calls), tools=tools)
    with PendingApprovals(saved[1] if saved else {}) as pending_approvals:
        if saved:
            message = await RunState.from_json(agent, saved[0])
            assert not await pending_approvals.answer(gate, message)
        result = await Runner.run(agent, message)
    if result.interruptions:
        waits = [call["approval"] for one in result.interruptions for call in pending_approvals[one.call_id]]
        return waits, [result.to_state().to_json(), pending_approvals]
    return [], result.final_output


async def pydantic_ai(message, saved):
    from pydantic import TypeAdapter
    from pydantic_ai import Agent, DeferredToolRequests, ModelMessagesTypeAdapter

    from approval_client.pydantic_ai import Gated, resume_answers

    gates = [Gated(gate, {"delete": operation})]
    kinds, kind = [str, DeferredToolRequests], TypeAdapter(DeferredToolRequests)
    agent = Agent(models.pydantic_ai(calls), output_type=kinds, tools=[delete, other], capabilities=gates)
    if saved:
        requests = kind.validate_python(saved[1])
        result = await agent.run(
            message_history=ModelMessagesTypeAdapter.validate_python(saved[0]),
            deferred_tool_results=resume_answers(requests, saved[2])[0],
        )
    else:
        result = await agent.run(message)
    if isinstance(result.output, DeferredToolRequests):
        state = [json.loads(result.all_messages_json()), kind.dump_python(result.output, mode="json"), result.run_id]
        return [about["approval"] for about in result.output.metadata.values()], state
    return [], result.output


async def google_adk(message, saved):
    from google.adk.agents import LlmAgent
    from google.adk.apps import App, ResumabilityConfig
    from google.adk.runners import Runner
    from google.adk.sessions.sqlite_session_service import SqliteSessionService
    from google.genai import types

    from approval_client.google_adk import gated, pending_calls, resume_answers

    agent = LlmAgent(name="agent", model=models.google_adk(calls), tools=[gated(gate, operation)(delete), other])
    app = App(name="app", root_agent=agent, resumability_config=ResumabilityConfig(is_resumable=True))
    runner = Runner(app=app, session_service=SqliteSessionService("sessions"), auto_create_session=True)
    sent, text = types.Content(role="user", parts=[types.Part(text=message)]), ""
    if saved:
        session = await runner.session_service.get_session(app_name="app", user_id="sam", session_id=message)
        answers, _ = await resume_answers(gate, session)
        sent = answers and types.Content(role="user", parts=answers)
    if sent:
        async for event in runner.run_async(user_id="sam", session_id=message, new_message=sent):
            text = next((part.text for part in event.content.parts if part.text), text) if event.content else text
    session = await runner.session_service.get_session(app_name="app", user_id="sam", session_id=message)
    return [payload["approval"] for payload in pending_calls(session).values()], text or True


async def agent_framework(message, saved):
    from agent_framework import Agent, AgentSession, Content, Message, tool

    from approval_client.agent_framework import Gated, resume_answers

    gates = [Gated(gate, {"delete": operation})]
    agent = Agent(models.agent_framework(calls), tools=[tool(delete), tool(other)], middleware=gates)
    session = AgentSession.from_dict(saved[0]) if saved else agent.create_session()
    if saved:
        requests = [Content.from_dict(request) for request in saved[1]]
        message = Message("user", resume_answers(requests)[0])
    result = await agent.run(message, session=session)
    if requests := result.user_input_requests:
        state = [session.to_dict(), [request.to_dict() for request in requests]]
        return [request.additional_properties["approval"] for request in requests], state
    return [], result.text


async def strands(message, saved):
    from strands import Agent, tool
    from strands.interrupt import Interrupt
    from strands.session import SnapshotSessionManager
    from strands.storage import LocalFileStorage

    from approval_client.strands import gated, resume_answers

    sessions = SnapshotSessionManager(session_id=message.replace("+", "-"), storage=LocalFileStorage())
    tools = [gated(gate, operation)(delete), tool(other)]
    agent = Agent(models.strands(calls), tools=tools, session_manager=sessions, callback_handler=None)
    if saved:
        message, _ = resume_answers([Interrupt(**one) for one in saved])
    try:
        result = await agent.invoke_async(message)
    except ValueError as ended:  # Strands resumes a run only while it is interrupted.
        return [], str(ended)
    if result.stop_reason == "interrupt":
        return [one.reason["approval"] for one in result.interrupts], [one.to_dict() for one in result.interrupts]
    return [], str(result)


async def mcp(message, saved):
    """The client repeats each call, and the server asks it to show the approval's page. There is no
    model.
    """
    from mcp import Client
    from mcp.server.mcpserver import MCPServer
    from mcp.types import ElicitResult

    from approval_client.mcp import gated

    async def show(*_):
        return ElicitResult(action="accept")

    server = MCPServer("workspaces")
    server.tool()(gated(gate, operation)(delete))
    if not saved:
        await other(message)
    waits, results = {}, []
    async with Client(server, elicitation_callback=show) as client:
        for id, (name, arguments) in calls(message).items():
            if name == "other":
                continue
            answers = {"input_responses": {saved[id]: ElicitResult(action="accept")}} if saved else {}
            result = await client.session.call_tool(name, arguments, allow_input_required=True, **answers)
            if requests := getattr(result, "input_requests", None):
                ((waits[id], request),) = requests.items()
                assert request.params.url.endswith(waits[id].replace("approval-", "/approvals/"))
            else:
                results.append(result.content[0].text)
    return [page.removeprefix("approval-") for page in waits.values()], waits or results


async def main(framework: str, step: str, *messages: str) -> None:
    outputs = {}
    for message in messages:
        file = Path(f"{message}.json")
        saved = json.loads(file.read_text()) if step == "go_on" else None
        waits, result = await globals()[framework](message, saved)
        if waits:
            file.write_text(json.dumps(result))
        outputs[message] = waits or result
    print("\noutputs", json.dumps(outputs), flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
    os.kill(os.getpid(), signal.SIGKILL)
