"""Runs the mirror of docs/guides/events.md verbatim against the real server, and kills it."""

import random
import sqlite3
import subprocess
import sys
import time
import uuid
from contextlib import closing

import pytest

import pages
from approval_client import Gate, Operation, Pending, proto
from servers import RUN


class Mirror:
    def __init__(self, directory, tenant):
        (snippet,) = pages.snippets(pages.FRAMEWORKS.with_name("events.md"), "Mirror the pending requests")
        snippet = snippet.replace("/run/secrets/viewer-token", RUN["tokens"]["approver"]).replace("acme", tenant)
        self.command, self.directory = [sys.executable, "-c", snippet], directory
        self.start()

    def start(self):
        self.process = subprocess.Popen(self.command, cwd=self.directory)

    def kill(self):
        assert self.process.poll() is None, "the mirror has ended by itself"
        self.process.kill()
        self.process.wait()

    def ids(self):
        with closing(sqlite3.connect(self.directory / "mirror.db")) as db:
            if not db.execute("SELECT 1 FROM sqlite_master WHERE name = 'pending'").fetchone():
                return set()
            return {approval_id for (approval_id,) in db.execute("SELECT id FROM pending")}

    def until(self, holds):
        deadline = time.monotonic() + 60
        while not holds(self.ids()):
            assert self.process.poll() is None and time.monotonic() < deadline, self.ids()
            time.sleep(0.02)


class Tenant:
    def __init__(self):
        self.name = uuid.uuid4().hex
        self.backend, self.approver, self.admin = (
            Gate(RUN["authority"], RUN["tokens"][role]) for role in ("backend", "approver", "admin")
        )
        for workspace, parent in [("org", ""), ("team", "org"), ("other", "org"), ("w1", "team"), ("w2", "team")]:
            self.put(workspace, parent)

    def put(self, workspace, parent):
        workspace = proto.Workspace(namespace=self.name, id=workspace, parent_id=parent)
        self.admin.call(proto.PutWorkspaceRequest(workspace=workspace))

    def request(self, workspace):
        context = {"number": uuid.uuid4().hex}
        with pytest.raises(Pending) as pending:
            self.backend.require(
                Operation(
                    namespace=self.name,
                    workspace_id=workspace,
                    action="delete_workspace",
                    on_behalf_of="sam",
                    context=context,
                )
            )
        return pending.value.approval

    def decide_one(self, rng):
        pending = list(self.approver.list_approvals(namespace=self.name, states=[proto.APPROVAL_STATE_PENDING]))
        if pending:
            self.approver.decide(rng.choice(pending), rng.choice(["approve", "deny"]), reason="checked")

    def fresh_snapshot(self):
        request = proto.WatchApprovalsRequest(
            namespace=self.name, workspace_ids=["team"], include_descendants=True, start=proto.WATCH_START_PENDING
        )
        ids = set()
        with self.approver.subscribe(request) as subscription:
            for message, _ in subscription:
                if isinstance(message, proto.Bookmark):
                    return ids
                ids.add(message.id)


@pytest.fixture
def tenant():
    return Tenant()


@pytest.fixture
def mirror(tenant, tmp_path):
    tenant.request("w1")
    mirror = Mirror(tmp_path, tenant.name)
    yield mirror
    mirror.kill()


def check_matches_a_fresh_snapshot(mirror, tenant):
    last = tenant.request("team")
    expected = tenant.fresh_snapshot()
    assert last.id in expected
    mirror.until(lambda ids: ids == expected)


def test_decision_in_a_child_closes_the_escalated_request(mirror, tenant):
    approval = tenant.request("w1")
    mirror.until(lambda ids: approval.id in ids)
    tenant.approver.decide(approval, "approve")
    mirror.until(lambda ids: approval.id not in ids)


def test_workspace_that_leaves_or_joins_the_team_while_the_mirror_is_down(mirror, tenant):
    check_matches_a_fresh_snapshot(mirror, tenant)
    mirror.kill()
    tenant.request("unregistered")
    tenant.put("unregistered", "team")
    mirror.start()
    check_matches_a_fresh_snapshot(mirror, tenant)
    mirror.kill()
    tenant.put("w1", "other")
    tenant.request("w1")
    mirror.start()
    check_matches_a_fresh_snapshot(mirror, tenant)


def test_mirror_survives_being_killed_during_requests_decisions_and_moves(mirror, tenant):
    rng = random.Random(1)
    for _ in range(6):
        for step in rng.sample(["request"] * 6 + ["decide"] * 3 + ["move", "kill"], 11):
            if step == "request":
                tenant.request(rng.choice(["team", "w1", "w2", "other"]))
            elif step == "decide":
                tenant.decide_one(rng)
            elif step == "move":
                tenant.put(rng.choice(["w1", "w2"]), rng.choice(["team", "other"]))
            else:
                mirror.kill()
                mirror.start()
        check_matches_a_fresh_snapshot(mirror, tenant)
