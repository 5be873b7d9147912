"""The options of the gRPC channels."""

import math
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

from approval_client import ApprovalError, Gate, Tls

HTTP2_SETTINGS_AND_ACK = bytes.fromhex("000000 04 00 00000000  000000 04 01 00000000")


def test_channel_without_tls_uses_no_proxy(run, monkeypatch):
    for name in "grpc_proxy", "https_proxy", "no_grpc_proxy", "no_proxy":
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("http_proxy", run["endpoints"]["gone"])
    assert Gate(run["authority"], run["tokens"]["backend"]).get_status().principal


def test_address_that_dev_exports_needs_no_scheme(run):
    with closing(Gate(run["authority"].removeprefix("http://"), run["tokens"]["backend"])) as gate:
        assert gate.get_status().principal


def test_call_to_localhost_names_that_host():
    """A reverse proxy selects its site by that name."""
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        ThreadPoolExecutor() as threads,
        closing(Gate(f"http://localhost:{listener.getsockname()[1]}")) as gate,
    ):
        threads.submit(gate.get_status)
        client, _ = listener.accept()
        client.settimeout(60)
        with client:
            received = client.recv(4096)
            client.sendall(HTTP2_SETTINGS_AND_ACK)
            # gRPC doesn't compress these headers.
            while b"application/grpc" not in received:
                received += client.recv(4096) or pytest.fail("the connection was closed")

        assert f"localhost:{listener.getsockname()[1]}".encode() in received


def test_slow_tls_handshake_is_not_abandoned():
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        ThreadPoolExecutor() as threads,
        closing(Gate(f"https://127.0.0.1:{listener.getsockname()[1]}", deadline=600)) as gate,
    ):
        threads.submit(gate.get_status)
        connection, _ = listener.accept()
        connection.settimeout(3)
        with connection, pytest.raises(TimeoutError):
            while connection.recv(4096):
                pass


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


def test_page_of_a_list_takes_one_round_trip():
    """gRPC opens its flow-control windows wide enough by default."""
    # From RFC 9113, sections 3.4, 4.1 and 6.
    preface_bytes, headers, settings, window_update, initial_window_size = 24, 1, 4, 8, 4
    stream = connection = 65_535
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        ThreadPoolExecutor() as threads,
        closing(Gate(f"http://127.0.0.1:{listener.getsockname()[1]}")) as gate,
    ):
        threads.submit(list, gate.list_approvals())
        client, _ = listener.accept()
        client.settimeout(60)
        with client, client.makefile("rb") as frames:
            frames.read(preface_bytes)
            client.sendall(HTTP2_SETTINGS_AND_ACK)
            while (header := frames.read(9))[3] != headers:
                payload = frames.read(int.from_bytes(header[:3]))
                if header[3] == settings:
                    stream = dict(struct.iter_unpack(">HI", payload)).get(initial_window_size, stream)
                elif header[3] == window_update:
                    connection += int.from_bytes(payload)

    # The server's largest page is a little over 1 MiB.
    assert min(stream, connection) >= 2 * 1024 * 1024


def test_gates_start_with_different_servers(run):
    def reason():
        """Only the authority gives a reason for its error."""
        with (
            closing(Gate([run["authority"], run["endpoints"]["server"]])) as gate,
            pytest.raises(ApprovalError) as error,
        ):
            gate.get_status()
        return error.value.reason

    first = reason()
    assert any(reason() != first for _ in range(40))


def test_token_and_certificates_may_have_a_byte_order_mark(run, tmp_path):
    secure, ca_file, token_file = run["secure"], tmp_path / "ca.pem", tmp_path / "token"
    ca_file.write_text(secure["ca_certificates"], encoding="utf-8-sig")
    token_file.write_text(Path(run["tokens"]["backend"]).read_text().strip() + "\r\n", encoding="utf-8-sig")

    tls = Tls(ca_file=ca_file, server_name=secure["name"])
    with closing(Gate(secure["url"], token_file, tls=tls, deadline=60)) as gate:
        assert gate.get_status().principal == "tokens:backend"


def test_channel_with_old_certificates_is_closed_after_its_calls(run, tmp_path, monkeypatch):
    secure, ca_file = run["secure"], tmp_path / "ca.pem"
    ca_file.write_text(secure["ca_certificates"])
    tls = Tls(ca_file=ca_file, server_name=secure["name"])
    with closing(Gate(secure["url"], run["tokens"]["backend"], tls=tls, deadline=60)) as gate:

        def channels_after(ca_certificates):
            ca_file.write_text(ca_certificates)
            gate.get_status()
            return gate._channels[None].all()

        [old] = channels_after("half a file")
        assert len(channels_after(secure["ca_certificates"] * 2)) == 2
        monkeypatch.setattr("approval_client.channels.time", SimpleNamespace(monotonic=lambda: math.inf))
        assert old not in channels_after(secure["ca_certificates"] * 2)
        with pytest.raises(ValueError, match="closed channel"):
            old.unary_unary("/any")(b"")
