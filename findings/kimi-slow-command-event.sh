#!/usr/bin/env bash
# Kimi Code 2.1.0 runs a PostToolUse hook after a command has succeeded, and PostToolUseFailure after it has failed.
# Here a foreground command outlasts its timeout and then fails. One expects PostToolUseFailure.
# Instead Kimi moves the command to the background and sends PostToolUse, and no event follows when it fails
# (seen on 2026-12-26). No field marks this; only the output's text does. Claude Code sets `backgroundTaskId` in that case.
# A hook that records results takes a slow, failed deployment for a success.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --ignore-scripts --prefix . @moonshot-ai/kimi-code@2.1.0
# Kimi Code needs Node.js 22.19 or newer.
if [ "$(node -p 'parseInt(process.versions.node)')" -lt 22 ]; then
    micromamba create -q -y --prefix "$dir/node" --override-channels --channel conda-forge nodejs=24.16.0
    PATH=$dir/node/bin:$PATH
fi

# A model that calls the shell once, and saves the last message that it is sent.
cat > model.py <<'PY'
import json, os, subprocess, sys, threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

CALL = {"name": "Bash", "arguments": json.dumps({"command": "date; sleep 3; exit 3", "timeout": 1})}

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

mkdir .kimi-code
cat > config.toml <<'TOML'
default_model = "m"
telemetry = false
providers.p = { type = "openai", base_url = "URL", api_key = "none" }
models.m = { provider = "p", model = "m", max_context_size = 200000 }
hooks = [{ event = "PostToolUse", command = "cat >> event.json" }, { event = "PostToolUseFailure", command = "cat >> event.json" }]
TOML
python3 model.py 'sed "s|URL|$MODEL_URL|" config.toml > .kimi-code/config.toml
    node_modules/.bin/kimi --prompt go'

expected='PostToolUse, status: running
the model later reads: task.failed'
actual=$(
    node -p 'const e = require("./event.json"); `${e.hook_event_name}, ${e.tool_output.match(/status: .*/)}`'
    echo "the model later reads: $(grep -o 'task\.failed' read.txt)"
)
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
