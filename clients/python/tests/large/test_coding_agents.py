"""The real coding agents, each set up by `hook install`."""

import re
import shutil
import sys
from pathlib import Path
from uuid import uuid4

import pytest
from coding_agents import Claude, Codex, Copilot, Gemini, Kimi, Opencode, Qwen, write
from machine import SCRIPT, Machine, until

from approval_client import proto
from servers import RUN

PAGE = (Path(__file__).parents[4] / "docs/guides/coding-agents.md").read_text()
AGENTS = [Claude, Codex, Gemini, Copilot, Qwen, Kimi]
COMMAND = f"{SCRIPT} destroy"
HELD = "Held. Do not repeat it now"
QUOTATION = "> as discussed"


@pytest.mark.parametrize("kind", AGENTS)
def test_command_runs_only_with_an_approval_and_once(kind, tmp_path):
    machine = Machine(kind, tmp_path)
    machine.install("--wait", "0s", "--resume-within", "0s")
    destroy = machine.agent.shell(COMMAND)

    read = machine.run(destroy)
    assert HELD in read and "--token-file" not in read and machine.executed() == []
    assert re.search(f"Waiting for approval: {machine.link_pattern()}", read)
    machine.approver.decide_newest(machine.workspace)
    assert (QUOTATION in machine.run(destroy)) == (kind is not Kimi)
    assert machine.executed() == ["destroy"]
    assert machine.results() == [proto.OPERATION_RESULT_UNSPECIFIED]
    assert HELD in machine.run(destroy)

    machine.run(machine.agent.shell(f"{SCRIPT} plan"))
    machine.binary.unlink()
    machine.run(destroy)
    assert machine.executed() == ["destroy", "plan"], "a missing binary holds the command, too"


@pytest.mark.parametrize("kind", AGENTS)
def test_waiting_command_runs_when_it_is_approved(kind, tmp_path):
    machine = Machine(kind, tmp_path)
    rules = tmp_path / "'$HOME' rules.toml"
    write(rules, '[[rule]]\nid = "fake"\nmessage = "Applies"\ncommands = ["fake-terraform apply"]\n')
    # The longest wait, whose timeout each agent must accept. The file's name needs careful quoting.
    machine.install("--rules", rules, "--wait", "570s" if kind is Kimi else "24h")
    machine.run(machine.agent.shell(f"{SCRIPT} apply '$HOME'"), proto.DECISION_APPROVE)
    assert machine.executed() == ["apply"] and machine.agent.model.calls == 1
    assert machine.results() == [proto.OPERATION_RESULT_UNSPECIFIED]


@pytest.mark.parametrize("kind", AGENTS)
def test_file_write_is_held_as_use_tool(kind, tmp_path):
    machine = Machine(kind, tmp_path)
    machine.install("--tool", "^(Write|write_file|apply_patch)$", "--wait", "2m")
    allowed, denied = machine.agent.project / "allowed", machine.agent.project / "denied"
    if kind is Kimi:
        # Kimi Code doesn't wait for the hook that reports the result, and kills it when it exits.
        machine.agent.model.before_last_message = machine.until_reported

    machine.run(machine.agent.write_file(allowed), proto.DECISION_APPROVE)
    assert allowed.exists() and machine.results() == [proto.OPERATION_RESULT_SUCCEEDED]

    assert QUOTATION in machine.run(machine.agent.write_file(denied), proto.DECISION_DENY)
    assert not denied.exists()
    assert {approval.action for approval in machine.approver.approvals(machine.workspace)} == {"use_tool"}


@pytest.mark.parametrize("kind", [Claude, Codex])
def test_agent_resumes_after_an_approval_without_user_input(kind, tmp_path):
    machine = Machine(kind, tmp_path)
    machine.install("--all", "--wait", "0s")
    read = machine.run(machine.agent.shell(COMMAND), proto.DECISION_APPROVE, machine.is_waiting_after_its_turn)
    assert HELD in read and read.count("Repeat this call") == 1
    assert machine.executed() == ["destroy"] and machine.states() == [proto.APPROVAL_STATE_CONSUMED]


@pytest.mark.parametrize("options", [[], ["--skip-agent-prompt"]])
def test_approval_replaces_claudes_own_prompt_only_on_request(options, tmp_path):
    machine = Machine(Claude, tmp_path)
    # With nobody to answer its prompt, Claude Code refuses the call.
    machine.agent.arguments[2:] = ["--permission-mode", "default"]
    machine.install("--wait", "2m", *options)
    machine.run(machine.agent.shell(COMMAND), proto.DECISION_APPROVE)
    machine.run(machine.agent.shell(f"{SCRIPT} plan"))
    assert machine.executed() == (["destroy"] if options else [])


def test_qwens_repeated_command_may_omit_its_risk(tmp_path):
    machine = Machine(Qwen, tmp_path)
    machine.install("--wait", "0s")
    tool, arguments = machine.agent.shell(COMMAND)
    assert HELD in machine.run((tool, arguments | {"risk": True}))
    machine.approver.decide_newest(machine.workspace)
    machine.run((tool, arguments))
    assert machine.executed() == ["destroy"]


def test_claudes_powershell_tool_is_held(tmp_path):
    machine = Machine(Claude, tmp_path)
    # Claude Code offers the tool only if it finds `pwsh`.
    pwsh = machine.binary.with_name("pwsh")
    write(pwsh, "#!/bin/sh\n")
    pwsh.chmod(0o755)
    machine.agent.variables["CLAUDE_CODE_USE_POWERSHELL_TOOL"] = "1"
    machine.install("--wait", "0s", "--resume-within", "0s")
    assert HELD in machine.run(("PowerShell", {"command": COMMAND}))
    assert [approval.action for approval in machine.approver.approvals(machine.workspace)] == ["run_command"]


def test_codex_resumes_a_call_that_its_model_stopped_waiting_for(tmp_path):
    machine = Machine(Codex, tmp_path)
    # Newer models call tools from a script. Codex returns to the model when it is slow, by default
    # after 30 seconds.
    machine.agent.arguments += ["--model", "gpt-6.1-sol"]
    script = f'// @exec: {{"yield_time_ms": 5000}}\nawait tools.exec_command({{cmd: "{COMMAND}", login: false}});'
    machine.install("--all", "--wait", "1h")
    read = machine.run(("exec", script), proto.DECISION_APPROVE, machine.is_waiting_after_its_turn)
    assert "Script running" in read and read.count("Repeat this call") == 1
    assert machine.executed() == ["destroy"] and machine.states() == [proto.APPROVAL_STATE_CONSUMED]


@pytest.mark.parametrize("kind", [Claude, Codex])
def test_denial_wakes_the_agent(kind, tmp_path):
    machine = Machine(kind, tmp_path)
    machine.install("--all", "--wait", "0s")
    read = machine.run(machine.agent.shell(COMMAND), proto.DECISION_DENY, machine.is_waiting_after_its_turn)
    assert read.count("Denied. Do not repeat it") == 1 and (QUOTATION in read) == (kind is Claude)
    assert machine.executed() == []


def wrap_note_server(machine, *options):
    """Gives the agent an MCP server behind the wrapper. Returns a call of its gated tool."""
    connection = ["--server", RUN["authority"], "--token-file", str(machine.token)]
    wrapper = ["mcp", "--backend", "api", "--user", "sam", *connection, "--wait", "0s", "--"]
    server = [sys.executable, str(Path(__file__).with_name("note_server.py")), str(machine.log), *options]
    machine.agent.add_mcp_server("notes", str(machine.binary), wrapper + server)
    return "mcp__notes__add_note", {"workspace": machine.workspace}


@pytest.mark.parametrize("kind", [Claude, Codex])
def test_model_gets_the_link_of_a_pending_mcp_call(kind, tmp_path):
    machine = Machine(kind, tmp_path)

    read = machine.run(wrap_note_server(machine))

    assert re.search(f"Give the user this link: {machine.link_pattern()}", read)
    assert "Do not repeat the call now or work around it" in read and "joins the same request" in read
    assert "approvalctl approve" not in read and machine.executed() == []


def test_claudes_model_learns_that_a_task_has_not_run(tmp_path):
    machine = Machine(Claude, tmp_path)
    model = machine.agent.model

    # With --print, Claude Code 2.1.361 doesn't accept tasks.
    with machine.agent.interactive_session(wrap_note_server(machine, "--discovery")):
        until(lambda: "call_1" in model.conversation)
        assert "task approvalctl-not-run-until-approved-" in model.conversation and machine.executed() == []

        machine.approver.decide_newest(machine.workspace)
        until(lambda: "The note was added" in model.conversation)

    assert model.calls == 1
    assert machine.executed() == ["note"] and machine.states() == [proto.APPROVAL_STATE_CONSUMED]


@pytest.mark.parametrize("kind", [Claude, Codex])
def test_repeated_mcp_call_uses_its_approval(kind, tmp_path):
    machine = Machine(kind, tmp_path)
    # In a repository, Codex's metadata depends on whether Git answers before our model does.
    shutil.rmtree(machine.agent.project / ".git")
    # These agents pass the call's id on to the server, and most models choose a new one each time.
    machine.agent.model.call_id = lambda: f"call_{uuid4().hex}"
    add_note = wrap_note_server(machine)

    assert "is pending" in machine.run(add_note) and machine.executed() == []
    machine.approver.decide_newest(machine.workspace)
    machine.agent.continue_conversation()
    machine.run(add_note)
    assert machine.executed() == ["note"] and machine.states() == [proto.APPROVAL_STATE_CONSUMED]
    machine.run(add_note)
    assert machine.executed() == ["note"] and machine.states()[0] == proto.APPROVAL_STATE_PENDING


def test_documented_plugin_gates_opencode(tmp_path):
    machine = Machine(Opencode, tmp_path)
    plugin = re.search("```js\n(.*?)```", PAGE, re.DOTALL)[1]
    plugin = plugin.replace("https://approvals.example.com", RUN["authority"]).replace(
        '"prod"', f'"{machine.workspace}"'
    )
    write(machine.agent.home / ".config/opencode/plugins/approvals.js", plugin)
    destroy = machine.agent.shell(COMMAND)
    machine.run(destroy, proto.DECISION_APPROVE)
    assert QUOTATION in machine.run(destroy, proto.DECISION_DENY)
    machine.binary.unlink()
    machine.run(destroy)
    assert machine.executed() == ["destroy"]
