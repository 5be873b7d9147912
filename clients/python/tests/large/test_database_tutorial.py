"""Follows docs/tutorials/gate-a-database.md with the real PostgreSQL, DBHub, Caddy and Claude Code.

Only the two addresses differ from the page, and a token approves in place of Alice's phone.
"""

import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import tomllib
from contextlib import contextmanager
from pathlib import Path

import pytest
from coding_agents import PROMPT, Claude, write
from machine import TIMEOUT_SECONDS, Machine, until

from approval_client import proto
from servers import RUN, Approver

PAGE = (Path(__file__).parents[4] / "docs/tutorials/gate-a-database.md").read_text()
PG_BIN = Path(os.environ["PG_BIN"])

SHOP = """
CREATE TABLE orders (id serial PRIMARY KEY);
INSERT INTO orders SELECT generate_series(1, 3);
CREATE FUNCTION purge() RETURNS void SECURITY DEFINER LANGUAGE sql AS 'DELETE FROM orders WHERE id = 2';
"""

PHONE = """
[[bindings]]
role = "approver"
principals = ["tokens:viewer"]
workspaces = ["*"]
actions = ["*"]
"""


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


class Postgres:
    """A server that asks TCP clients for their passwords."""

    def __init__(self, directory):
        self.directory, self.port = directory, free_port()
        # PostgreSQL refuses to run as root.
        self.user = "nobody" if os.geteuid() == 0 else None
        shutil.chown(directory, self.user or os.geteuid())

    def run(self, program, *arguments):
        subprocess.run([PG_BIN / program, "-D", ".", *arguments], cwd=self.directory, user=self.user, check=True)

    def query(self, sql, database="shop"):
        command = [PG_BIN / "psql", "-XAt", "-h", self.directory, "-p", str(self.port), "-c", sql, database, "owner"]
        return subprocess.check_output(command, text=True).split()

    def orders(self):
        return self.query("SELECT id FROM orders ORDER BY id")


@pytest.fixture
def postgres():
    with tempfile.TemporaryDirectory() as directory:
        server = Postgres(directory)
        server.run("initdb", "--username=owner", "--auth-local=trust", "--auth-host=scram-sha-256", "--no-sync")
        server.run("pg_ctl", "start", "-o", f"-h 127.0.0.1 -p {server.port} -k {directory}")
        try:
            server.query("CREATE DATABASE shop", "postgres")
            server.query(SHOP)
            yield server
        finally:
            server.run("pg_ctl", "stop", "--mode=immediate")


@contextmanager
def authority(commands, directory):
    """Pastes the commands into a shell, and stops the programs that they have started at the end."""
    programs = [Path(RUN["binary"]).parent, Path(os.environ["CADDY"]).parent]
    variables = {"HOME": directory, "PATH": os.pathsep.join(map(str, [*programs, os.defpath])), "PG_BIN": PG_BIN}
    script = f"trap 'wait; exit' TERM\n{commands}\ntouch started; wait"
    with subprocess.Popen(["bash", "-ec", script], cwd=directory, env=variables, process_group=0) as shell:
        try:
            until(lambda: (directory / "started").exists() or shell.poll() is not None)
            assert shell.poll() is None
            yield lambda command: subprocess.run(command, shell=True, cwd=directory, env=variables).returncode == 0
        finally:
            os.killpg(shell.pid, signal.SIGTERM)


def connect(machine, command, token):
    """Answers the prompts on a terminal, and approves the test request."""
    keyboard, terminal = os.openpty()
    pipes = {"stdin": terminal, "stdout": terminal, "stderr": terminal}
    process = subprocess.Popen(f"exec {command}", shell=True, env=machine.agent.variables, **pipes)
    os.close(terminal)
    try:
        screen = ""
        for prompt, answer in [("shown):", token.strip() + "\n"), ("claude?", "y\n"), ("Sent a test", "")]:
            while prompt not in screen:
                screen += os.read(keyboard, 4096).decode()
            os.write(keyboard, answer.encode())
        machine.approver.decide_newest(machine.workspace)
        assert process.wait(TIMEOUT_SECONDS) == 0
    finally:
        process.kill()
        os.close(keyboard)


def sql(source, statement):
    return f"mcp__db__execute_sql_{source}", {"sql": statement}


def test_reads_pass_and_a_write_is_held(postgres, tmp_path):
    url = f"http://localhost:{free_port()}"
    page = PAGE.replace("https://approvals.example.com", url).replace("db.example.com", f"127.0.0.1:{postgres.port}")
    roles, dbhub, add_dbhub, start, connect_laptop, select, delete = re.findall("```\\w+\n(.*?)\n```", page, re.DOTALL)

    machine = Machine(Claude, tmp_path)
    machine.agent.arguments = ["--print", PROMPT, "--allowedTools", "mcp__db"]
    machine.binary.with_name("claude").symlink_to(os.environ["CLAUDE"])
    machine.binary.with_name("npx").symlink_to(shutil.which("npx"))
    # npx finds the pinned DBHub in the project, and downloads nothing.
    (machine.agent.project / "node_modules").symlink_to(os.environ["NODE_MODULES"])
    machine.agent.variables["npm_config_offline"] = "true"

    postgres.query(roles)
    write(machine.agent.home / "dbhub.toml", dbhub)
    subprocess.run(add_dbhub, shell=True, env=machine.agent.variables, check=True)

    server = tmp_path / "server"
    server.mkdir()
    with authority(start, server) as succeeds:
        until(lambda: succeeds("approval-authority health"))
        write(server / "policy.toml", (server / "policy.toml").read_text() + PHONE)
        assert succeeds("approval-authority reload")
        listen = tomllib.loads((server / "approval-authority.toml").read_text())["server"]["listen"]
        machine.workspace, machine.approver = "alice", Approver(f"http://{listen}", server / "viewer.token")

        token = (server / "alice-agent.token").read_text()
        connect(machine, connect_laptop, token)
        connect(machine, connect_laptop.split(" --tool")[0], token)

        assert re.search(r"count\W+3\W", machine.run(sql("read", select)))
        for statement in [delete, "SELECT purge()"]:
            assert "read-only" in machine.run(sql("read", statement)).lower()
        assert machine.states() == [proto.APPROVAL_STATE_WITHDRAWN] * 2, "only the test requests"

        def is_held():
            assert postgres.orders() == ["1", "2", "3"]
            return machine.is_waiting_after_its_turn()

        read = machine.run(sql("write", delete), proto.DECISION_APPROVE, is_held)
        request = machine.approver.approvals("alice")[0]
        assert f"Waiting for approval: {url}/approvals/{request.id}" in read
        assert request.state == proto.APPROVAL_STATE_CONSUMED and delete in str(request.context)
        assert postgres.orders() == ["2", "3"]
