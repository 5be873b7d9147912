"""The methods of both gates, with one scenario for the fakes and the real server. See
../../conformance/README.md.
"""

import asyncio
import inspect
import re
import uuid
from contextlib import AsyncExitStack, contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from approval_client import (
    ROOT,
    AsyncGate,
    AsyncListing,
    AsyncPermit,
    Closed,
    Denied,
    Gate,
    InvalidOperation,
    Operation,
    Pending,
    Refused,
    ShownApproval,
    SubscriptionError,
    Unavailable,
    proto,
)
from approval_client.requests import decide_request
from approval_client.servers import METHODS
from approval_client.testing import AsyncFakeGate, FakeGate
from servers import RUN

TENANT = {"namespace": "acme"}


class Awaiting:
    """Lets one test await the methods of either gate."""

    def __init__(self, gate):
        self.gate = gate

    def __getattr__(self, name):
        async def method(*arguments, **options):
            value = getattr(self.gate, name)(*arguments, **options)
            if isinstance(value, AsyncListing):
                return [item async for item in value]
            return await value if inspect.isawaitable(value) else value

        return method


def gates(kind):
    names = ("backend", "approver", "admin")
    if kind in (Gate, AsyncGate):
        return [Awaiting(kind(RUN["authority"], RUN["tokens"][name])) for name in names]
    return map(Awaiting, map(kind().with_token, names))


@contextmanager
def raises(kind, **fields):
    with pytest.raises(kind) as raised:
        yield
    assert fields.items() <= vars(raised.value).items()


async def enter(stack, permit):
    return await stack.enter_async_context(permit) if isinstance(permit, AsyncPermit) else stack.enter_context(permit)


def state(approval):
    return proto.ApprovalState.Name(approval.state).removeprefix("APPROVAL_STATE_")


class Scenario:
    def __init__(self, kind):
        self.backend, self.approver, self.admin = gates(kind)
        self.ids = self.a, self.b, self.w = [f"{kind.__name__}-{name}" for name in "abw"]
        self.operation = Operation(workspace_id=self.w, action="delete_workspace", on_behalf_of="sam", **TENANT)

    async def run(self):
        for step in (self.register, self.withdraw, self.move, self.approve, self.deny, self.delete, self.tag):
            await step()

    async def put(self, workspace_id, parent_id, **fields):
        return await self.admin.put_workspace(workspace_id, parent_id=parent_id, **fields, **TENANT)

    async def tree(self):
        return [one.id for one in await self.admin.list_workspaces(page_size=1, **TENANT) if one.id in self.ids]

    async def current_state(self, approval):
        return state(await self.approver.get_approval(approval.id, **TENANT))

    async def request(self, **changes):
        with pytest.raises(Pending) as pending:
            await self.backend.require(replace(self.operation, **changes))
        return pending.value.approval

    async def register(self):
        await self.put(self.a, ROOT)
        await self.put(self.b, ROOT)
        await self.put(self.w, self.a)
        for empty in ("", None):
            with raises(InvalidOperation):
                await self.put(self.w, empty)
        with raises(Refused, reason="PARENT_NOT_FOUND"):
            await self.put(self.w, "unknown")
        with raises(InvalidOperation, reason="WORKSPACE_CYCLE"):
            await self.put(self.a, self.w)
        assert await self.tree() == self.ids
        filtered = await self.admin.list_workspaces(workspace_ids=[self.w, "unknown"], **TENANT)
        assert [one.id for one in filtered] == [self.w]

    async def withdraw(self):
        approval = await self.request()
        with raises(Refused, reason="APPROVAL_NOT_FOUND"):
            await self.approver.get_approval(approval.id)
        await self.backend.withdraw_approval(approval.id, **TENANT)
        with raises(Closed, state="WITHDRAWN"):
            await self.backend.require(self.operation, approval.id)

    async def move(self):
        approval = await self.request()
        renamed = await self.put(self.w, self.a, display_name="a\t" + "b" * 200)
        assert renamed.display_name == "a " + "b" * 197 + "…"
        assert await self.current_state(approval) == "PENDING"
        await self.put(self.w, self.b)
        with raises(Closed, reason="NOT_PENDING", state="CANCELLED"):
            await self.approver.decide(approval, "approve")
        with raises(Closed, cancellation_cause="WORKSPACE_MOVED"):
            await self.backend.require(self.operation, approval.id)

    async def approve(self):
        shown = await self.request()
        with raises(InvalidOperation):
            await self.approver.decide(ShownApproval(id=shown.id, request_hash="", **TENANT), "approve")
        with raises(Refused, reason="HASH_MISMATCH"):
            await self.approver.decide(ShownApproval(id=shown.id, request_hash="0" * 64, **TENANT), "approve")
        await self.approver.decide(shown, "approve")
        key = str(uuid.uuid4())
        first, second = [await self.backend.require(self.operation, shown.id, idempotency_key=key) for _ in range(2)]
        assert (first.replayed, second.replayed) == (False, True)
        async with AsyncExitStack() as stack:
            await enter(stack, second)
            with raises(Closed):
                await enter(stack, second)
        with raises(Closed):
            await enter(stack, second)
        with raises(Refused, reason="IDEMPOTENCY_KEY_SPENT"):
            await self.backend.require(self.operation, shown.id, idempotency_key=key)
        with raises(Refused, reason="RESULT_RECORDED"):
            await self.backend.report_result(shown.id, "failed", **TENANT)

    async def deny(self):
        await self.approver.decide(await self.request(), "deny", reason="not now")
        with raises(Denied, reason="not now"):
            await self.request()
        history = await self.approver.list_approvals(
            workspace_ids=[self.b], include_descendants=True, page_size=1, **TENANT
        )
        assert list(map(state, history)) == ["DENIED", "CONSUMED", "CANCELLED", "WITHDRAWN"]

    async def delete(self):
        sent_back = await self.request(context={"force": True})
        await self.approver.decide(sent_back, "deny", reason="Dump it first", allow_retry=True)
        approval = await self.request(context={"force": True})
        assert Pending(approval).requested_change == "Dump it first"
        with raises(Refused, reason="WORKSPACE_HAS_CHILDREN"):
            await self.admin.delete_workspace(self.b, **TENANT)
        await self.admin.delete_workspace(self.b, force=True, **TENANT)
        assert (await self.current_state(approval), await self.tree()) == ("CANCELLED", [self.a])
        with raises(Refused, reason="WORKSPACE_DELETED"):
            await self.request(context={"force": True})
        await self.put(self.w, self.a)

    async def tag(self):
        async def tags(names):
            return (await self.put(self.a, ROOT, tags=names)).tags.names

        assert await tags(["y", "x"]) == ["x", "y"]
        approval = await self.request(context={"force": True})
        for invalid in (["Not a tag"], "prod"):
            with raises(InvalidOperation):
                await tags(invalid)
        assert (await tags(None), await self.current_state(approval)) == (["x", "y"], "PENDING")
        assert (await tags([]), await self.current_state(approval)) == ([], "CANCELLED")


@pytest.mark.parametrize("kind", [FakeGate, AsyncFakeGate, Gate, AsyncGate])
def test_scenario(kind):
    asyncio.run(Scenario(kind).run())


@pytest.mark.parametrize("kind", [Gate, AsyncGate])
def test_approver_revokes_lifts_a_denial_stops_and_resumes(kind):
    backend, approver, _ = gates(kind)
    operation = Operation(workspace_id=kind.__name__, action="delete_workspace", on_behalf_of="sam", **TENANT)
    options = {"reason": "a test", **TENANT}

    async def request():
        return (await backend.prepare_approval(operation)).approval

    async def steps():
        approved = await approver.decide(await request(), "approve")
        assert state(await approver.revoke_approval(approved.id, **options)) == "REVOKED"
        denied = await approver.decide(await request(), "deny", reason="no")
        await approver.lift_denial(denied.id, **options)
        await approver.decide(await request(), "deny", reason="no", allow_retry=True)
        assert state(await request()) == "PENDING"
        assert not list(await approver.list_approvals(end_time=datetime(2020, 1, 1, tzinfo=UTC), **TENANT))

        stop = (await approver.stop(workspace_id=operation.workspace_id, **options)).stop
        second = (await approver.stop(requester="kim", **options)).stop
        assert [one.id for one in await approver.list_stops(page_size=1, **TENANT)] == [stop.id, second.id]
        await approver.resume(second.id, **options)
        await approver.resume(stop.id, **options)
        assert not (await approver.get_status(**TENANT)).stops
        assert operation.action in [one.action for one in (await approver.get_policy()).actions]
        await approver.close()
        with pytest.raises(Unavailable, match="the gate is closed"):
            await approver.get_policy()

    asyncio.run(steps())


def test_every_rpc_has_the_same_method_in_both_gates():
    renamed = {"require_approval": "require", "watch_approvals": "subscribe"}
    for path, _ in METHODS.values():
        name = re.sub("(?<=.)(?=[A-Z])", "_", path.split("/")[-1]).lower()
        one, other = (inspect.signature(getattr(kind, renamed.get(name, name))) for kind in (Gate, AsyncGate))
        assert one.parameters == other.parameters


def test_verdict_has_the_last_run_that_was_shown():
    approval = proto.Approval(id="a1", request_hash="h1", series={"last_run": {"id": "r1"}})
    for shown in (approval, ShownApproval(id="a1", request_hash="h1", last_run_id="r1")):
        assert decide_request(shown, "approve", "", False).last_run_id == "r1"


def test_token_that_is_too_large_is_no_outage():
    gate = Gate(RUN["authority"], token="t" * 20_000)
    # The second call knows the server's limit.
    for _ in range(2):
        with pytest.raises(Refused, match="431"):
            gate.get_status()
    with pytest.raises(SubscriptionError, match="431"):
        list(gate.subscribe(proto.WatchApprovalsRequest()))


@pytest.mark.parametrize("kind", [FakeGate, AsyncFakeGate])
@pytest.mark.parametrize("options", [{"approval_id": ""}, {"approval_id": "1", "idempotency_key": ""}])
def test_empty_approval_id_or_key_is_invalid(kind, options):
    gate = kind()
    operation = Operation(workspace_id="w1", action="delete_workspace", on_behalf_of="sam")
    with pytest.raises(InvalidOperation, match="is empty"):
        asyncio.run(Awaiting(gate).require(operation, **options))
    assert not gate.approvals


@pytest.mark.parametrize("kind", [Gate, AsyncGate])
def test_closing_a_gate_closes_those_derived_from_it_but_not_its_origin(kind):
    token = Path(RUN["tokens"]["approver"]).read_text().strip()

    async def receives(subscription):
        if kind is Gate:
            return next(iter(subscription), None) is not None
        return await anext(aiter(subscription), None) is not None

    async def scenario():
        gate = kind(RUN["authority"], token=token)
        user, sibling = gate.with_token(token), gate.with_token(token)
        nested = user.with_token(token)
        ended, running = (one.subscribe(proto.WatchApprovalsRequest()) for one in (nested, sibling))
        await Awaiting(user).get_status()
        await Awaiting(user).close()
        await Awaiting(gate).get_status()
        assert await receives(running)
        assert not await receives(ended)
        for closed in (user, nested, user.with_token(token)):
            with pytest.raises(Unavailable, match="closed"):
                await Awaiting(closed).get_status()
        await Awaiting(gate).close()
        assert not await receives(running)
        with pytest.raises(Unavailable, match="closed"):
            await Awaiting(sibling).get_status()

    asyncio.run(scenario())
