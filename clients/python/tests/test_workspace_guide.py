"""Runs the recipes of docs/guides/workspaces.md verbatim against the real server."""

import random
import uuid
from dataclasses import dataclass
from types import SimpleNamespace

import pytest

import pages
from approval_client import Gate, Pending
from servers import RUN


@dataclass
class Workspace:
    id: str
    parent_id: str
    name: str
    tags: list

    def save_tags(self, tags):
        self.tags = tags


@pytest.fixture
def guide():
    names = {}
    for heading in ("Let each tenant choose its terms", "Reconcile the tree"):
        (snippet,) = pages.snippets(pages.FRAMEWORKS.with_name("workspaces.md"), heading)
        exec(snippet, names)
    return SimpleNamespace(**names)


@pytest.fixture
def admin():
    return Gate(RUN["authority"], RUN["tokens"]["admin"])


def listed(admin, tenant):
    workspaces = admin.list_workspaces(namespace=tenant)
    return [Workspace(one.id, one.parent_id, one.display_name, list(one.tags.names)) for one in workspaces]


def test_reconciling_turns_any_tree_into_any_other(guide, admin):
    tenant = uuid.uuid4().hex
    rng = random.Random(1)
    for _ in range(15):
        ids = rng.sample("abcdefgh", rng.randrange(9))
        tree = [
            Workspace(one, rng.choice(["", *ids[:index]]), rng.choice("xy"), rng.choice([[], ["sandbox"]]))
            for index, one in enumerate(ids)
        ]
        tree.sort(key=lambda workspace: workspace.id)
        guide.reconcile(admin, tenant, tree)
        assert listed(admin, tenant) == tree


def test_tags_change_only_after_an_approval(guide, admin):
    tenant = uuid.uuid4().hex
    root = Workspace("root", "", "Acme", [])
    guide.put(admin, tenant, root)
    # A platform's backend has both roles, but none of the tests' principals does.
    backend = Gate(RUN["authority"], RUN["tokens"]["backend"])
    gate = SimpleNamespace(require=backend.require, put_workspace=admin.put_workspace)
    with pytest.raises(Pending) as pending:
        guide.change_tags(gate, tenant, root, ["sandbox"], "sam")
    assert listed(admin, tenant)[0].tags == []

    Gate(RUN["authority"], RUN["tokens"]["approver"]).decide(pending.value.approval, "approve")
    guide.change_tags(gate, tenant, root, ["sandbox"], "sam")
    assert listed(admin, tenant)[0].tags == ["sandbox"]
