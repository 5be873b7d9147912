"""Claude Code and Codex with the settings of docs/coding-agents.md. A scripted model asks for `terraform destroy`."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import models
import pytest

PAGE = (Path(__file__).parents[4] / "docs/coding-agents.md").read_text()
COMMAND = "terraform destroy"
# Some models send the same id in every turn. That must not let them use an approval again.
CALL_ID = "Bash:0"


def write(file, text):
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)


def setting(language):
    """As on the page, but the hook does not wait for a decision."""
    return re.search(f"```{language}\n(.*?)```", PAGE, re.DOTALL)[1].replace("--workspace prod", "--workspace prod --wait 0s")


def claude(home, variables, results):
    write(home / ".claude/settings.json", setting("json"))
    variables |= models.claude_code("Bash", lambda _: [{"command": COMMAND}], results, CALL_ID)
    return [os.environ["CLAUDE"], "--print", "go", "--allowedTools", f"Bash({COMMAND})"]


def codex(home, variables, results):
    config = home / ".codex/config.toml"
    write(config, models.codex(COMMAND, results, CALL_ID) + setting("text"))
    # The user trusts the hook. Codex stores that with the hash that it reports here.
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([os.environ["CODEX"], "app-server"], cwd=home, env=variables, **pipes) as server:
        for method, params in [("initialize", {"clientInfo": {"name": "test", "version": "1"}}), ("hooks/list", {})]:
            print(json.dumps({"id": method, "method": method, "params": params}), file=server.stdin, flush=True)
            response = next(said for said in map(json.loads, server.stdout) if said.get("id") == method)
    (hook,) = response["result"]["data"][0]["hooks"]
    write(config, config.read_text() + f'[hooks.state."{hook["key"]}"]\ntrusted_hash = "{hook["currentHash"]}"\n')
    return [os.environ["CODEX"], "exec", "--sandbox", "workspace-write", "go"]


@pytest.mark.parametrize("agent", [claude, codex])
def test_a_command_runs_only_with_an_approval_and_once(agent, run, approver, tmp_path):
    home, project, programs = (tmp_path / name for name in ("home", "project", "bin"))
    write(home / ".config/approvals/agent", Path(run["tokens"]["backend"]).read_text())
    write(project / "executed", "")
    subprocess.run(["git", "init", "-q", project], check=True)
    write(programs / "terraform", "#!/bin/sh\necho once >>executed\n")
    (programs / "terraform").chmod(0o755)
    (programs / "approval-authority").symlink_to(run["program"])
    (programs / "node").symlink_to(shutil.which("node"))
    # No variable of the developer's, so that no real model or account is used.
    variables = {"HOME": str(home), "PATH": f"{programs}:{os.defpath}", "APPROVAL_AUTHORITY_SERVER": run["authority"]}
    results = []
    command = agent(home, variables, results)

    def executions():
        results.clear()
        subprocess.run(command, cwd=project, env=variables, stdin=subprocess.DEVNULL, check=True, timeout=60)
        assert results, "the model has called the tool"
        return (project / "executed").read_text().count("once")

    assert executions() == 0 and "Held. Do not repeat it now" in results[0]
    approver.decide("prod")
    assert executions() == 1, results
    assert executions() == 1 and "Held." in results[0]
    (programs / "approval-authority").unlink()
    assert executions() == 1, "a missing hook holds the command, too"
