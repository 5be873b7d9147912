#!/usr/bin/env bash
# Kimi Code 2.1.0 runs with --prompt, and has a PostToolUse hook that takes 3 s, far below its timeout.
# One expects the hook to finish. But Kimi doesn't wait for it, and kills it when the run ends.
# Seen on 2027-01-04: the hook finishes if the model's last message takes 6 s, but not if it comes at once.
# A hook that records results therefore loses those of a run's last calls, without any warning.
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

# A model that calls the shell once, and then takes the given number of seconds to say "done".
cat > run.py <<'PY'
import json, os, subprocess, sys, tempfile, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

DELAY = int(sys.argv[1])
CALL = {"name": "Bash", "arguments": json.dumps({"command": "date"})}
home = Path(tempfile.mkdtemp(dir=".")).resolve()

class Model(BaseHTTPRequestHandler):
    def log_message(self, *_): pass
    def do_POST(self):
        messages = json.loads(self.rfile.read(int(self.headers["content-length"])))["messages"]
        delta, reason = {"tool_calls": [{"index": 0, "id": "c1", "type": "function", "function": CALL}]}, "tool_calls"
        if any(message["role"] == "tool" for message in messages):
            while not (home / "started").exists():
                time.sleep(0.01)
            time.sleep(DELAY)
            delta, reason = {"content": "done"}, "stop"
        self.send_response(200)
        self.send_header("content-type", "text/event-stream")
        self.end_headers()
        choice = {"index": 0, "delta": {"role": "assistant", **delta}, "finish_reason": reason}
        self.wfile.write(f"data: {json.dumps({'id': '1', 'model': 'm', 'choices': [choice]})}\n\ndata: [DONE]\n\n".encode())

server = ThreadingHTTPServer(("127.0.0.1", 0), Model)
threading.Thread(target=server.serve_forever, daemon=True).start()
(home / ".kimi-code").mkdir()
(home / ".kimi-code/config.toml").write_text(f"""
default_model = "m"
telemetry = false
providers.p = {{ type = "openai", base_url = "http://127.0.0.1:{server.server_port}", api_key = "none" }}
models.m = {{ provider = "p", model = "m", max_context_size = 200000 }}
hooks = [{{ event = "PostToolUse", command = "touch started; sleep 3; touch finished", timeout = 60 }}]
""")

kimi = [Path("node_modules/.bin/kimi").resolve(), "--prompt", "go"]
variables = {"HOME": str(home), "PATH": os.environ["PATH"]}
subprocess.run(kimi, cwd=home, env=variables, stdin=subprocess.DEVNULL, capture_output=True, check=True, timeout=120)
# A hook that has survived gets time to finish.
time.sleep(6)
print(f"last message after {DELAY} s: the hook", "finished" if (home / "finished").exists() else "never finished")
PY

expected='last message after 6 s: the hook finished
last message after 0 s: the hook never finished'
actual=$(python3 run.py 6 && python3 run.py 0)
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
