"""Gates the tools of a Pydantic AI agent. While approvers decide, the run ends with its deferred
calls.
"""

from collections.abc import Callable, Mapping
from copy import copy
from dataclasses import dataclass, replace
from typing import Any

from pydantic_ai import (
    ApprovalRequired,
    DeferredToolRequests,
    DeferredToolResults,
    RunContext,
    ToolCallPart,
    ToolFailed,
    UserError,
)
from pydantic_ai.capabilities import AbstractCapability, CapabilityOrdering
from pydantic_ai.toolsets import (
    AbstractToolset,
    CombinedToolset,
    FilteredToolset,
    FunctionToolset,
    PreparedToolset,
    ToolsetTool,
    WrapperToolset,
)

from .errors import ApprovalError, InvalidOperation, Pending
from .gate import AsyncGate
from .operation import Operation
from .tool_call import ARGUMENTS_CHANGED, ARGUMENTS_CHANGED_REPORT, ToolCall, report_for
from .tools import (
    check_async_gate,
    is_gate_pause,
    message_for_model,
    pending_details,
    require_after_pause,
)


@dataclass
class Gated(AbstractCapability[Any]):
    """A capability that gates tools: `Agent(..., output_type=[str, DeferredToolRequests],
    capabilities=[Gated(gate, operations)])`.

    If a call waits for approvers, the run ends with `DeferredToolRequests`. Its `metadata` has,
    for each such call, the approval's id as `approval`, its `namespace`, its `title`, and the `url`
    of its page. Once the approval is decided, run the agent again with `resume_answers`, in this or
    another process.
    """

    gate: AsyncGate
    operations: Mapping[str, Callable[..., Operation]]
    """For each gated tool, a function that takes the tool's arguments by name and returns the
    operation. If that has no context, all arguments become the context. A run fails with UserError
    if no tool has the name.
    """

    def __post_init__(self) -> None:
        check_async_gate(self.gate)

    def get_ordering(self) -> CapabilityOrdering:
        """Innermost: others can change the arguments, and approvers must see what the tool gets."""
        return CapabilityOrdering(position="innermost")

    def get_wrapper_toolset(self, toolset: AbstractToolset[Any]) -> AbstractToolset[Any]:
        """The agent's tools, with the gate."""
        return _GatedToolset(toolset, self.gate, self.operations)


def resume_answers(requests: DeferredToolRequests, run_id: str) -> tuple[DeferredToolResults, list[ToolCallPart]]:
    """The results for the calls that the gate deferred, for `deferred_tool_results`, and all other
    deferred calls. The arguments are the `output` and the `run_id` of the paused run.

    Pydantic AI needs all results at once, so add yours to `approvals` or `calls` before you resume.
    The gate's results approve nothing: the tool asks the authority again.
    """
    answers, others = DeferredToolResults(), list(requests.calls)
    for call in requests.approvals:
        details = requests.metadata.get(call.tool_call_id, {})
        if is_gate_pause(details, run_id):
            answers.approvals[call.tool_call_id] = True
            answers.metadata[call.tool_call_id] = details
        else:
            others.append(call)
    return answers, others


@dataclass
class _GatedToolset(WrapperToolset[Any]):
    gate: AsyncGate
    operations: Mapping[str, Callable[..., Operation]]

    async def get_tools(self, ctx: RunContext[Any]) -> dict[str, ToolsetTool[Any]]:
        """The tools of a step. Raises UserError if a tool that should be gated has another name."""
        tools = await super().get_tools(ctx)
        if missing := self.operations.keys() - tools.keys():
            all_tools = await _unfiltered(self.wrapped).get_tools(ctx)
            # A `prepare` function can also rename a tool, which would leave it available without
            # its gate.
            renamed = [tool.args_validator for name, tool in tools.items() if name not in all_tools]
            missing -= {name for name, tool in all_tools.items() if tool.args_validator not in renamed}
            if missing:
                available = ", ".join(sorted(tools))
                raise UserError(f"cannot gate unknown tools: {', '.join(sorted(missing))}; the tools are {available}")
        return tools

    async def call_tool(
        self, name: str, tool_args: dict[str, Any], ctx: RunContext[Any], tool: ToolsetTool[Any]
    ) -> Any:
        """Runs a gated tool only with an approval."""
        if name not in self.operations:
            return await super().call_tool(name, tool_args, ctx, tool)

        details, approval_id = ctx.tool_call_metadata or {}, ""
        if "gate_origin" in details:
            approval_id = details["approval"]
            # The tool must not mistake the answer to the gate's pause for the app's approval.
            ctx = replace(ctx, tool_call_approved=details["app_approved"], tool_call_metadata=details["app_metadata"])

        try:
            call = ToolCall(self.operations[name], tool_args, {})
            permit = await require_after_pause(self.gate, call.operation, approval_id)
        except Pending as held:
            app_answer = {"app_approved": ctx.tool_call_approved, "app_metadata": ctx.tool_call_metadata}
            raise ApprovalRequired({**pending_details(held, ctx.run_id or ""), **app_answer}) from held
        except ApprovalError as held:
            raise ToolFailed(message_for_model(held)) from held

        async with permit.for_tool():
            if not call.has_changed():
                output = await super().call_tool(name, tool_args, ctx, tool)
                permit.report_on_exit = report_for(name, output)
                return output
            permit.report_on_exit = ARGUMENTS_CHANGED_REPORT
        raise ToolFailed(message_for_model(InvalidOperation(ARGUMENTS_CHANGED)))


def _unfiltered(toolset: AbstractToolset[Any]) -> AbstractToolset[Any]:
    """The same toolset with the tools that a filter or a `prepare` function hides in this step."""
    match toolset:
        case FilteredToolset() | PreparedToolset():
            return _unfiltered(toolset.wrapped)
        case WrapperToolset():
            return replace(toolset, wrapped=_unfiltered(toolset.wrapped))
        case CombinedToolset():
            return replace(toolset, toolsets=[_unfiltered(part) for part in toolset.toolsets])
        case FunctionToolset():
            unprepared = copy(toolset)
            unprepared.tools = {name: copy(tool) for name, tool in toolset.tools.items()}
            for tool in unprepared.tools.values():
                tool.prepare = None
            return unprepared
    return toolset
