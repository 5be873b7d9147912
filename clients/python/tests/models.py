"""Scripted models for several frameworks. Each makes the calls of a function for the user's text,
and then repeats the results as JSON.
"""

import json
from collections.abc import Callable, Iterable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from uuid import uuid4

Calls = Callable[[str], dict[str, tuple[str, dict[str, object]]]]
"""The name and the arguments of each tool call by its id, for the user's text."""


def langgraph(calls: Calls):
    from langchain_core.language_models import BaseChatModel
    from langchain_core.messages import AIMessage
    from langchain_core.outputs import ChatGeneration, ChatResult

    class Scripted(BaseChatModel):
        _llm_type = "scripted"

        def bind_tools(self, *_, **__):
            return self

        def _generate(self, messages, *_, **__):
            results = [message.content for message in messages if message.type == "tool"]
            asked = [{"name": name, "args": args, "id": id} for id, (name, args) in calls(messages[0].content).items()]
            said = AIMessage(json.dumps(results)) if results else AIMessage("", tool_calls=asked)
            return ChatResult(generations=[ChatGeneration(message=said)])

    return Scripted()


def openai_agents(calls: Calls):
    import agents
    from openai.types.responses import ResponseFunctionToolCall, ResponseOutputMessage, ResponseOutputText

    agents.set_tracing_disabled(True)

    class Scripted(agents.Model):
        async def get_response(self, system_instructions, input, *_, **__):
            results = [item["output"] for item in input if isinstance(item, dict) and "output" in item]
            if results:
                text = ResponseOutputText(type="output_text", text=json.dumps(results), annotations=[])
                said = [
                    ResponseOutputMessage(id="m", type="message", role="assistant", status="completed", content=[text])
                ]
            else:
                said = [
                    ResponseFunctionToolCall(type="function_call", call_id=id, name=name, arguments=json.dumps(args))
                    for id, (name, args) in calls(input if isinstance(input, str) else input[0]["content"]).items()
                ]
            return agents.ModelResponse(output=said, usage=agents.Usage(), response_id=None)

        def stream_response(self, *_, **__):
            raise NotImplementedError

    return Scripted()


def pydantic_ai(calls: Calls):
    from pydantic_ai import ModelResponse, TextPart, ToolCallPart, ToolReturnPart
    from pydantic_ai.models.function import FunctionModel

    def model(messages, _):
        results = [part.content for sent in messages for part in sent.parts if isinstance(part, ToolReturnPart)]
        if results:
            return ModelResponse(parts=[TextPart(json.dumps(results))])
        asked = calls(messages[0].parts[0].content)
        return ModelResponse(parts=[ToolCallPart(name, args, id) for id, (name, args) in asked.items()])

    return FunctionModel(model)


def google_adk(calls: Calls):
    from google.adk.models import BaseLlm, LlmResponse
    from google.genai import types

    class Scripted(BaseLlm):
        async def generate_content_async(self, llm_request, stream=False):
            parts = [part for content in llm_request.contents for part in content.parts]
            results = [part.function_response.response for part in parts if part.function_response]
            if results:
                said = [types.Part(text=json.dumps(results))]
            else:
                asked = calls(parts[0].text).items()
                said = [
                    types.Part(function_call=types.FunctionCall(id=id, name=name, args=args))
                    for id, (name, args) in asked
                ]
            yield LlmResponse(content=types.Content(role="model", parts=said))

    return Scripted(model="scripted")


def agent_framework(calls: Calls):
    from agent_framework import BaseChatClient, ChatResponse, Content, FunctionInvocationLayer, Message

    class Scripted(FunctionInvocationLayer, BaseChatClient):
        async def _inner_get_response(self, *, messages, stream, options, **_):
            results = [part.result for sent in messages for part in sent.contents if part.type == "function_result"]
            if results:
                said = [Content.from_text(json.dumps(results))]
            else:
                asked = calls(messages[0].text).items()
                said = [Content.from_function_call(id, name, arguments=json.dumps(args)) for id, (name, args) in asked]
            return ChatResponse(messages=[Message(role="assistant", contents=said)])

    return Scripted()


def strands(calls: Calls):
    from strands.models import Model

    class Scripted(Model):
        def get_config(self):
            return {}

        def update_config(self, **_):
            pass

        def structured_output(self, *_, **__):
            raise NotImplementedError

        async def stream(self, messages, *_, **__):
            parts = [part for message in messages for part in message["content"]]
            results = [part["toolResult"]["content"][0]["text"] for part in parts if "toolResult" in part]
            yield {"messageStart": {"role": "assistant"}}
            for id, (name, args) in {} if results else calls(parts[0]["text"]).items():
                yield {"contentBlockStart": {"start": {"toolUse": {"toolUseId": id, "name": name}}}}
                yield {"contentBlockDelta": {"delta": {"toolUse": {"input": json.dumps(args)}}}}
                yield {"contentBlockStop": {}}
            if results:
                yield {"contentBlockDelta": {"delta": {"text": json.dumps(results)}}}
                yield {"contentBlockStop": {}}
            yield {"messageStop": {"stopReason": "end_turn" if results else "tool_use"}}

    return Scripted()


def stream(respond: Callable[[dict], Iterable[dict]]) -> str:
    """Starts a server that answers each request with events. Returns its URL."""

    class Server(BaseHTTPRequestHandler):
        def log_message(self, *_):
            pass

        def do_POST(self):
            asked = json.loads(self.rfile.read(int(self.headers["content-length"])))
            self.send_response(200)
            self.send_header("content-type", "text/event-stream")
            self.end_headers()
            for event in respond(asked):
                name = f"event: {event['type']}\n" if "type" in event else ""
                self.wfile.write(f"{name}data: {json.dumps(event)}\n\n".encode())

    server = ThreadingHTTPServer(("127.0.0.1", 0), Server)
    Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"


def claude_code_events(calls: list[tuple[str, str, dict]]) -> Iterable[dict]:
    """A streamed message with tool calls, each an id, a name and an input. Without any, it ends the
    turn.
    """
    blocks = [
        (
            {"type": "tool_use", "id": id, "name": name, "input": {}},
            {"type": "input_json_delta", "partial_json": json.dumps(input)},
        )
        for id, name, input in calls
    ]
    usage = {"input_tokens": 1, "output_tokens": 1}
    message = {"id": str(uuid4()), "type": "message", "role": "assistant", "model": "m", "content": [], "usage": usage}
    yield {"type": "message_start", "message": message}
    for index, (start, delta) in enumerate(
        blocks or [({"type": "text", "text": ""}, {"type": "text_delta", "text": "done"})]
    ):
        yield {"type": "content_block_start", "index": index, "content_block": start}
        yield {"type": "content_block_delta", "index": index, "delta": delta}
        yield {"type": "content_block_stop", "index": index}
    yield {"type": "message_delta", "delta": {"stop_reason": "tool_use" if calls else "end_turn"}, "usage": usage}
    yield {"type": "message_stop"}


def claude_code(tool: str, inputs: Callable[[str], list[dict]], results: list[str]) -> dict[str, str]:
    """A model for Claude Code. In one message, it calls a tool with each of the inputs for the
    history. It adds the results to `results`.

    Returns the variables that point Claude Code at the model.
    """

    def respond(asked):
        # A reminder for the model can follow the user's message.
        parts = [part for sent in asked["messages"][-2:] for part in sent["content"] if isinstance(part, dict)]
        results.extend(str(part["content"]) for part in parts if part["type"] == "tool_result")
        is_due = asked.get("tools") and not any(part["type"] == "tool_result" for part in parts)
        return claude_code_events(
            [(f"call-{uuid4()}", tool, one) for one in inputs(str(asked["messages"]))] if is_due else []
        )

    quiet = {"CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1", "ENABLE_TOOL_SEARCH": "false"}
    return {"ANTHROPIC_BASE_URL": stream(respond), "ANTHROPIC_API_KEY": "none", **quiet}
