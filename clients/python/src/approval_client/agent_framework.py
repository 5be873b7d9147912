"""Gates the tools of a Microsoft Agent Framework agent. While approvers decide, the run ends with
requests for the user.
"""

from collections.abc import Awaitable, Callable, Mapping

from agent_framework import Content, FunctionInvocationContext, FunctionMiddleware, MiddlewareFailure

from .errors import ApprovalError, Pending
from .gate import AsyncGate
from .operation import Operation
from .tools import check_async_gate, message_for_model, operation_of, pending_details, require_after_pause


class Gated(FunctionMiddleware):
    """Middleware that gates tools: `Agent(..., middleware=[Gated(gate, operations)])`.

    If a call waits for approvers, the result has a request in `user_input_requests`. Its
    `additional_properties` have the approval's id as `approval`, its `title`, and the `url` of
    its page. Once the approval is decided, run the agent with
    `request.to_function_approval_response(True)`, in this or another process. That approves
    nothing by itself.
    """

    def __init__(self, gate: AsyncGate, operations: Mapping[str, Callable[..., Operation]]) -> None:
        """`operations` maps each gated tool to a function that takes the tool's arguments by name
        and returns the operation. If the operation has no context, all arguments become the
        context. A run fails with MiddlewareFailure if no tool has a listed name.
        """
        check_async_gate(gate)
        self.gate, self.operations = gate, operations

    async def process(self, context: FunctionInvocationContext, call_next: Callable[[], Awaitable[None]]) -> None:
        """Runs a gated tool only with an approval."""
        name = context.function.name
        if missing := self.operations.keys() - {name, *(getattr(tool, "name", "") for tool in context.tools or ())}:
            raise MiddlewareFailure(f"cannot gate unknown tools: {', '.join(sorted(missing))}")
        if name not in self.operations:
            return await call_next()
        arguments = dict(context.arguments)
        answer = context.metadata.get("approval_response")
        approval_id = answer.additional_properties.get("approval", "") if answer else ""
        try:
            operation = operation_of(self.operations[name], arguments, {})
            permit = await require_after_pause(self.gate, operation, approval_id)
        except Pending as held:
            call_id = context.metadata["call_id"]
            occurrence = context.metadata.get("function_call_occurrence_id", call_id)
            call = Content.from_function_call(call_id, name, arguments=arguments, id=occurrence)
            context.result = Content.from_function_approval_request(
                occurrence, call, additional_properties=pending_details(held)
            )
        except ApprovalError as held:
            context.result = message_for_model(held)
        else:
            async with permit:
                await call_next()
