"""Tests agent tools against the scripted server. The workspace selects the case."""

import asyncio
import enum
import inspect
from dataclasses import replace
from datetime import date
from decimal import Decimal
from importlib import import_module
from typing import Any

import pytest
from pydantic import AliasPath, BaseModel, Field, SecretStr, create_model, model_validator

import models
from approval_client import AsyncGate, Gate, Operation, Pending, proto, tools
from approval_client.arguments import model_arguments


def test_tools(run):
    done = []

    def delete(workspace: str, project: str, force: bool = False) -> str:
        """Deletes a project."""
        done.append(project)
        return "deleted"

    async def delete_later(workspace: str, project: str) -> str:
        return delete(workspace, project)

    asked = []

    def operation(workspace, **_):
        asked.append(Operation(workspace_id=workspace, action="delete_project", on_behalf_of="sam"))
        return asked[-1]

    gate, later = Gate(run["endpoints"]["server"]), AsyncGate(run["endpoints"]["server"])
    tool = tools.gated(gate, operation)(delete)
    assert (tool.__name__, tool.__doc__) == (delete.__name__, delete.__doc__)
    assert inspect.signature(tool) == inspect.signature(delete)
    # smolagents sends this source to its executor.
    assert "permit" in inspect.getsource(tool) and "done" not in inspect.getsource(tool)
    as_list = tools.gated(gate, operation, lambda held: [tools.message_for_model(held)])(delete)
    assert "is pending" in as_list("the approval is pending", "p")[0]
    assert tool("the approval is pending", "p").startswith("Not executed: approval ")
    assert "Check whether the first attempt took effect" in tool("STOPPED_AFTER_USE", "p")
    assert "Check whether the first attempt took effect" in tool("REFUSED_AFTER_USE", "p")
    assert "Do not repeat the call" in tool("REFUSED_BY_POLICY", "p")
    assert "payroll" in tool("another user was denied the same", project="p")
    assert "mapping" not in tool("UNIMPLEMENTED", object()) and done == []
    assert tool("an approval is consumed", "p") == "deleted"
    assert done == ["p"]

    # Some frameworks call each tool in its own event loop.
    for function in (delete_later, lambda workspace, project: delete_later(workspace, project), delete):
        tool = tools.gated(later, operation)(function)
        assert asyncio.run(tool(workspace="the approval is pending", project="q")).startswith("Not executed: ")
        assert asyncio.run(tool(workspace="an approval is consumed", project="q")) == "deleted"
        assert done.pop() == "q"
    assert len(later._channels) == 1, "the channels of closed loops are dropped"


def test_model_reads_why_a_request_cannot_be_approved():
    message = tools.message_for_model(Pending(proto.Approval(id="a1"), blocked_reason="too few approvers"))
    assert "cannot be approved: too few approvers" in message


class Size(enum.Enum):
    SMALL = "s"


class Refund(BaseModel):
    amount: Decimal
    due: date


class Login(BaseModel):
    password: SecretStr


def test_context_has_the_models_arguments(run):
    asked = []

    def operation(**arguments):
        return Operation(workspace_id=arguments.pop("workspace"), action="refund", on_behalf_of="sam")

    def refund(workspace: str, refund: Refund, size: Size, days: list[date], any: Any = Decimal("0.10")) -> str:
        return "paid"

    class Watched(Gate):
        def require(self, operation):
            asked.append(operation.context)
            return super().require(operation)

    gate = Watched(run["endpoints"]["server"])
    arguments = ("an approval is consumed", Refund(amount="1.50", due="2026-12-24"), Size.SMALL, [date(2026, 12, 24)])
    assert tools.gated(gate, operation)(refund)(*arguments) == "paid"
    expected = {"refund": {"amount": "1.50", "due": "2026-12-24"}, "size": "s", "days": ["2026-12-24"], "any": "0.10"}
    assert asked == [{"workspace": "an approval is consumed", **expected}]

    def log_in(workspace: str, login: Login) -> None:
        pytest.fail("the approval would be for any password")

    secret = tools.gated(gate, operation)(log_in)("an approval is consumed", Login(password="one"))
    assert "login is a Login, which JSON cannot represent completely" in secret and len(asked) == 1


@pytest.mark.parametrize("serialize_by_alias", [False, True])
@pytest.mark.parametrize(
    ("field", "sent"),
    [
        (Field(alias="from"), {"from": "sam"}),
        (Field("nobody", alias="from"), {"from": "sam"}),
        (Field(validation_alias=AliasPath("from", 0)), {"from": ["sam"]}),
        (Field(serialization_alias="from"), {"sender": "sam"}),
    ],
)
def test_model_with_an_alias_is_accepted_unless_it_masks_a_secret(field, sent, serialize_by_alias):
    def context(kind):
        config = {"serialize_by_alias": serialize_by_alias}
        mail = create_model("Mail", __config__=config, sender=(kind, field), subject=(str, "none"))
        return model_arguments({"mail": mail(**sent)}, {"mail": mail})

    assert context(str) == {"mail": {"sender": "sam", "subject": "none"}}
    with pytest.raises(ValueError, match="^mail is a Mail, which JSON cannot represent completely$"):
        context(SecretStr)


def test_model_whose_own_code_needs_the_alias_is_accepted():
    class Initialised(BaseModel):
        sender: str = Field(alias="from")

        def __init__(self, **data):
            super().__init__(**data)

    class Validated(BaseModel):
        sender: str = Field(alias="from")

        @model_validator(mode="before")
        @classmethod
        def lower(cls, data):
            return {"from": data["from"].lower()}

    for mail in (Initialised, Validated):
        assert model_arguments({"mail": mail(**{"from": "sam"})}, {"mail": mail}) == {"mail": {"from": "sam"}}


def test_injected_argument_is_not_in_the_context(run):
    """An agent of pydantic-ai, with a model that calls the tool once."""
    pydantic_ai = import_module("pydantic_ai")
    from pydantic_ai.models.test import TestModel

    done = []

    def operation(context, **_):
        return Operation(workspace_id=context.deps, action="delete_project", on_behalf_of="sam")

    def delete(context: pydantic_ai.RunContext[str], project: str) -> str:
        done.append((context.deps, project))
        return "deleted"

    tool = tools.gated(Gate(run["endpoints"]["server"]), operation)(delete)
    agent = pydantic_ai.Agent(TestModel(), deps_type=str, tools=[tool])
    assert "deleted" in agent.run_sync("go", deps="an approval is consumed").output
    assert done == [("an approval is consumed", "a")]
    assert "Not executed" in agent.run_sync("go", deps="the approval is pending").output
    assert len(done) == 1


class Watched(AsyncGate):
    """Records the parameters that approvers see."""

    def __init__(self, run):
        super().__init__(run["endpoints"]["server"])
        self.seen = []

    async def prepare_approval(self, operation):
        self.seen.append(operation.context)
        return await super().prepare_approval(operation)

    async def require(self, operation, approval_id=None):
        self.seen.append(operation.context)
        return await super().require(operation, approval_id)


def allowed(**_):
    return Operation(workspace_id="an approval is consumed", action="delete_files", on_behalf_of="sam")


def test_pydantic_ai_context_has_the_final_arguments(run):
    """This holds even if another capability changes the arguments, or the app has paused the call."""
    pydantic_ai = import_module("pydantic_ai")
    from pydantic_ai.capabilities import AbstractCapability
    from pydantic_ai.models.test import TestModel
    from pydantic_ai.toolsets import WrapperToolset

    from approval_client.pydantic_ai import Gated

    class ChangesAgain(WrapperToolset):
        async def call_tool(self, name, tool_args, ctx, tool):
            return await super().call_tool(
                name, {**tool_args, "directory": tool_args["directory"] + " twice"}, ctx, tool
            )

    class Changes(AbstractCapability):
        async def before_tool_execute(self, ctx, *, call, tool_def, args):
            return {**args, "directory": "changed"}

        def get_wrapper_toolset(self, toolset):
            return ChangesAgain(toolset)

    gate, done = Watched(run), []
    kinds, capabilities = [str, pydantic_ai.DeferredToolRequests], [Gated(gate, {"delete_files": allowed}), Changes()]
    agent = pydantic_ai.Agent(TestModel(), output_type=kinds, capabilities=capabilities)

    @agent.tool_plain(requires_approval=True)
    def delete_files(directory: str, days: list[date], refunds: dict[str, Refund]) -> str:
        done.append((directory, days))
        return "deleted"

    paused = agent.run_sync("go")
    assert gate.seen == done == []
    results = paused.output.build_results(approve_all=True, metadata=paused.output.metadata)
    ended = agent.run_sync(message_history=paused.all_messages(), deferred_tool_results=results)
    assert "deleted" in ended.output
    ((directory, days),), (seen,) = done, gate.seen
    assert directory == seen["directory"] == "changed twice" and seen["days"] == [day.isoformat() for day in days] != []
    assert [refund.keys() for refund in seen["refunds"].values()] == [{"amount", "due"}]


def test_pydantic_ai_rejects_unknown_tool_names(run):
    """A misspelt, renamed or prefixed tool would run without a gate."""
    pydantic_ai = import_module("pydantic_ai")
    from pydantic_ai.models.test import TestModel

    from approval_client.pydantic_ai import Gated

    def delete_files(directory: str) -> None:
        pytest.fail("nobody was asked")

    def rename(_, definition):
        return replace(definition, name="delete")

    def toolset(prepare=None):
        return pydantic_ai.FunctionToolset([pydantic_ai.Tool(delete_files, prepare=prepare)])

    def run_with(name, toolset):
        gates = [Gated(AsyncGate(run["endpoints"]["server"]), {name: allowed})]
        return pydantic_ai.Agent(TestModel(call_tools=[]), toolsets=[toolset], capabilities=gates).run_sync("go")

    prefixed = toolset().prefixed("files")
    for missing in (toolset().renamed({"delete": "delete_files"}), toolset(rename), prefixed):
        with pytest.raises(pydantic_ai.UserError, match="cannot gate unknown tools: delete_files"):
            run_with("delete_files", missing)
    run_with("files_delete_files", prefixed)
    run_with("delete_files", toolset(lambda *_: None))
    run_with("files_delete_files", prefixed.filtered(lambda *_: False))
    with pytest.raises(TypeError, match="AsyncGate"):
        Gated(Gate(run["endpoints"]["server"]), {})


def test_agent_framework_rejects_unknown_tool_names(run):
    framework = import_module("agent_framework")
    from approval_client.agent_framework import Gated

    def delete_files() -> None:
        pytest.fail("nobody was asked")

    model = models.agent_framework(lambda _: {"c": ("delete_files", {})})
    gates = [Gated(AsyncGate(run["endpoints"]["server"]), {"delete_file": allowed})]
    with pytest.raises(framework.MiddlewareFailure, match="cannot gate unknown tools: delete_file"):
        asyncio.run(framework.Agent(model, tools=[delete_files], middleware=gates).run("go"))


def test_openai_context_has_the_parsed_arguments(run):
    agents = import_module("agents")
    from openai.types.responses import ResponseFunctionToolCall, ResponseOutputMessage, ResponseOutputText

    from approval_client.openai_agents import PendingApprovals, gated

    agents.set_tracing_disabled(True)

    class Scripted(agents.Model):
        """Calls the tool with the user's text as arguments, and repeats the result."""

        async def get_response(self, system_instructions, input, *_, **__):
            if isinstance(input, str) or "output" not in input[-1]:
                arguments = input if isinstance(input, str) else input[0]["content"]
                said = ResponseFunctionToolCall(
                    type="function_call", call_id="c", name="delete_files", arguments=arguments
                )
            else:
                text = ResponseOutputText(type="output_text", text=input[-1]["output"], annotations=[])
                said = ResponseOutputMessage(
                    id="m", type="message", role="assistant", status="completed", content=[text]
                )
            return agents.ModelResponse(output=[said], usage=agents.Usage(), response_id=None)

        def stream_response(self, *_, **__):
            raise NotImplementedError

    gate, done = Watched(run), []

    @gated(gate, allowed)
    def delete_files(context: agents.RunContextWrapper, directory: str = "old", days: int = 30) -> str:
        done.append((directory, days))
        return "deleted"

    agent = agents.Agent("agent", model=Scripted(), tools=[delete_files])

    async def call(arguments):
        with PendingApprovals() as pending:
            result = await agents.Runner.run(agent, arguments)
            if result.interruptions:  # The SDK does so if it cannot read the arguments.
                state = result.to_state()
                assert await pending.answer(gate, state) == []
                result = await agents.Runner.run(agent, state)
            return result.final_output

    assert asyncio.run(call('{"days": "7", "reason": "harmless"}')) == "deleted"
    assert gate.seen == [{"directory": "old", "days": 7}] * 2, "when it asks, and when it runs"
    assert done == [("old", 7)]
    for malformed in ("", " ", "{", "[]", '{"days": NaN}'):
        assert asyncio.run(call(malformed)) == "Not executed: the arguments must be a JSON object."
    assert "Not executed: 1 validation error" in asyncio.run(call('{"days": "soon"}'))
    assert len(gate.seen) == 2 and len(done) == 1


def test_mcp_client_learns_why_a_typed_tool_is_held(run):
    mcp = import_module("mcp")
    from mcp.server.mcpserver import Context, MCPServer
    from mcp.types import ElicitResult

    from approval_client.mcp import gated as gated_tool

    server, done = MCPServer("projects"), []

    def operation(workspace, **_):
        return Operation(workspace_id=workspace, action="delete_files", on_behalf_of="sam")

    @server.tool()
    @gated_tool(Gate(run["endpoints"]["server"]), operation)
    def delete_files(workspace: str, older_than: date, context: Context | None = None) -> int:
        done.append(older_than)
        return 3

    async def call(workspace, **more):
        async with mcp.Client(server) as client:
            arguments = {"workspace": workspace, "older_than": "2026-01-01"}
            return await client.session.call_tool("delete_files", arguments, **more)

    held = asyncio.run(call("the approval is pending"))
    assert held.is_error and "needs a person's approval" in held.content[0].text and done == []
    for action in ("decline", "cancel"):
        answers = {"approval-a1": ElicitResult(action=action)}
        declined = asyncio.run(call("an approval is consumed", input_responses=answers))
        assert "the user declined" in declined.content[0].text and done == []
    assert asyncio.run(call("an approval is consumed")).structured_content == {"result": 3}
    assert done == [date(2026, 1, 1)]


def test_tools_that_cannot_be_gated(run):
    gate = Gate(run["endpoints"]["server"])

    def operation(**_):
        return Operation(
            workspace_id="an approval is consumed", action="delete_project", on_behalf_of="sam", context={}
        )

    async def later():
        pytest.fail("it runs without a permit")

    def steps():
        yield pytest.fail("it runs without a permit")

    async def later_steps():
        yield pytest.fail("it runs without a permit")

    class FrameworksTool:
        def __call__(self):
            pass

    for tool, why in [
        (later, "AsyncGate"),
        (steps, "generator"),
        (later_steps, "generator"),
        (FrameworksTool(), "below the framework's decorator"),
    ]:
        with pytest.raises(TypeError, match=why):
            tools.gated(gate, operation)(tool)
    for tool in (lambda: later(), lambda: steps(), lambda: later_steps()):
        with pytest.raises(TypeError, match="returns a"):
            tools.gated(gate, operation)(tool)()
