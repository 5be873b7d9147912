#!/usr/bin/env bash
# A Restate handler (restate-sdk 1.5.5 for Python, server 1.8.1) looks up an approver's verdict in a durable step.
# ctx.run_typed is declared to return what its function returns, so one expects a Verdict however the function is passed.
# With `lookup` it is a Verdict, but with `lambda: lookup()` it is a plain dict, already in the first run (seen on 2026-12-26).
# The SDK rebuilds the result from the function's return annotation. A lambda has none, yet its dataclass is accepted and stored.
# This hurts gates that wrap a call in a lambda: `verdict.approved` raises an AttributeError after the step has taken effect.
set -euo pipefail

dir=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null; wait; rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install -q --no-compile --disable-pip-version-check restate-sdk==1.5.5 dacite==1.9.3 hypercorn==0.18.0
npm install --silent --no-audit --no-fund --ignore-scripts --prefix . @restatedev/restate-server@1.8.1

cat > gate.py <<'PY'
from dataclasses import dataclass

import restate


@dataclass
class Verdict:
    approved: bool


def lookup() -> Verdict:
    return Verdict(approved=False)


service = restate.Service("gate")


@service.handler()
async def check(ctx: restate.Context) -> str:
    direct = await ctx.run_typed("direct", lookup)
    wrapped = await ctx.run_typed("wrapped", lambda: lookup())
    return f"direct: {direct}, in a lambda: {wrapped}"


app = restate.app([service])
PY

read -r admin ingress node app < <(env/bin/python -c '
import socket
print(*(one.getsockname()[1] for one in [socket.create_server(("127.0.0.1", 0)) for _ in range(4)]))')
# shellcheck disable=SC2211 # The directory is named after the platform.
RESTATE_ADMIN__BIND_ADDRESS=127.0.0.1:$admin RESTATE_INGRESS__BIND_ADDRESS=127.0.0.1:$ingress RESTATE_BIND_ADDRESS=127.0.0.1:$node \
    RESTATE_DISABLE_TELEMETRY=true node_modules/@restatedev/restate-server-*/bin/restate-server > server.log 2>&1 &
env/bin/hypercorn gate:app --workers 0 --bind "127.0.0.1:$app" > app.log 2>&1 &
post() { curl --silent --fail --noproxy '*' --max-time 60 --retry 60 --retry-delay 1 --retry-all-errors --request POST "$@"; }
post "127.0.0.1:$admin/deployments" --json "{\"uri\": \"http://127.0.0.1:$app\"}" > /dev/null

expected="\"direct: Verdict(approved=False), in a lambda: {'approved': False}\""
actual=$(post "127.0.0.1:$ingress/gate/check")
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
