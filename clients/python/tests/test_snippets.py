"""Each snippet of docs/guides/agent-frameworks.md and of the README runs verbatim.
Those of the large frameworks run in large/.
"""

import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from uuid import uuid4

import pytest
from fastapi.testclient import TestClient

import pages
from approval_client import Gate, Operation

HEADINGS = {
    "langgraph": "LangChain",
    "pydantic_ai": "Pydantic AI",
    "openai_agents": "OpenAI Agents SDK",
    "google_adk": "Google ADK",
    "strands": "Strands Agents",
    "agent_framework": "Agent Framework",
}


def run_snippets(framework, forks, directory, *during_wait):
    heading, program = HEADINGS[framework], Path(__file__).with_name("snippets.py")
    code = "".join(pages.snippets(pages.FRAMEWORKS, heading))
    with forks(framework).start(code, directory, program, heading, framework, *during_wait) as lines:
        return list(lines)


@pytest.mark.parametrize("framework", HEADINGS)
def test_framework_snippets_run(framework, forks, tmp_path):
    assert "result OPERATION_RESULT_SUCCEEDED" in run_snippets(framework, forks, tmp_path)


# LangChain drops the pause: see test_dropped_pauses.py.
@pytest.mark.parametrize(
    ("framework", "send_message", "error"),
    [
        ("pydantic_ai", "await agent.run('Any news?', message_history=paused.all_messages())", "UserError"),
        ("openai_agents", "await Runner.run(agent, [*paused.to_input_list(), {'role': 'user', 'content': '?'}])", None),
        ("google_adk", "await runner.run_debug('Any news?', user_id='sam', session_id=session.id)", None),
        ("strands", "await agent.invoke_async('Any news?')", "TypeError"),
        ("agent_framework", "await agent.run('Any news?', session=session)", None),
    ],
)
def test_pause_survives_a_new_message(framework, send_message, error, forks, tmp_path):
    lines = run_snippets(framework, forks, tmp_path, send_message)
    assert [line for line in lines if line.startswith("raised ")] == ([f"raised {error}"] if error else [])
    assert "result OPERATION_RESULT_SUCCEEDED" in lines


def readme(heading):
    (snippet,) = pages.snippets(pages.README, heading)
    return snippet


def test_readme_snippets_run(approver):
    names = {"__name__": "snippet"}
    exec(readme("FastAPI"), names)
    with TestClient(names["app"]) as client:
        assert client.delete("/workspaces/w1", headers={"x-user": "sam"}).status_code == 202
        approver.decide_newest("w1")
        assert client.delete("/workspaces/w1?force=maybe", headers={"x-user": "sam"}).status_code == 422
        assert client.delete("/workspaces/w1", headers={"x-user": "sam"}).json() == "deleted w1"

    exec(readme("Tools of agents"), names)
    assert names["delete_project"]("w1", "p1") == "deleted p1", "the policy does not gate it"

    follow = [sys.executable, "-uc", readme("Follow approvals")]
    with subprocess.Popen(follow, stdout=subprocess.PIPE, text=True) as following:
        assert following.stdout.readline()
        following.kill()


def test_page_of_the_guide_lists_denies_and_approves(run, monkeypatch):
    user = SimpleNamespace(id="olivia", tenant=str(uuid4()))
    token = Path(run["tokens"]["approver"]).read_text()
    accounts = SimpleNamespace(User=object, session_user=lambda: user, token_for=lambda _: token)
    monkeypatch.setitem(sys.modules, "accounts", accounts)
    names = {"__name__": "snippet"}
    exec(*pages.snippets(pages.FRAMEWORKS.with_name("own-product.md"), "The two routes of your page"), names)
    backend = Gate(run["authority"], run["tokens"]["backend"])
    for workspace in "w1", "w2":
        backend.prepare_approval(
            Operation(namespace=user.tenant, workspace_id=workspace, action="delete_workspace", on_behalf_of="sam")
        )

    with TestClient(names["app"]) as client:

        def decide(shown, **verdict):
            body = {"user_id": user.id, "request_hash": shown["requestHash"], **verdict}
            return client.post(f"/approvals/{shown['id']}", json=body)

        second, first = client.get("/approvals").json()
        assert first["title"] == "Delete workspace w1"
        assert decide(first, decision="approve", user_id="omar").status_code == 412
        without_reason = decide(first, decision="deny")
        assert without_reason.status_code == 400 and "reason" in without_reason.json()["message"]
        assert decide(first, decision="deny", reason="still in use").status_code == 200
        assert decide(second, decision="approve").status_code == 200
        assert client.get("/approvals").json() == []
