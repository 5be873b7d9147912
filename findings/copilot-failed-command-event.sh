#!/usr/bin/env bash
# GitHub Copilot CLI 1.0.102 runs a PostToolUse hook after a tool has succeeded, and PostToolUseFailure after it has failed.
# Here the shell tool runs `exit 3`. One expects PostToolUseFailure, which Claude Code and Qwen Code send under the same name.
# Instead the hook gets PostToolUse with "result_type": "success". The exit code is only in the text for the model
# (seen on 2026-12-26). An audit hook that is shared between these agents records every failed command as a success.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --ignore-scripts --prefix . @github/copilot@1.0.102

# A model that calls the shell once, and saves the last message that it is sent.
cat > model.py <<'PY'
import json, os, subprocess, sys, threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

CALL = {"name": "bash", "arguments": json.dumps({"command": "exit 3", "description": "fail"})}

class Model(BaseHTTPRequestHandler):
    def log_message(self, *_): pass
    def do_POST(self):
        messages = json.loads(self.rfile.read(int(self.headers["content-length"])))["messages"]
        delta, reason = {"tool_calls": [{"index": 0, "id": "c1", "type": "function", "function": CALL}]}, "tool_calls"
        if any(message["role"] == "tool" for message in messages):
            delta, reason = {"content": "done"}, "stop"
            open("read.txt", "w").write(str(messages[-1]["content"]))
        self.send_response(200)
        self.send_header("content-type", "text/event-stream")
        self.end_headers()
        choice = {"index": 0, "delta": {"role": "assistant", **delta}, "finish_reason": reason}
        self.wfile.write(f"data: {json.dumps({'id': '1', 'model': 'm', 'choices': [choice]})}\n\ndata: [DONE]\n\n".encode())

server = ThreadingHTTPServer(("127.0.0.1", 0), Model)
threading.Thread(target=server.serve_forever, daemon=True).start()
variables = {"HOME": os.getcwd(), "PATH": os.environ["PATH"], "MODEL_URL": f"http://127.0.0.1:{server.server_port}"}
subprocess.run(sys.argv[1], shell=True, env=variables, stdin=subprocess.DEVNULL, capture_output=True, check=True)
PY

mkdir -p .copilot/hooks
hook='[{"type": "command", "bash": "cat >> event.json"}]'
echo "{\"version\": 1, \"hooks\": {\"PostToolUse\": $hook, \"PostToolUseFailure\": $hook}}" > .copilot/hooks/log.json
python3 model.py 'COPILOT_OFFLINE=true COPILOT_MODEL=m COPILOT_PROVIDER_BASE_URL=$MODEL_URL node_modules/.bin/copilot --allow-all-tools -p go'

expected='PostToolUse success <shellId: 0 completed with exit code 3>'
actual=$(node -p 'const e = require("./event.json"); [e.hook_event_name, e.tool_result.result_type, e.tool_result.text_result_for_llm.trim()].join(" ")' )
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
