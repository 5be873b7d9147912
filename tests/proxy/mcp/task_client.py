"""FastMCP's client. For each call on stdin, it prints the task's status and then the result.

usage: python task_client.py COMMAND...
"""

# The type checker's environment has no FastMCP.
# mypy: disable-error-code="import-not-found"

import asyncio
import json
import sys

from fastmcp import Client
from fastmcp.client.transports import StdioTransport
from fastmcp_tasks import call_tool_task


async def main() -> None:
    async with Client(StdioTransport(sys.argv[1], sys.argv[2:])) as client:
        await client.list_tools()
        while line := await asyncio.to_thread(sys.stdin.readline):
            call = json.loads(line)
            task = await call_tool_task(client, call["name"], call["arguments"], raise_on_error=False)
            print(json.dumps((await task.status()).status_message), flush=True)
            print(json.dumps((await task.result()).content[0].text), flush=True)


asyncio.run(main())
