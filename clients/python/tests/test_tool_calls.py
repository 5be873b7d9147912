"""What a gated tool runs with, and what it reports, against the real authority."""

import asyncio
import functools
import threading
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from importlib import import_module
from typing import get_type_hints
from uuid import uuid4

import pytest
from pydantic import BaseModel, SecretStr

import models
from approval_client import AsyncGate, Gate, Operation, proto, tools
from approval_client.tool_call import ToolCall, report_for
from servers import RUN, Approver


def run_function(gate, operation, tool):
    return tools.gated(gate(Gate), operation)(tool)({"path": "old"})


def run_coroutine(gate, operation, tool):
    return asyncio.run(tools.gated(gate(AsyncGate), operation)(tool)({"path": "old"}))


def tool_calls(_):
    return {"c": ("delete", {"options": {"path": "old"}})}


def run_pydantic_ai(gate, operation, tool):
    pydantic_ai = import_module("pydantic_ai")
    from approval_client.pydantic_ai import Gated

    gates = [Gated(gate(AsyncGate), {"delete": operation})]
    agent = pydantic_ai.Agent(models.pydantic_ai(tool_calls), tools=[tool], capabilities=gates)
    return asyncio.run(agent.run("go")).output


def run_agent_framework(gate, operation, tool):
    framework = import_module("agent_framework")
    from approval_client.agent_framework import Gated

    gates = [Gated(gate(AsyncGate), {"delete": operation})]
    agent = framework.Agent(models.agent_framework(tool_calls), tools=[tool], middleware=gates)
    return asyncio.run(agent.run("go")).text


def approve_during_call(run_tool, tool, *, context=None, meanwhile=lambda _: None):
    """Returns the tool's output, and the result that was reported."""
    workspace = str(uuid4())
    approver = Approver()
    seen = []

    def gate(kind):
        return kind(RUN["authority"], RUN["tokens"]["backend"], wait=60, deadline=70)

    def approve():
        approver.until_event(workspace, proto.EVENT_TYPE_REQUESTED)
        meanwhile(seen[0])
        approver.decide_newest(workspace)

    def operation(options):
        seen.append(options)
        threading.Thread(target=approve, daemon=True).start()
        return Operation(workspace_id=workspace, action="delete_workspace", on_behalf_of="sam", context=context)

    output = run_tool(gate, operation, tool)
    assert len(seen) == 1
    [approval] = approver.approvals(workspace)
    assert approval.follow_up.note, "every report gives its evidence"
    return output, approval.result


@pytest.mark.parametrize("context", [None, {"summary": "one path"}])
@pytest.mark.parametrize("run_tool", [run_function, run_coroutine, run_pydantic_ai, run_agent_framework])
def test_tool_does_not_run_if_its_arguments_change_during_the_wait(run_tool, context):
    executed = []

    def delete(options: dict) -> None:
        executed.append(options)

    output, result = approve_during_call(
        run_tool, delete, context=context, meanwhile=lambda options: options.update(path="new")
    )
    assert executed == []
    assert "Not executed: the arguments changed" in output
    assert result == proto.OPERATION_RESULT_FAILED


@pytest.mark.parametrize("run_tool", [run_function, run_coroutine])
def test_tool_may_name_a_type_that_is_not_defined_at_run_time(run_tool):
    def delete(options: dict) -> OnlyForTypeCheckers:  # noqa: F821
        return f"deleted {options['path']}"

    assert approve_during_call(run_tool, delete)[0] == "deleted old"


def test_decorator_above_the_gate_keeps_the_types_of_the_tool():
    def delete(workspace: str) -> int: ...

    gated = tools.gated(Gate(RUN["endpoints"]["server"]), Operation)(delete)
    decorated = functools.wraps(gated)(lambda workspace: gated(workspace))

    assert get_type_hints(decorated) == {"workspace": str, "return": int}


@dataclass
class Batch:
    paths: list


class Login(BaseModel, extra="allow"):
    password: SecretStr


def call_with(argument, context):
    operation = Operation(workspace_id="w1", action="delete_workspace", on_behalf_of="sam", context=context)
    return ToolCall(lambda **_: operation, {"argument": argument}, {})


@pytest.mark.parametrize(
    ("argument", "change"),
    [
        ({"force": 1}, lambda options: options.update(force=True)),
        ({"text": "x" * 100_000}, lambda options: options.update(text="x" * 100_001)),
        ([float("nan"), threading.Lock(), {"a"}], lambda items: items[2].add("b")),
        ([bytearray(b"a")], lambda items: items[0].clear()),
        ([], lambda items: items.append(items)),
        (Batch(["a"]), lambda batch: batch.paths.append("b")),
        (Login(password="one"), lambda login: setattr(login, "password", SecretStr("two"))),
        (Login(password="one"), lambda login: setattr(login, "user", "root")),
    ],
)
def test_change_is_found_in_arguments_that_the_context_omits(argument, change):
    call = call_with(argument, {})
    assert not call.has_changed()
    change(argument)
    assert call.has_changed()


def test_change_is_found_in_shared_data_of_the_context():
    selection = ["a"]
    call = call_with(None, {"selection": selection})
    selection.append("b")
    assert call.has_changed()


@pytest.mark.parametrize("is_error", [True, False])
@pytest.mark.parametrize("run_tool", [run_function, run_coroutine, run_pydantic_ai, run_agent_framework])
def test_mcp_result_is_reported(run_tool, is_error):
    def delete(options: dict):
        return {"content": [], "isError": is_error}

    _, result = approve_during_call(run_tool, delete)
    assert result == (proto.OPERATION_RESULT_UNKNOWN if is_error else proto.OPERATION_RESULT_SUCCEEDED)


def test_error_formats_of_frameworks_have_an_unknown_result():
    messages = import_module("langchain_core.messages")
    types = import_module("mcp.types")
    for output, result in [
        (types.CallToolResult(content=[], is_error=True), "unknown"),
        (types.CallToolResult(content=[]), "succeeded"),
        ({"content": [], "is_error": True}, "unknown"),
        ({"content": [], "status": "error"}, "unknown"),
        (messages.ToolMessage("locked", tool_call_id="c", status="error"), "unknown"),
        (messages.ToolMessage("deleted", tool_call_id="c"), "succeeded"),
        (types.InputRequiredResult(request_state="1"), "unknown"),
        ({"deleted_job": 7, "status": "error"}, "succeeded"),
        (None, "succeeded"),
    ]:
        assert report_for("delete", output)[0] == result, output


@pytest.mark.parametrize("run_tool", [run_function, run_coroutine, run_pydantic_ai, run_agent_framework])
def test_generator_never_runs_and_is_not_a_success(run_tool):
    executed = []

    def delete(options: dict):
        return (executed.append(path) for path in options.values())

    def run_until_refused(*arguments):
        # Agent Framework passes the error to the model instead of raising it.
        with suppress(TypeError):
            run_tool(*arguments)

    _, result = approve_during_call(run_until_refused, delete)
    assert executed == []
    assert result == proto.OPERATION_RESULT_UNKNOWN


@pytest.mark.parametrize("output", [map(print, ["a"]), Future(), [Future()]])
def test_unfinished_work_has_an_unknown_result(output):
    assert report_for("delete", output) == ("unknown", "the tool returned work that may be unfinished")


@pytest.mark.parametrize(
    ("output", "expected"),
    [
        (map(print, ["a"]), proto.OPERATION_RESULT_UNKNOWN),
        (Future(), proto.OPERATION_RESULT_UNKNOWN),
        (["a", Future()], proto.OPERATION_RESULT_UNKNOWN),
        (["a"], proto.OPERATION_RESULT_SUCCEEDED),
        ("<p>Deleted</p>", proto.OPERATION_RESULT_SUCCEEDED),
    ],
)
def test_agent_framework_does_not_hide_unfinished_work(output, expected):
    def delete(options: dict):
        return output

    _, result = approve_during_call(run_agent_framework, delete)
    assert result == expected


def test_agent_framework_does_not_hide_a_future_among_contents():
    framework = import_module("agent_framework")

    def delete(options: dict):
        return [framework.Content.from_text("started"), Future()]

    _, result = approve_during_call(run_agent_framework, delete)
    assert result == proto.OPERATION_RESULT_UNKNOWN
