#!/usr/bin/env bash
# Codex (@openai/codex 0.177.3) calls an MCP tool several times in one turn, in a repository where Git is slow at first.
# One expects _meta["x-codex-turn-metadata"].workspaces to name the repository in every call.
# The key is missing until Git has answered, and appears in later calls of the same turn (seen on 2027-01-03).
# This hurts servers that take the project's directory from that key, and gateways that compare a repeated call with the first.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --ignore-scripts --no-audit --no-fund --prefix . @openai/codex@0.177.3

git init --quiet
mkdir bin
# This Git answers only after the first tool call.
cat > bin/git <<SH
#!/bin/sh
while [ -d "$dir" ] && [ ! -s "$dir/calls" ]; do sleep 0.05; done
exec "$(command -v git)" "\$@"
SH
chmod +x bin/git

cat > server.py <<'PY'
import json, sys

for message in map(json.loads, sys.stdin):
    result = None
    if message["method"] == "initialize":
        info = {"name": "notes", "version": "1"}
        result = {"protocolVersion": message["params"]["protocolVersion"], "capabilities": {"tools": {}}, "serverInfo": info}
    elif message["method"] == "tools/list":
        result = {"tools": [{"name": "add", "inputSchema": {"type": "object"}}]}
    elif message["method"] == "tools/call":
        with open(sys.argv[1], "a") as file:
            print(json.dumps(message["params"]["_meta"]), file=file)
        result = {"content": []}
    if "id" in message:
        outcome = {"result": result} if result else {"error": {"code": -32601, "message": "unknown method"}}
        print(json.dumps({"jsonrpc": "2.0", "id": message["id"]} | outcome), flush=True)
PY

cat > run.py <<'PY'
import json, os, subprocess, sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread

def has_workspaces():
    calls = map(json.loads, Path("calls").read_text().splitlines())
    return ["workspaces" in meta["x-codex-turn-metadata"] for meta in calls]

class Model(BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        calls = sum(item.get("type") == "function_call" for item in request["input"])
        item = {"type": "function_call", "call_id": f"call_{calls}", "namespace": "mcp__notes", "name": "add", "arguments": "{}"}
        if calls == 100 or calls and has_workspaces()[-1]:
            item = {"type": "message", "role": "assistant", "content": [{"type": "output_text", "text": "done"}]}
        self.send_response(200)
        self.send_header("content-type", "text/event-stream")
        self.end_headers()
        for event in [{"type": "response.output_item.done", "item": item}, {"type": "response.completed", "response": {"id": "r"}}]:
            self.wfile.write(f"data: {json.dumps(event)}\n\n".encode())

model = HTTPServer(("127.0.0.1", 0), Model)
Thread(target=model.serve_forever, daemon=True).start()
home = Path.cwd()
(home / ".codex").mkdir()
(home / ".codex/config.toml").write_text(f"""
model = "gpt-5.5"
model_provider = "scripted"
model_providers.scripted = {{ name = "scripted", base_url = "http://127.0.0.1:{model.server_port}" }}
analytics.enabled = false
features.plugins = false
[mcp_servers.notes]
command = "{sys.executable}"
args = ["{home}/server.py", "{home}/calls"]
required = true
default_tools_approval_mode = "approve"
""")
command = ["node_modules/.bin/codex", "exec", "Add some notes."]
subprocess.run(command, env={"HOME": str(home), "PATH": f"{home}/bin:" + os.environ["PATH"]}, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, check=True)
print("workspaces in the first call:", has_workspaces()[0])
print("workspaces in the last call:", has_workspaces()[-1])
PY

expected='workspaces in the first call: False
workspaces in the last call: True'
actual=$(python3 run.py)
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
