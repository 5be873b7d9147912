"""Gates the tools of a Microsoft Agent Framework agent. While approvers decide, the run ends with
requests for the user.
"""

import json
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress

from agent_framework import Content, FunctionInvocationContext, FunctionMiddleware, MiddlewareFailure

from .errors import ApprovalError, InvalidOperation, Pending
from .gate import AsyncGate
from .operation import Operation
from .requests import OperationResult
from .tool_call import (
    ARGUMENTS_CHANGED,
    ARGUMENTS_CHANGED_REPORT,
    UNFINISHED_REPORT,
    ToolCall,
    generator_error,
    report_for,
)
from .tools import (
    check_async_gate,
    is_gate_pause,
    message_for_model,
    pending_details,
    require_after_pause,
)


class Gated(FunctionMiddleware):
    """Middleware that gates tools: `Agent(..., middleware=[Gated(gate, operations)])`.

    If a call waits for approvers, the result has a request in `user_input_requests`. Its
    `additional_properties` have the approval's id as `approval`, its `namespace`, its `title`, and
    the `url` of its page. Once the approval is decided, run the agent with `resume_answers`, in
    this or another process.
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
        occurrence, approval_id = context.metadata["function_call_occurrence_id"], ""
        if answer and is_gate_pause(answer.additional_properties, occurrence):
            details = answer.additional_properties
            approval_id = details["approval"]
            # Later middleware must not mistake the answer to the gate's pause for the app's.
            answer = Content.from_dict(details["app_answer"]) if details.get("app_answer") else None
            context.metadata["approval_response"] = answer

        try:
            call = ToolCall(self.operations[name], arguments, {})
            permit = await require_after_pause(self.gate, call.operation, approval_id)
        except Pending as held:
            paused = Content.from_function_call(context.metadata["call_id"], name, arguments=arguments, id=occurrence)
            details = {**pending_details(held, occurrence), "app_answer": answer.to_dict() if answer else None}
            context.result = Content.from_function_approval_request(occurrence, paused, additional_properties=details)
        except ApprovalError as held:
            context.result = message_for_model(held)
        else:
            async with permit.for_tool():
                # Other middleware may have replaced them meanwhile.
                call.arguments = dict(context.arguments)
                if call.has_changed():
                    permit.report_on_exit = ARGUMENTS_CHANGED_REPORT
                    context.result = message_for_model(InvalidOperation(ARGUMENTS_CHANGED))
                    return
                await call_next()
                permit.report_on_exit = _report_for(name, context.result)


def _report_for(tool_name: str, result: object) -> tuple[OperationResult, str]:
    """Middleware gets a tool's output only as JSON, in which an iterator or a future is its `repr`."""
    output = _decode(result)
    # Agent Framework 1.26.0 accepts a generator as a tool, but never runs it.
    if isinstance(output, str) and output.startswith(("<generator object ", "<async_generator object ")):
        raise generator_error(tool_name)

    items = output if isinstance(output, list) else [output]
    if any(isinstance(item, str) and item.startswith("<") and item.endswith(">") for item in items):
        return UNFINISHED_REPORT
    return report_for(tool_name, output)


def _decode(result: object) -> object:
    """The value that the framework has encoded as JSON. Any other result is returned as it is."""
    match result:
        case [Content(text=str(text))]:
            with suppress(ValueError, RecursionError):
                return json.loads(text)
        case [_, _, *_]:
            return [_decode([item]) for item in result]
    return result


def resume_answers(requests: Iterable[Content]) -> tuple[list[Content], list[Content]]:
    """The responses to the gate's `user_input_requests`, for `Message("user", answers)`, and all
    other requests.

    Append your responses to the others before you resume. The gate's responses approve nothing: the
    tool asks the authority again.
    """
    answers, others = [], []
    for request in requests:
        call = request.function_call
        # The framework generates `id`, whereas `call_id` comes from the model.
        if call and call.id != call.call_id and is_gate_pause(request.additional_properties, call.id):
            answers.append(request.to_function_approval_response(True))
        else:
            others.append(request)
    return answers, others
