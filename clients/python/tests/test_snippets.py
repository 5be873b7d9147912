"""Each snippet of docs/guides/agent-frameworks.md and of the README runs verbatim.
Those of the large frameworks run in large/.
"""

import subprocess
import sys
from pathlib import Path

import pytest
from fastapi.testclient import TestClient

import pages


@pytest.mark.parametrize(
    ("heading", "framework"),
    {
        "LangChain": "langgraph",
        "Pydantic AI": "pydantic_ai",
        "OpenAI Agents SDK": "openai_agents",
        "Google ADK": "google_adk",
        "Strands Agents": "strands",
        "Agent Framework": "agent_framework",
    }.items(),
)
def test_framework_snippets_run(heading, framework, forks, tmp_path):
    code = "".join(pages.snippets(pages.FRAMEWORKS, heading))
    with forks(framework).start(code, tmp_path, Path(__file__).with_name("snippets.py"), heading, framework) as lines:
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
