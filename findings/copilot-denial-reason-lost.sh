#!/usr/bin/env bash
# In GitHub Copilot CLI 1.0.102, a PreToolUse hook denies a call with exit code 2 and a JSON object that has a `permissionDecisionReason`.
# A hook that also serves Claude Code repeats the same decision and reason in `hookSpecificOutput`.
# One expects the model to read the reason either way. Instead it reads it only without that field (seen on 2026-12-26).
# The call is denied both times, but the model does not learn why, or what to do next.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --ignore-scripts --prefix . @github/copilot@1.0.102

# A model that calls the shell once, and saves the last message that it is sent.
cat > model.py <<'PY'
import json, os, subprocess, sys, threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

CALL = {"name": "bash", "arguments": json.dumps({"command": "true", "description": "nothing"})}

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
echo '{"version": 1, "hooks": {"PreToolUse": [{"type": "command", "bash": "cat answer.json; exit 2"}]}}' > .copilot/hooks/deny.json
denial='"permissionDecision": "deny", "permissionDecisionReason": "ask Sam first"'
try() {
    echo "$2" > answer.json
    python3 model.py 'COPILOT_OFFLINE=true COPILOT_MODEL=m COPILOT_PROVIDER_BASE_URL=$MODEL_URL node_modules/.bin/copilot --allow-all-tools -p go'
    echo "$1: $(cat read.txt)"
}

expected='top level: Denied by preToolUse hook: ask Sam first
both: Denied by preToolUse hook: hook exited with code 2'
actual=$(
    try "top level" "{$denial}"
    try "both" "{$denial, \"hookSpecificOutput\": {\"hookEventName\": \"PreToolUse\", $denial}}"
)
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
