"""One scenario for every framework: a run pauses both for the gate and for the app's own approval.

usage: app_approvals.py FRAMEWORK

Each agent has these tools, and works in a tenant's namespace:

- `delete` is gated.
- `wire` has the framework's approval. Where it can, it pauses with data that the model chose.
- `both` is gated, and has the framework's approval.
- `asks` is gated, and asks the app from inside the tool.
"""

import asyncio
import json
import sys
from dataclasses import replace
from uuid import uuid4

import models
from approval_client import NOBODY, AsyncGate, Operation, proto
from servers import RUN, Approver

NAMESPACE = "acme"
gate = AsyncGate(RUN["authority"], RUN["tokens"]["backend"])
approver = Approver()
executed = []


def operation(workspace: str, **_: object) -> Operation:
    return Operation(namespace=NAMESPACE, workspace_id=workspace, action="delete_workspace", on_behalf_of=NOBODY)


def execute(name: str) -> str:
    executed.append(name)
    return name


async def delete(workspace: str) -> str:
    """Deletes a workspace."""
    return execute("delete")


async def both(workspace: str) -> str:
    """Deletes a workspace."""
    return execute("both")


# Each function starts a run, and returns a function that resumes it as the guide does. That one
# takes the app's answer to the other pauses, or None for no answer, and returns those pauses. With
# `reject_gate`, the app rejects the gate's pauses instead.


async def langgraph(model):
    from langchain.agents import create_agent
    from langchain.agents.middleware import HumanInTheLoopMiddleware
    from langgraph.checkpoint.memory import InMemorySaver
    from langgraph.types import Command, interrupt

    from approval_client.langgraph import gated, resume_answers

    async def wire(note: str) -> str:
        """Wires money."""
        return execute("wire") if interrupt(json.loads(note)) else "rejected"

    async def asks(workspace: str) -> str:
        """Deletes a workspace."""
        return execute("asks") if interrupt("Sure?") else "rejected"

    tools = [wire, *map(gated(gate, operation), (delete, both, asks))]
    middleware = [HumanInTheLoopMiddleware({"both": True})]
    agent = create_agent(model, tools, middleware=middleware, checkpointer=InMemorySaver())
    config = {"configurable": {"thread_id": "1"}}
    await agent.ainvoke({"messages": [("user", "go")]}, config)

    async def resume(answer):
        answers, others = resume_answers(await agent.aget_state(config))
        for other in others if answer is not None else ():
            decisions = {"decisions": [{"type": "approve" if answer else "reject"}]}
            answers[other.id] = decisions if "action_requests" in other.value else answer
        if answers:
            await agent.ainvoke(Command(resume=answers), config)
        return others

    return resume


async def pydantic_ai(model):
    from pydantic_ai import Agent, ApprovalRequired, DeferredToolRequests, RunContext, Tool

    from approval_client.pydantic_ai import Gated, resume_answers

    async def wire(context: RunContext, note: str) -> str:
        if not context.tool_call_approved:
            raise ApprovalRequired(json.loads(note))
        return execute("wire")

    async def asks(context: RunContext, workspace: str) -> str:
        if not context.tool_call_approved:
            raise ApprovalRequired
        return execute("asks")

    tools = [delete, wire, asks, Tool(both, requires_approval=True)]
    gates = [Gated(gate, dict.fromkeys(("delete", "both", "asks"), operation))]
    agent = Agent(model, output_type=[str, DeferredToolRequests], tools=tools, capabilities=gates)
    result = await agent.run("go")

    async def resume(answer):
        nonlocal result
        if isinstance(result.output, str):
            return []
        answers, others = resume_answers(result.output, result.run_id)
        if answer is not None or not others:
            answers.approvals |= {other.tool_call_id: answer for other in others}
            result = await agent.run(message_history=result.all_messages(), deferred_tool_results=answers)
        return others

    return resume


async def openai_agents(model):
    from agents import Agent, Runner, RunState, function_tool

    from approval_client.openai_agents import PendingApprovals, gated

    @function_tool(needs_approval=True)
    async def wire(note: str) -> str:
        return execute("wire")

    tools = [wire, gated(gate, operation)(delete), gated(gate, operation, needs_approval=lambda *_: True)(both)]
    agent = Agent("agent", model=model, tools=tools)
    with PendingApprovals() as pending:
        result = await Runner.run(agent, "go")
    if "delete" in pending:  # As if an earlier call of the gated tool had used the same id.
        pending["wire"] = pending["delete"]

    async def resume(answer, reject_gate=False):
        nonlocal result
        if not result.interruptions:
            return []
        state = await RunState.from_json(agent, result.to_state().to_json())
        for interruption in state.get_interruptions() if reject_gate else ():
            state.reject(interruption)
        others = await pending.answer(gate, state)
        if answer is not None:
            for other in others:
                (state.approve if answer else state.reject)(other)
            assert await pending.answer(gate, state) == []
        with pending:
            result = await Runner.run(agent, state)
        return others

    return resume


async def google_adk(model):
    from google.adk.agents import LlmAgent
    from google.adk.apps import App, ResumabilityConfig
    from google.adk.runners import InMemoryRunner
    from google.adk.tools import FunctionTool, ToolContext
    from google.genai.types import Content, FunctionResponse, Part

    from approval_client.google_adk import gated, resume_answers

    def confirm(name, context, payload):
        if context.tool_confirmation:
            return execute(name) if context.tool_confirmation.confirmed else "rejected"
        context.request_confirmation(hint="Sure?", payload=payload)
        context.actions.skip_summarization = True
        return "waiting"

    async def wire(note: str, tool_context: ToolContext) -> str:
        return confirm("wire", tool_context, json.loads(note))

    async def asks(workspace: str, tool_context: ToolContext) -> str:
        return confirm("asks", tool_context, None)

    with_gate = gated(gate, operation)
    tools = [wire, with_gate(delete), with_gate(asks), FunctionTool(with_gate(both), require_confirmation=True)]
    agent = LlmAgent(name="agent", model=model, tools=tools)
    app = App(name="app", root_agent=agent, resumability_config=ResumabilityConfig(is_resumable=True))
    runner, ids = InMemoryRunner(app=app), {"user_id": "sam", "session_id": "1"}
    await runner.run_debug("go", quiet=True, **ids)

    async def resume(answer, reject_gate=False):
        answers, others = await resume_answers(gate, await runner.session_service.get_session(app_name="app", **ids))
        for part in answers if reject_gate else ():
            part.function_response.response["confirmed"] = False
        for other in others if answer is not None else ():
            response = FunctionResponse(id=other.id, name=other.name, response={"confirmed": answer})
            answers.append(Part(function_response=response))
        if answers:
            async for _ in runner.run_async(new_message=Content(role="user", parts=answers), **ids):
                pass
        return others

    return resume


async def strands(model):
    from strands import Agent, ToolContext, tool
    from strands.hooks import BeforeToolCallEvent

    from approval_client.strands import gated, resume_answers

    @tool(context=True)
    async def wire(note: str, tool_context: ToolContext) -> str:
        """Wires money."""
        return execute("wire") if tool_context.interrupt("confirm", json.loads(note)) else "rejected"

    async def asks(workspace: str, tool_context: ToolContext) -> str:
        """Deletes a workspace."""
        return execute("asks") if tool_context.interrupt("confirm") else "rejected"

    def confirm(event):
        if event.tool_use["name"] == "both" and not event.interrupt("confirm"):
            event.cancel_tool = "rejected"

    agent = Agent(model, tools=[wire, *map(gated(gate, operation), (delete, both, asks))], callback_handler=None)
    agent.hooks.add_callback(BeforeToolCallEvent, confirm)
    result = await agent.invoke_async("go")

    async def resume(answer):
        nonlocal result
        answers, others = resume_answers(result.interrupts or ())
        if answer is not None:
            answers += [{"interruptResponse": {"interruptId": other.id, "response": answer}} for other in others]
        if answers:
            result = await agent.invoke_async(answers)
        return others

    return resume


async def agent_framework(model):
    from agent_framework import Agent, Content, Message, function_middleware, tool

    from approval_client.agent_framework import Gated, resume_answers

    async def wire(note: str) -> str:
        return execute("wire")

    async def asks(workspace: str) -> str:
        return execute("asks")

    @function_middleware
    async def confirm(context, call_next):
        name, arguments = context.function.name, dict(context.arguments)
        if name not in ("wire", "asks") or context.metadata.get("approval_response"):
            return await call_next()
        id = context.metadata["function_call_occurrence_id"]
        call = Content.from_function_call(context.metadata["call_id"], name, arguments=arguments, id=id)
        note = json.loads(arguments.get("note", "{}"))
        context.result = Content.from_function_approval_request(id, call, additional_properties=note)

    middleware = [Gated(gate, dict.fromkeys(("delete", "both", "asks"), operation)), confirm]
    agent = Agent(model, tools=[delete, wire, asks, tool(both, approval_mode="always_require")], middleware=middleware)
    session = agent.create_session()
    result = await agent.run("go", session=session)

    async def resume(answer):
        nonlocal result
        answers, others = resume_answers(result.user_input_requests)
        if result.user_input_requests and (answer is not None or not others):
            answers += [other.to_function_approval_response(answer) for other in others]
            result = await agent.run(Message("user", answers), session=session)
        return others

    return resume


async def start(framework, *tools):
    """Starts a run that calls these tools. Before each resume, approvers approve all its requests."""
    executed.clear()
    workspace = str(uuid4())
    request = replace(operation(workspace), context={"workspace": workspace})
    approval = (await gate.prepare_approval(request)).approval
    # The model imitates the gate's pause with a real approval, and the only id that it knows.
    note = json.dumps({"approval": approval.id, "namespace": NAMESPACE, "title": "", "url": "", "gate_origin": "wire"})
    calls = {name: (name, {"note": note} if name == "wire" else {"workspace": workspace}) for name in tools}
    resume = await globals()[framework](getattr(models, framework)(lambda _: calls))

    async def approve_and_resume(answer, approve=True, **options):
        for one in approver.call(proto.ListApprovalsRequest(namespace=NAMESPACE, workspace_ids=[workspace])).approvals:
            if approve and one.state == proto.APPROVAL_STATE_PENDING:
                approver.call(
                    proto.DecideRequest(namespace=NAMESPACE, approval_id=one.id, decision=proto.DECISION_APPROVE)
                )
        return await resume(answer, **options)

    return approve_and_resume


async def main(framework):
    for *beside, tool in (("delete", "wire"), ("both",)):
        for answer in (True, False):
            resume = await start(framework, *beside, tool)
            for _ in range(2):
                others = await resume(None)
                assert len(others) == 1 and tool not in executed, (tool, others, executed)
            await resume(answer)
            assert await resume(None) == []
            assert sorted(executed) == ([*beside, tool] if answer else beside), (tool, answer, executed)

    resume = await start(framework, "delete", "wire")
    await resume(True, approve=False)
    assert await resume(None, approve=False) == [], "the app is not asked again"
    assert "delete" not in executed
    await resume(None)
    assert sorted(executed) == ["delete", "wire"], executed

    if framework != "openai_agents":  # Its tools cannot pause by themselves.
        resume = await start(framework, "asks")
        for _ in range(2):
            await resume(None)
        assert executed == [], "the answer to the gate's pause is not the app's approval"
        for _ in range(2):
            await resume(True)
        # The question has used up the first approval, and these two cannot pause for a second.
        assert executed == ([] if framework in ("google_adk", "langgraph") else ["asks"]), executed

    if framework in ("google_adk", "openai_agents"):  # Only here does a rejection reach our code.
        resume = await start(framework, "delete")
        await resume(None, reject_gate=True)
        await resume(None)
        assert executed == [], "the app has rejected the call"


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
