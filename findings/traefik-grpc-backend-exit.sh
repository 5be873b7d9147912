#!/usr/bin/env bash
# Runs a Python gRPC server and client (grpcio 1.86.1) with Traefik 3.7.1 between them.
# The server exits during a call, as it does in a crash or a deployment without draining.
# One would expect HTTP 502, which gRPC maps to UNAVAILABLE, the code that the client gets without
# a proxy, and that Traefik gives the next call.
# Instead Traefik answers the interrupted call with HTTP 500, which gRPC maps to UNKNOWN.
# Seen on 2026-12-30: UNKNOWN for the interrupted call, and UNAVAILABLE for the next one.
# This hurts clients that retry only UNAVAILABLE: behind Traefik, they give up on a lost response.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create --quiet --yes --prefix "$dir/proxy" --override-channels --channel conda-forge traefik==3.7.1 >/dev/null
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check grpcio==1.86.1

cat >server.py <<'PYTHON'
import os
from concurrent import futures

import grpc

server = grpc.server(futures.ThreadPoolExecutor(2))
methods = {
    "Echo": grpc.unary_unary_rpc_method_handler(lambda request, _: request),
    "Exit": grpc.unary_unary_rpc_method_handler(lambda *_: os._exit(0)),
}
server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test.Test", methods),))
port = server.add_insecure_port("127.0.0.1:0")
server.start()
print(port, flush=True)
server.wait_for_termination()
PYTHON

cat >calls.py <<'PYTHON'
import socket
import subprocess
import sys
import time
from pathlib import Path

import grpc

server = subprocess.Popen([sys.executable, "server.py"], stdout=subprocess.PIPE, text=True)
Path("routes.yaml").write_text(f"""
http:
  routers: {{all: {{rule: "PathPrefix(`/`)", service: grpc}}}}
  services: {{grpc: {{loadBalancer: {{servers: [{{url: "h2c://127.0.0.1:{server.stdout.readline().strip()}"}}]}}}}}}
""")
with socket.create_server(("127.0.0.1", 0)) as free:
    address = f"127.0.0.1:{free.getsockname()[1]}"
options = [f"--entrypoints.grpc.address={address}", "--providers.file.filename=routes.yaml"]
traefik = subprocess.Popen(["proxy/bin/traefik", *options], stdout=subprocess.DEVNULL)
channel = grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)])


def call(method):
    try:
        channel.unary_unary(f"/test.Test/{method}")(b"", timeout=30, wait_for_ready=True)
        return "OK"
    except grpc.RpcError as error:
        return error.code().name


try:
    for _ in range(300):
        if call("Echo") == "OK":
            break
        time.sleep(0.1)
    print("interrupted call:", call("Exit"))
    server.wait(30)
    print("next call:", call("Echo"))
finally:
    traefik.kill()
    server.kill()
PYTHON

got=$(venv/bin/python calls.py)
want='interrupted call: UNKNOWN
next call: UNAVAILABLE'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
