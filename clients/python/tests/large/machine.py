"""A developer's machine with a real coding agent. Its dangerous command is a script that logs its
runs.
"""

import html
import os
import subprocess
import time
from pathlib import Path
from uuid import uuid4

from coding_agents import write

from approval_client import proto
from servers import RUN, Approver

# Called by its path, because some agents reset PATH, and a real `terraform` must never run.
SCRIPT = "./fake-terraform"
TIMEOUT_SECONDS = 180


def until(condition):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


class Machine:
    """A developer's machine with one agent and its own workspace."""

    def __init__(self, kind, directory):
        self.workspace, self.approver = f"agent-{uuid4()}", Approver()
        project, programs = directory / "project", directory / "bin"
        self.log, self.binary = project / "executed", programs / "approvalctl"
        write(self.log, "")
        subprocess.run(["git", "init", "-q", project], check=True)
        write(project / SCRIPT, f'#!/bin/sh\necho "$1" >>{self.log}\n[ "$1" != apply ]\n')
        (project / SCRIPT).chmod(0o755)
        programs.mkdir()
        self.binary.symlink_to(RUN["binary"])
        (programs / "node").symlink_to(os.environ["NODE"])
        self.agent = kind(directory / "home", project, f"{programs}:{os.defpath}")
        self.token = self.agent.home / ".config/approvals/agent"
        write(self.token, Path(RUN["tokens"]["backend"]).read_text())
        self.token.chmod(0o600)

    def install(self, *options):
        connection = ["--server", RUN["authority"], "--token-file", self.token, "--workspace", self.workspace]
        command = [self.binary, "hook", "install", self.agent.name, "--user", "sam", *connection, *options]
        subprocess.run(command, env=self.agent.variables, check=True)
        self.agent.trust_hooks()

    def run(self, call, decision=None, when=lambda: True):
        """Runs the agent with a model that makes this call, and returns everything that the model
        read.

        With a `decision`, an approver decides the request meanwhile, as soon as `when` is true.
        """
        with self.agent.start(call) as process:
            try:
                deadline = time.monotonic() + TIMEOUT_SECONDS
                while decision and not (self.states()[:1] == [proto.APPROVAL_STATE_PENDING] and when()):
                    assert process.poll() is None and time.monotonic() < deadline, self.agent.model.conversation
                    time.sleep(0.05)
                if decision:
                    self.approver.decide_newest(self.workspace, decision)
                assert process.wait(TIMEOUT_SECONDS) == 0
            finally:
                process.kill()
        assert self.agent.model.calls, "the model has called the tool"
        # Gemini CLI and Qwen Code escape the text that a hook adds.
        return html.unescape(self.agent.model.conversation)

    def executed(self):
        return self.log.read_text().split()

    def states(self):
        return [approval.state for approval in self.approver.approvals(self.workspace)]

    def link_pattern(self):
        """A regular expression for the page of the newest request."""
        return rf"https?://[\w.:]+/approvals/{self.approver.approvals(self.workspace)[0].id}"

    def results(self):
        return self.approver.results(self.workspace)

    def until_reported(self):
        self.approver.until_event(self.workspace, proto.EVENT_TYPE_RESULT_REPORTED)

    def is_waiting_after_its_turn(self):
        return any(self.agent.home.glob(".local/state/approval-authority/hook/*/waiter"))
