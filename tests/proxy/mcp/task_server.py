"""A FastMCP server whose tools run as tasks. It logs each database that it drops.

usage: python task_server.py LOG [--plain]

With --plain, it knows nothing of tasks.
"""

# The type checker's environment has no FastMCP.
# mypy: disable-error-code="import-not-found, untyped-decorator"

import sys

from fastmcp import Context, FastMCP
from fastmcp_tasks import TasksExtension
from mcp_types import ElicitRequest, ElicitRequestFormParams, InputRequiredResult

has_tasks = "--plain" not in sys.argv
server = FastMCP("databases")
if has_tasks:
    server.add_extension(TasksExtension())


@server.tool(task=has_tasks)
async def drop_database(context: Context, name: str = "") -> str | InputRequiredResult:
    if not name and not context.input_responses:
        schema = {"type": "object", "properties": {"name": {"type": "string"}}}
        question = ElicitRequestFormParams(message="Which database?", requested_schema=schema)
        return InputRequiredResult(input_requests={"which": ElicitRequest(params=question)})

    if not name:
        answer = context.input_responses["which"]
        if answer.action != "accept":
            return "kept all"
        name = answer.content["name"]

    with open(sys.argv[1], "a") as log:
        print(name, file=log)
    return f"dropped {name}"


server.run(show_banner=False)
