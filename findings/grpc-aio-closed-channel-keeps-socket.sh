#!/usr/bin/env bash
# Runs a Python gRPC server and client (grpcio 1.86.1) on loopback. Needs Linux.
# The client makes one call, which succeeds, and closes its channel.
# One would expect close() to close the connection, as it does for a synchronous channel.
# Instead a grpc.aio channel stays connected for as long as anything refers to the finished call.
# The traceback of a stored error is such a reference, so this hurts clients that open a channel
# for each attempt: their sockets add up until the garbage collector frees the errors.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check grpcio==1.86.1

cat >close.py <<'PYTHON'
import asyncio
import gc
from concurrent import futures
from pathlib import Path

import grpc

server = grpc.server(futures.ThreadPoolExecutor(1))
method = grpc.unary_unary_rpc_method_handler(lambda request, context: request)
server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test.Test", {"Echo": method}),))
port = server.add_insecure_port("127.0.0.1:0")
server.start()


async def report(when):
    gc.collect()
    await asyncio.sleep(3)
    rows = [line.split() for table in Path("/proc/net").glob("tcp*") for line in table.read_text().splitlines()]
    print(f"{when}: {sum(row[2].endswith(f':{port:04X}') and row[3] == '01' for row in rows)} connected")


async def main():
    with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
        call = channel.unary_unary("/test.Test/Echo").future(b"hello")
        call.result()
    await report("synchronous, closed")
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        call = channel.unary_unary("/test.Test/Echo")(b"hello")
        await call
    await report("asyncio, closed")
    del call
    await report("asyncio, call dropped")


asyncio.run(main())
server.stop(None)
PYTHON

got=$(venv/bin/python close.py)
want='synchronous, closed: 0 connected
asyncio, closed: 1 connected
asyncio, call dropped: 0 connected'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
