"""smolagents sends the source of a tool to the machine that executes it."""

from smolagents import tool

from approval_client import NOBODY, Gate, Operation
from approval_client.tools import gated


def test_tool_is_held_and_its_source_has_the_gate(run):
    gate = Gate(run["authority"], run["tokens"]["backend"])

    @tool
    @gated(gate, lambda workspace: Operation(workspace_id=workspace, action="delete_workspace", on_behalf_of=NOBODY))
    def delete_workspace(workspace: str) -> str:
        """Deletes a workspace.

        Args:
            workspace: Its name.
        """
        return "it is gone"

    assert delete_workspace.inputs["workspace"]["type"] == "string"
    assert delete_workspace(workspace="w1").startswith("Not executed")
    assert "permit" in delete_workspace.__source__ and "it is gone" not in delete_workspace.__source__
