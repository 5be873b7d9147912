#!/usr/bin/env bash
# Two synchronous grpcio 1.76.0 clients call a TLS server, which is down at first and then starts.
# One would expect grpc.min_reconnect_backoff_ms, here 2 s, to make a client reconnect sooner.
# Instead that client stays disconnected, while the client without the option recovers.
# Seen on 2027-01-02: after 45 s its calls still get UNAVAILABLE. With 1.80.0, both clients recover.
# This hurts backends that shorten the backoff in order to recover quickly from a server's restart.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem \
    -subj /CN=test -addext subjectAltName=IP:127.0.0.1 2>/dev/null

cat >server.py <<'PYTHON'
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

server = grpc.server(ThreadPoolExecutor(2))
methods = {"Echo": grpc.unary_unary_rpc_method_handler(lambda request, _: request)}
server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test.Test", methods),))
identity = (Path("key.pem").read_bytes(), Path("cert.pem").read_bytes())
server.add_secure_port(sys.argv[1], grpc.ssl_server_credentials([identity]))
server.start()
sys.stdin.read()
PYTHON

cat >client.py <<'PYTHON'
import socket
import subprocess
import sys
import time
from pathlib import Path

import grpc

with socket.create_server(("127.0.0.1", 0)) as unused:
    address = f"127.0.0.1:{unused.getsockname()[1]}"
options = [("grpc.enable_http_proxy", 0), ("grpc.max_reconnect_backoff_ms", 5000)]
if sys.argv[1] == "short":
    options.append(("grpc.min_reconnect_backoff_ms", 2000))
channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(Path("cert.pem").read_bytes()), options)


def call():
    try:
        channel.unary_unary("/test.Test/Echo")(b"", timeout=5)
    except grpc.RpcError as error:
        return error.code().name
    return "OK"


assert call() == "UNAVAILABLE"
with subprocess.Popen([sys.executable, "server.py", address], stdin=subprocess.PIPE):
    end = time.monotonic() + 45
    while (code := call()) != "OK" and time.monotonic() < end:
        time.sleep(0.5)
print(f"{grpc.__version__}, {sys.argv[1]} backoff: {code}")
PYTHON

got=$(for package in grpcio==1.76.0 grpcio==1.80.0; do
    venv/bin/pip install --quiet --disable-pip-version-check "$package"
    venv/bin/python client.py default
    venv/bin/python client.py short
done)
want='1.76.0, default backoff: OK
1.76.0, short backoff: UNAVAILABLE
1.80.0, default backoff: OK
1.80.0, short backoff: OK'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
