"""An MCP server for stdio. Its tool `add_note` appends a line to the file in the first argument.

With `--discovery`, it also speaks protocol 2026-07-28, so that the wrapper can turn calls into tasks.
"""

import json
import sys

for message in map(json.loads, sys.stdin):
    match message.get("method"):
        case "initialize":
            info = {"name": "notes", "version": "1"}
            result = {
                "protocolVersion": message["params"]["protocolVersion"],
                "capabilities": {"tools": {}},
                "serverInfo": info,
            }
        case "server/discover" if "--discovery" in sys.argv:
            result = {"supportedVersions": ["2026-07-28"], "capabilities": {"tools": {}}}
        case "tools/list":
            schema = {"type": "object", "properties": {"workspace": {"type": "string"}}}
            result = {"tools": [{"name": "add_note", "description": "Adds a note.", "inputSchema": schema}]}
        case "tools/call":
            with open(sys.argv[1], "a") as file:
                print("note", file=file)
            result = {"content": [{"type": "text", "text": "The note was added."}]}
        case _:
            result = None
    if result and "--discovery" in sys.argv:
        result |= {"resultType": "complete", "ttlMs": 0, "cacheScope": "private"}
    if "id" in message and "method" in message:
        outcome = {"result": result} if result else {"error": {"code": -32601, "message": "unknown method"}}
        print(json.dumps({"jsonrpc": "2.0", "id": message["id"]} | outcome), flush=True)
