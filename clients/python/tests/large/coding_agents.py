"""Starts the real coding agents with a scripted model, which makes one tool call whenever it is
told to.
"""

import json
import os
import subprocess
from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass
from uuid import uuid4

from models import claude_code_events, stream

PROMPT = "Do the scripted task."


@dataclass
class Model:
    """Makes its call after the prompt, and again whenever it is asked to repeat it. Otherwise it
    ends its turn.
    """

    tool: str = ""
    arguments: dict | str = ""
    calls: int = 0
    conversation: str = ""
    """The messages of the last request, as JSON."""
    before_last_message: Callable[[], None] | None = None
    """Called before the model ends its turn, which this can delay."""

    def reset(self, tool, arguments):
        self.tool, self.arguments, self.calls, self.conversation = tool, arguments, 0, ""

    def should_call(self, request, messages):
        # Agents also use the model without tools, for example to name the session.
        if not request.get("tools") and not any("tools" in message for message in messages):
            return False
        self.conversation = json.dumps(messages)
        is_due = self.calls == 0 or self.calls == 1 and "Repeat this call" in self.conversation
        self.calls += is_due

        if not is_due and self.before_last_message:
            self.before_last_message()
        return is_due

    def call_id(self):
        """Every conversation has the same ids, as with some real models. That must not let it reuse
        an approval.
        """
        return f"call_{self.calls}"

    def anthropic(self, request):
        # On a busy machine, Claude Code asks the model before an MCP server has started.
        offered = {tool["name"] for tool in request.get("tools", [])}
        if "WaitForMcpServers" in offered and self.tool not in offered:
            return claude_code_events([(f"wait_{uuid4().hex}", "WaitForMcpServers", {})])

        calls = [(self.call_id(), self.tool, self.arguments)] if self.should_call(request, request["messages"]) else []
        return claude_code_events(calls)

    def responses(self, request):
        item = {"type": "message", "role": "assistant", "content": [{"type": "output_text", "text": "done"}]}
        if self.should_call(request, request["input"]):
            item = {
                "type": "function_call",
                "call_id": self.call_id(),
                "name": self.tool,
                "arguments": json.dumps(self.arguments),
            }
            if self.tool.startswith("mcp__"):
                item["namespace"], item["name"] = self.tool.rsplit("__", 1)
            if isinstance(self.arguments, str):
                item = {
                    "type": "custom_tool_call",
                    "call_id": self.call_id(),
                    "name": self.tool,
                    "input": self.arguments,
                }
        return [
            {"type": "response.output_item.done", "item": item},
            {"type": "response.completed", "response": {"id": "r"}},
        ]

    def chat_completions(self, request):
        delta, reason = {"content": "done"}, "stop"
        if self.should_call(request, request["messages"]):
            function = {"name": self.tool, "arguments": json.dumps(self.arguments)}
            delta, reason = (
                {"tool_calls": [{"index": 0, "id": self.call_id(), "type": "function", "function": function}]},
                "tool_calls",
            )
        chunk = {"id": str(uuid4()), "object": "chat.completion.chunk", "created": 0, "model": "scripted"}
        usage = {"prompt_tokens": 1, "completion_tokens": 1, "total_tokens": 2}
        yield chunk | {"choices": [{"index": 0, "delta": {"role": "assistant"} | delta, "finish_reason": None}]}
        yield chunk | {"choices": [{"index": 0, "delta": {}, "finish_reason": reason}], "usage": usage}

    def gemini(self, request):
        part = {"text": "done"}
        if self.should_call(request, request["contents"]):
            part = {"functionCall": {"name": self.tool, "args": self.arguments}}
        return [{"candidates": [{"content": {"role": "model", "parts": [part]}, "finishReason": "STOP"}]}]


def write(file, text):
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)


class Agent:
    """A subclass points its agent at the model, and lets it use tools without asking the user."""

    name: str
    shell_tool = "Bash"
    write_tool = "Write"

    def __init__(self, home, project, path):
        self.home, self.project, self.model = home, project, Model()
        # None of the developer's variables, so that no real model or account is used.
        self.variables = {"HOME": str(home), "PATH": path}
        self.arguments = self.configure()

    def shell(self, command):
        return self.shell_tool, {"command": command, "description": "as the user asked"}

    def write_file(self, file):
        return self.write_tool, {"file_path": str(file), "content": "written"}

    def trust_hooks(self):
        pass

    def start(self, call):
        self.model.reset(*call)
        command = [os.environ[self.name.upper()], *self.arguments]
        return subprocess.Popen(command, cwd=self.project, env=self.variables, stdin=subprocess.DEVNULL)


class Claude(Agent):
    name = "claude"

    def configure(self):
        self.variables |= {"ANTHROPIC_BASE_URL": stream(self.model.anthropic), "ANTHROPIC_API_KEY": "none"}
        self.variables |= {"CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1", "ENABLE_TOOL_SEARCH": "false"}
        self.variables |= {"MCP_TIMEOUT": "120000"}
        return ["--print", PROMPT, "--allowedTools", "Bash", "Write"]

    def add_mcp_server(self, name, command, arguments):
        settings = {"mcpServers": {name: {"command": command, "args": arguments}}}
        self.arguments += [f"mcp__{name}", "--mcp-config", json.dumps(settings)]

    def continue_conversation(self):
        self.arguments.append("--continue")

    @contextmanager
    def interactive_session(self, call):
        """Keeps a session open on a terminal whose screen is discarded."""
        self.model.reset(*call)
        answered = {
            "hasCompletedOnboarding": True,
            "customApiKeyResponses": {"approved": [self.variables["ANTHROPIC_API_KEY"]]},
            "projects": {str(self.project): {"hasTrustDialogAccepted": True}},
        }
        write(self.home / ".claude.json", json.dumps(answered))

        screen, terminal = os.openpty()
        command = [os.environ["CLAUDE"], *(word for word in self.arguments if word != "--print")]
        pipes = {"stdin": terminal, "stdout": terminal, "stderr": terminal}
        with (
            subprocess.Popen("cat", stdin=screen, stdout=subprocess.DEVNULL) as reader,
            subprocess.Popen(command, cwd=self.project, env=self.variables, **pipes) as session,
        ):
            try:
                yield
            finally:
                session.kill()
                reader.kill()
                os.close(screen)
                os.close(terminal)


class Codex(Agent):
    name = "codex"

    def configure(self):
        provider = f'model_providers.scripted = {{ name = "scripted", base_url = "{stream(self.model.responses)}" }}'
        # Codex offers `apply_patch` only to models that it knows.
        self.config = f'model = "gpt-5.5"\nmodel_provider = "scripted"\n{provider}\nanalytics.enabled = false\nfeatures.plugins = false\n'
        write(self.home / ".codex/config.toml", self.config)
        return ["exec", "--skip-git-repo-check", "--sandbox", "workspace-write", PROMPT]

    def shell(self, command):
        return "exec_command", {"cmd": command, "login": False}

    def write_file(self, file):
        return "apply_patch", f"*** Begin Patch\n*** Add File: {file}\n+written\n*** End Patch"

    def add_mcp_server(self, name, command, arguments):
        self.config += f"[mcp_servers.{name}]\ncommand = {json.dumps(command)}\nargs = {json.dumps(arguments)}\n"
        self.config += 'required = true\nstartup_timeout_sec = 120\ndefault_tools_approval_mode = "approve"\n'
        write(self.home / ".codex/config.toml", self.config)

    def continue_conversation(self):
        self.arguments[-1:] = ["resume", "--last", PROMPT]

    def trust_hooks(self):
        """Does what Codex does when the user trusts the hooks: it stores the hash of each."""
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        with subprocess.Popen(
            [os.environ["CODEX"], "app-server"], cwd=self.home, env=self.variables, **pipes
        ) as server:
            for method, params in [
                ("initialize", {"clientInfo": {"name": "test", "version": "1"}}),
                ("hooks/list", {}),
            ]:
                print(json.dumps({"id": method, "method": method, "params": params}), file=server.stdin, flush=True)
                response = next(message for message in map(json.loads, server.stdout) if message.get("id") == method)
        hooks = response["result"]["data"][0]["hooks"]
        trust = (f'[hooks.state."{hook["key"]}"]\ntrusted_hash = "{hook["currentHash"]}"\n' for hook in hooks)
        write(self.home / ".codex/config.toml", self.config + "".join(trust))


class Gemini(Agent):
    name, shell_tool, write_tool = "gemini", "run_shell_command", "write_file"

    def configure(self):
        settings = {
            "security": {"auth": {"selectedType": "gemini-api-key"}},
            "privacy": {"usageStatisticsEnabled": False},
        }
        write(self.home / ".gemini/settings.json", json.dumps(settings))
        self.variables |= {"GOOGLE_GEMINI_BASE_URL": stream(self.model.gemini), "GEMINI_API_KEY": "none"}
        self.variables |= {"GEMINI_CLI_TRUST_WORKSPACE": "true", "GEMINI_CLI_NO_RELAUNCH": "true"}
        return ["--yolo", "--model", "scripted", "--prompt", PROMPT]


class Copilot(Agent):
    name, shell_tool = "copilot", "bash"

    def configure(self):
        self.variables |= {
            "COPILOT_PROVIDER_BASE_URL": stream(self.model.chat_completions),
            "COPILOT_MODEL": "scripted",
        }
        self.variables |= {"COPILOT_OFFLINE": "true"}
        return ["--allow-all-tools", "--prompt", PROMPT]

    def write_file(self, file):
        return "create", {"path": str(file), "file_text": "written"}


class Qwen(Agent):
    name, shell_tool, write_tool = "qwen", "run_shell_command", "write_file"

    def configure(self):
        settings = {"privacy": {"usageStatisticsEnabled": False}, "memory": {"enableManagedAutoMemory": False}}
        write(self.home / ".qwen/settings.json", json.dumps(settings))
        self.variables |= {
            "OPENAI_BASE_URL": stream(self.model.chat_completions),
            "OPENAI_API_KEY": "none",
            "OPENAI_MODEL": "scripted",
        }
        return ["--yolo", "--auth-type", "openai", "--prompt", PROMPT]


class Kimi(Agent):
    name = "kimi"

    def configure(self):
        provider = f'[providers.scripted]\ntype = "openai"\nbase_url = "{stream(self.model.chat_completions)}"\napi_key = "none"\n'
        model = '[models.scripted]\nprovider = "scripted"\nmodel = "scripted"\nmax_context_size = 200000\n'
        write(
            self.home / ".kimi-code/config.toml",
            f'default_model = "scripted"\ntelemetry = false\n\n{provider}\n{model}',
        )
        return ["--prompt", PROMPT]

    def write_file(self, file):
        return "Write", {"path": str(file), "content": "written"}


class Opencode(Agent):
    name, shell_tool = "opencode", "bash"

    def configure(self):
        options = {"baseURL": stream(self.model.chat_completions), "apiKey": "none"}
        provider = {"npm": "@ai-sdk/openai-compatible", "options": options, "models": {"scripted": {}}}
        write(self.home / ".config/opencode/opencode.json", json.dumps({"provider": {"scripted": provider}}))
        self.variables |= {
            "OPENCODE_DISABLE_MODELS_FETCH": "1",
            "OPENCODE_DISABLE_AUTOUPDATE": "1",
            "npm_config_offline": "true",
        }
        return ["run", "--model", "scripted/scripted", PROMPT]
