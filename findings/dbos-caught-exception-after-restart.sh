#!/usr/bin/env bash
# A step of a DBOS workflow (dbos 3.9.0) raises "approval pending". The workflow catches it and waits.
# DBOS records the exception without a warning, so one expects the same workflow to resume after a restart.
# If the exception's constructor takes other arguments than its message, the first run catches it, but the recovered
# run gets a TypeError from the step instead (seen on 2026-12-26). The workflow then has the final status ERROR.
# DBOS pickles the exception when the step fails, and first unpickles it during recovery.
# This hurts workflows that wait for people: they pass every test without a restart, and fail at the next deployment.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install -q --no-compile --disable-pip-version-check dbos==3.9.0

cat > workflow.py <<'PY'
import os
import sys

from dbos import DBOS, SetWorkflowID

is_first_run = sys.argv[1] == "first"


class Pending(Exception):
    def __init__(self, approval_id, url):
        super().__init__(f"{approval_id} is pending at {url}")


@DBOS.step()
def ask():
    raise Pending("a1", "https://approvals.example.com")


@DBOS.workflow()
def wait_for_approval():
    try:
        ask()
    except Pending:
        print(f"{sys.argv[1]} run: caught Pending", flush=True)
    if is_first_run:
        os._exit(0)


DBOS(config={"name": "waiting", "system_database_url": "sqlite:///dbos.sqlite"})
DBOS.launch()
with SetWorkflowID("w1"):
    handle = DBOS.start_workflow(wait_for_approval)
try:
    handle.get_result()
except Exception as error:
    print(f"{sys.argv[1]} run: {type(error).__name__}")
print(f"status: {handle.get_status().status}")
DBOS.destroy()
PY

expected='first run: caught Pending
second run: TypeError
status: ERROR'
actual=$(for run in first second; do env/bin/python workflow.py "$run" 2> log || cat log >&2; done)
echo "$actual"
if [ "$actual" != "$expected" ]; then
    printf 'The behaviour changed. It was:\n%s\n' "$expected" >&2
    exit 1
fi
