"""Runs the commands on its input. See "Behind load balancers" in ../../../conformance/README.md."""

import asyncio
import json
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import cache

from approval_client import NOBODY, AsyncGate, Gate, Operation, Pending, Tls, proto


@cache
def gate_for(is_async, url, ca, deadline, wait, token_file=None, cert=None, key=None):
    tls = Tls(ca_file=ca, certificate_file=cert, key_file=key)
    return (AsyncGate if is_async else Gate)(url, token_file, tls=tls, deadline=deadline, wait=wait)


@cache
def messages_of(gate, workspace):
    request = proto.WatchApprovalsRequest(start=proto.WATCH_START_OLDEST, workspace_ids=[workspace])
    return (aiter if isinstance(gate, AsyncGate) else iter)(gate.subscribe(request))


async def require(gate, workspace):
    operation = Operation(workspace_id=workspace, action="delete_workspace", on_behalf_of=NOBODY)
    await (gate.require(operation) if isinstance(gate, AsyncGate) else asyncio.to_thread(gate.require, operation))
    return "permitted"


async def next_event(gate, workspace):
    messages = messages_of(gate, workspace)
    while True:
        message, _ = await (anext(messages) if isinstance(gate, AsyncGate) else asyncio.to_thread(next, messages))
        if isinstance(message, proto.Event):
            return str(message.type)


async def run(command):
    try:
        gate = gate_for(command["client"] == "python-asyncio", **command["gate"])
        result = await {"require": require, "next_event": next_event}[command["call"]](gate, command["workspace"])
    except Pending:
        result = "pending"
    except Exception as error:
        result = repr(error)
    print(json.dumps({"id": command["id"], "result": result}), flush=True)


async def main():
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(32))
    print("ready", flush=True)
    tasks = []
    while line := await asyncio.to_thread(sys.stdin.readline):
        tasks.append(asyncio.create_task(run(json.loads(line))))
    # After a failed test, threads may still be waiting.
    os._exit(0)


asyncio.run(main())
