"""Tests the client against the real server."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

import pages
from approval_client import (
    NOBODY,
    ApprovalError,
    AsyncGate,
    Closed,
    Gate,
    Operation,
    Pending,
    Refused,
    Tls,
    Unauthenticated,
    Unavailable,
    proto,
)
from approval_client.tools import gated


def decide(approver, approval_id, decision):
    approver.call(proto.DecideRequest(approval_id=approval_id, decision=decision, reason="as discussed"))


def result(approver, approval_id):
    return approver.get_approval(approval_id).result


def operation(workspace_id):
    return Operation(workspace_id=workspace_id, action="delete_workspace", on_behalf_of=NOBODY)


def pending(gate, workspace_id):
    with pytest.raises(Pending) as held:
        gate.require(operation(workspace_id))
    return held.value.approval.id


def test_readme_example_runs(approver, capsys):
    (code,) = pages.snippets(pages.README)

    def output():
        exec(code, {})
        return capsys.readouterr().out.strip()

    asked = output()
    assert asked.endswith(" is waiting for approval")
    approval_id = asked.split()[0]
    assert output() == asked
    decide(approver, approval_id, proto.DECISION_APPROVE)
    assert output() == "deleted w1"
    assert result(approver, approval_id) == proto.OPERATION_RESULT_SUCCEEDED

    another = output().split()[0]
    assert another != approval_id
    decide(approver, another, proto.DECISION_DENY)
    assert output() == "denied: as discussed"


def test_exception_reports_unknown_unless_a_result_was_reported(run, approver):
    gate = Gate(run["authority"], run["tokens"]["backend"])
    later = AsyncGate(run["authority"], run["tokens"]["backend"])

    async def fail_later(knows):
        async with await later.require(operation("python-2")) as permit:
            if knows:
                await permit.report("failed")
            raise KeyError

    def fail(knows):
        with gate.require(operation("python-2")) as permit:
            if knows:
                permit.report("failed")
            raise KeyError

    for attempt in (fail, lambda knows: asyncio.run(fail_later(knows))):
        for knows, expected in ((False, proto.OPERATION_RESULT_UNKNOWN), (True, proto.OPERATION_RESULT_FAILED)):
            approval_id = pending(gate, "python-2")
            decide(approver, approval_id, proto.DECISION_APPROVE)
            with pytest.raises(KeyError):
                attempt(knows)
            assert result(approver, approval_id) == expected
            assert approver.get_approval(approval_id).follow_up.note == ("" if knows else "an exception was raised")


def test_resumed_call_consumes_only_its_approval(run, approver):
    gate = Gate(run["authority"], run["tokens"]["backend"])
    asked = gate.prepare_approval(operation("python-6"))
    assert asked.approval.state == proto.APPROVAL_STATE_PENDING and asked.url.endswith(asked.approval.id)
    with pytest.raises(Pending) as held:
        gate.require(operation("python-6"), asked.approval.id)
    assert held.value.url == asked.url
    decide(approver, asked.approval.id, proto.DECISION_APPROVE)
    assert gate.prepare_approval(operation("python-6")).approval.state == proto.APPROVAL_STATE_APPROVED
    with gate.require(operation("python-6"), asked.approval.id) as permit:
        assert permit.approval.id == asked.approval.id
    with pytest.raises(Closed) as held:
        gate.require(operation("python-6"), asked.approval.id)
    assert (held.value.reason, held.value.state) == ("NOT_APPROVED", "CONSUMED")
    ungated = Operation(workspace_id="python-6", action="unlisted", on_behalf_of=NOBODY)
    assert not gate.prepare_approval(ungated).HasField("approval")


def is_approval_event(message: object) -> bool:
    return isinstance(message, proto.Event) and message.HasField("approval")


def test_gate_waits_for_the_decision_and_subscription_resumes_from_its_cursor(run, approver):
    gate = Gate(run["authority"], run["tokens"]["backend"], wait=30, deadline=40)
    request = proto.WatchApprovalsRequest(start=proto.WATCH_START_OLDEST, workspace_ids=["python-3"])
    with ThreadPoolExecutor() as threads:
        waiting = threads.submit(gate.require, operation("python-3"))
        events = (item for item in approver.subscribe(request) if is_approval_event(item[0]))
        requested, cursor = next(events)
        decide(approver, requested.approval.id, proto.DECISION_APPROVE)
        assert waiting.result().approval.id == requested.approval.id
    request = proto.WatchApprovalsRequest(after_cursor=cursor, workspace_ids=["python-3"])
    events = (item for item, _ in approver.subscribe(request) if is_approval_event(item))
    assert [next(events).type for _ in range(2)] == [proto.EVENT_TYPE_APPROVED, proto.EVENT_TYPE_CONSUMED]


def test_tool_waits_for_the_decision_within_the_call(run, approver):
    """For frameworks that never call a tool again, or answer from a cache, as CrewAI does."""
    gate = Gate(run["authority"], run["tokens"]["backend"], wait=30, deadline=40)
    tool = gated(gate, operation)(lambda workspace_id: f"deleted {workspace_id}")
    with ThreadPoolExecutor() as threads:
        called = threads.submit(tool, "python-7")
        request = proto.WatchApprovalsRequest(start=proto.WATCH_START_OLDEST, workspace_ids=["python-7"])
        events = (item for item, _ in approver.subscribe(request) if is_approval_event(item))
        decide(approver, next(events).approval.id, proto.DECISION_APPROVE)
        assert called.result() == "deleted python-7"


def test_unverified_server_is_not_called(run):
    secure = run["secure"]
    own = {"certificate": secure["certificate"].encode(), "key": secure["key"].encode()}
    trusted = {"ca_certificates": secure["ca_certificates"].encode(), "server_name": secure["name"]}

    def outcome(deadline=2, **tls):
        with pytest.raises(ApprovalError) as held:
            Gate(secure["url"], tls=Tls(**own, **tls), deadline=deadline).require(operation("python-5"))
        return held.value

    assert isinstance(outcome(deadline=30, **trusted), Pending)
    wrong = ({"server_name": "other.test"}, {"ca_certificates": None}, {"server_name": None})
    with ThreadPoolExecutor() as threads:
        assert set(threads.map(lambda tls: type(outcome(**trusted | tls)), wrong)) == {Unavailable}


def test_wrong_token_is_unauthenticated(run, tmp_path):
    (tmp_path / "token").write_text("nobody-token-for-tests")
    with pytest.raises(Unauthenticated) as held:
        Gate(run["authority"], tmp_path / "token").require(operation("python-4"))
    assert held.value.reason == "UNAUTHENTICATED"


def test_stop_is_a_refusal(run, approver):
    stop = approver.call(proto.StopRequest(workspace_id="python-8", reason="a test")).stop
    with pytest.raises(Refused) as held:
        Gate(run["authority"], run["tokens"]["backend"]).require(operation("python-8"))
    approver.call(proto.ResumeRequest(stop_id=stop.id, reason="a test"))
    assert held.value.reason == "STOPPED"
