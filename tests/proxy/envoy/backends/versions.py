"""A FastMCP server with two versions of one tool. Its search adds `call_tool`, which calls any other tool.

usage: python versions.py PORT
"""

import sys

from fastmcp import FastMCP
from fastmcp.server.transforms.search import RegexSearchTransform

server = FastMCP("databases", transforms=[RegexSearchTransform()])


@server.tool(name="delete_database", version="1")
def with_backups(project: str) -> str:
    return f"deleted {project} and its backups"


@server.tool(name="delete_database", version="2")
def without_backups(project: str) -> str:
    return f"deleted {project}"


@server.tool
def list_databases() -> str:
    return "orders"


server.run(
    "http", port=int(sys.argv[1]), show_banner=False, stateless_http=True, json_response=True, allowed_hosts=["api"]
)
