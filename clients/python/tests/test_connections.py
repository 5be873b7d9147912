"""The options of the gRPC channels."""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

from approval_client import Gate

HTTP2_SETTINGS_AND_ACK = bytes.fromhex("000000 04 00 00000000  000000 04 01 00000000")


def test_channel_without_tls_uses_no_proxy(run, monkeypatch):
    for name in "grpc_proxy", "https_proxy", "no_grpc_proxy", "no_proxy":
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("http_proxy", run["endpoints"]["gone"])
    assert Gate(run["authority"], run["tokens"]["backend"]).get_status().principal


def test_connection_is_closed_if_the_server_ignores_pings():
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        ThreadPoolExecutor() as threads,
        closing(Gate(f"http://127.0.0.1:{listener.getsockname()[1]}", deadline=600)) as gate,
    ):
        threads.submit(gate.get_status)
        connection, _ = listener.accept()
        with connection, suppress(ConnectionResetError):
            # By default, gRPC would wait a minute for the answer to its ping.
            connection.settimeout(45)
            connection.recv(4096)
            connection.sendall(HTTP2_SETTINGS_AND_ACK)
            while connection.recv(4096):
                pass
