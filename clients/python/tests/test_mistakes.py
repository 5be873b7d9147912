"""The cases of mistakes.json, and the mistakes that only Python allows."""

import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from uuid import uuid4

import pytest

from approval_client import (
    NOBODY,
    ROOT,
    ApprovalError,
    Gate,
    InvalidOperation,
    Operation,
    Refused,
    ShownApproval,
    Tls,
    Unavailable,
    proto,
)
from approval_client.testing import FakeGate
from servers import cases

MISTAKES = cases("mistakes.json")


def deletion(**fields):
    return Operation(**{"workspace_id": "w1", "action": "delete_workspace", "on_behalf_of": NOBODY} | fields)


@pytest.mark.parametrize("case", MISTAKES["paths"], ids=lambda case: case["name"])
def test_secret_in_place_of_a_path_is_not_printed(case):
    path = case["path"]
    settings = {"token_file": {"token_file": path}, "key_file": {"tls": Tls(certificate_file=path, key_file=path)}}
    with pytest.raises(ValueError) as raised:
        Gate("https://127.0.0.1:1", **settings[case["setting"]])
    assert case["says"] in str(raised.value)
    # Error trackers also follow a context that `from None` has suppressed.
    raised.value.__suppress_context__ = False
    assert "hidden" not in "".join(traceback.format_exception(raised.value))


@pytest.mark.parametrize("case", MISTAKES["operations"], ids=lambda case: case["name"])
def test_error_names_what_is_wrong_with_the_operation(case, run):
    real, fake = Gate(run["strict"], run["tokens"]["tenant"]), FakeGate()
    operation = Operation(**MISTAKES["operation"] | case["operation"])
    kind, gates = (Refused, [real]) if case["gate"] == "refused" else (InvalidOperation, [real, fake])
    for call in (method for gate in gates for method in (gate.require, gate.prepare_approval)):
        with pytest.raises(kind) as raised:
            call(operation)
        assert all(words in str(raised.value) for words in case["says"]), raised.value
    assert fake.approvals == []


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda gate: gate.require(deletion(workspace_id=uuid4())), "workspace_id must be a string, not UUID"),
        (lambda gate: gate.require(deletion(namespace="")), "namespace is empty"),
        (lambda gate: gate.require(deletion(), uuid4()), "approval_id must be a string, not UUID"),
        (lambda gate: gate.require(deletion(), 0), "approval_id must be a string, not int"),
        (lambda gate: gate.require(deletion(), "a1", idempotency_key=uuid4()), "idempotency_key must be a string"),
        (lambda gate: gate.get_approval(uuid4(), namespace=7), "namespace must be .*; approval_id must be"),
        (lambda gate: gate.decide(ShownApproval(id="a1", request_hash="h"), "deny", reason=None), "reason must be"),
        (lambda gate: gate.put_workspace(4711, parent_id=ROOT), "id must be a string, not int"),
        (lambda gate: gate.delete_workspace("w1", force="false"), "force cannot be this str"),
        (lambda gate: gate.stop(reason="an incident", workspace_id=None), "workspace_id must be a string"),
        (lambda gate: gate.list_approvals(on_behalf_of=None), "on_behalf_of must be a string, not NoneType"),
        (lambda gate: gate.list_approvals(workspace_ids="w1"), "workspace_ids must be a list, not str"),
        (lambda gate: gate.list_approvals(states=["pending"]), "states must use constants such as proto.APPROVAL_"),
        (lambda gate: gate.report_result("a1", "success"), "result must be one of 'succeeded'"),
        (lambda gate: gate.list_approvals(state=[]), "state is not a field"),
    ],
)
def test_every_method_names_a_field_of_the_wrong_type(call, message):
    with pytest.raises(InvalidOperation, match=message):
        call(FakeGate())


def test_iterator_is_sent_with_its_items():
    gate = FakeGate()
    for workspace in ("4711", "w2"):
        gate.prepare_approval(deletion(workspace_id=workspace))
    assert [one.workspace_id for one in gate.list_approvals(workspace_ids=map(str, [4711]))] == ["4711"]
    assert gate.put_workspace("w1", parent_id=ROOT, tags=iter(["prod"])).tags.names == ["prod"]


def test_token_in_place_of_the_url_is_not_printed():
    with pytest.raises(ValueError, match="looks like a token") as raised:
        Gate(MISTAKES["paths"][0]["path"])
    assert "hidden" not in str(raised.value)


def test_key_in_place_of_its_file_is_not_in_the_repr():
    assert "hidden" not in repr(Tls(key_file="hidden"))


def test_call_waits_as_long_as_it_asks_to(run):
    case = MISTAKES["wait"]
    gate = Gate(run["authority"], run["tokens"]["backend"], wait=case["wait"], deadline=case["deadline"])
    started = time.monotonic()
    with pytest.raises(ApprovalError):
        gate.require(deletion(workspace_id=str(uuid4())))
    assert time.monotonic() - started >= case["lasts_at_least"]


def test_fake_has_what_a_page_shows():
    page, gate = MISTAKES["page"], FakeGate()
    gate.put_workspace(page["workspace_id"], parent_id=ROOT, display_name=page["display_name"])
    requested = gate.prepare_approval(deletion(workspace_id=page["workspace_id"], action=page["action"])).approval
    assert requested.title == page["title"] and not requested.HasField("reader_view")

    [listed] = gate.list_approvals(states=[proto.APPROVAL_STATE_PENDING])
    assert (listed.title, listed.reader_view.workspace_display_name) == (page["reader_title"], page["display_name"])
    assert listed.reader_view.approve == listed.reader_view.deny == proto.ELIGIBILITY_ALLOWED

    gate.decide(listed, "approve")
    view = gate.get_approval(listed.id).reader_view
    assert view.approve == view.deny == proto.ELIGIBILITY_NOT_PENDING


@pytest.mark.parametrize(
    "close",
    [
        lambda gate, approval: gate.approve(approval.id),
        lambda gate, approval: gate.deny(approval.id, "still in use"),
        lambda gate, approval: gate.withdraw_approval(approval.id),
        lambda gate, approval: gate.delete_workspace(approval.workspace_id),
    ],
    ids=["approved", "denied", "withdrawn", "cancelled"],
)
def test_fake_reports_a_missing_approver_only_while_pending(close):
    gate = FakeGate()
    requested = gate.prepare_approval(deletion()).approval
    assert requested.display_hints.missing_approvers == 1
    close(gate, requested)
    assert gate.get_approval(requested.id).display_hints.missing_approvers == 0


def test_certificate_for_localhost_is_accepted(run):
    secure = run["secure"]
    tls = Tls(ca_certificates=secure["ca_certificates"].encode())
    gate = Gate(secure["url"].replace("127.0.0.1", "localhost"), run["tokens"]["backend"], tls=tls, deadline=60)
    assert gate.get_status().principal


def test_failed_connection_names_the_remedy(run):
    secure = run["secure"]
    trusted = Tls(ca_certificates=secure["ca_certificates"].encode())

    def check(url, tls, remedy):
        with pytest.raises(Unavailable, match=remedy):
            Gate(url, tls=tls, deadline=3).get_status()

    mistakes = [
        (run["endpoints"]["gone"], None, "check the URL's port"),
        (secure["url"], None, "pass its CA"),
        (secure["url"], trusted, "use the name in the server's certificate"),
        (secure["url"].replace("https", "http"), None, "start it with https://"),
        (run["authority"].replace("http", "https"), None, "that the server uses TLS"),
    ]
    with ThreadPoolExecutor(len(mistakes)) as threads:
        list(threads.map(lambda mistake: check(*mistake), mistakes))
