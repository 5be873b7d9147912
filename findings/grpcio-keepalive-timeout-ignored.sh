#!/usr/bin/env bash
# A grpcio 1.86.1 client with keepalive reads a stream through a relay, which then drops all traffic.
# One would expect grpc.keepalive_timeout_ms, here 1 s, to limit the wait for a ping's answer.
# Instead only another option does, grpc.http2.ping_timeout_ms.
# Seen on 2027-01-01: the call reaches its deadline of 20 s, and gets UNAVAILABLE only with both options.
# This hurts clients that rely on keepalive to leave a dead server within seconds.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check grpcio==1.86.1

cat >calls.py <<'PYTHON'
import socket
from concurrent import futures
from contextlib import suppress
from threading import Event, Thread

import grpc

finished = Event()


def watch(*_):
    yield b"first event"
    finished.wait(60)


server = grpc.server(futures.ThreadPoolExecutor(2))
methods = {"Watch": grpc.unary_stream_rpc_method_handler(watch)}
server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test.Test", methods),))
port = server.add_insecure_port("127.0.0.1:0")
server.start()


def forward(source, target, silent):
    with suppress(OSError):
        while data := source.recv(65536):
            if not silent.is_set():
                target.sendall(data)


def relay(listener, silent):
    client, _ = listener.accept()
    upstream = socket.create_connection(("127.0.0.1", port))
    Thread(target=forward, args=(upstream, client, silent), daemon=True).start()
    forward(client, upstream, silent)


options = [("grpc.enable_http_proxy", 0), ("grpc.keepalive_time_ms", 2000)]
for timeout in ["grpc.keepalive_timeout_ms", "grpc.http2.ping_timeout_ms"]:
    options.append((timeout, 1000))
    listener = socket.create_server(("127.0.0.1", 0))
    silent = Event()
    Thread(target=relay, args=(listener, silent), daemon=True).start()
    with grpc.insecure_channel(f"127.0.0.1:{listener.getsockname()[1]}", options) as channel:
        stream = channel.unary_stream("/test.Test/Watch")(b"", timeout=20)
        next(stream)
        silent.set()
        print(f"{timeout}: {stream.code().name}")
finished.set()
server.stop(None)
PYTHON

got=$(venv/bin/python calls.py)
want='grpc.keepalive_timeout_ms: DEADLINE_EXCEEDED
grpc.http2.ping_timeout_ms: UNAVAILABLE'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
