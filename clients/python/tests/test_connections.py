"""The options of the gRPC channels."""

from approval_client import Gate


def test_channel_without_tls_uses_no_proxy(run, monkeypatch):
    for name in "grpc_proxy", "https_proxy", "no_grpc_proxy", "no_proxy":
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("http_proxy", run["endpoints"]["gone"])
    assert Gate(run["authority"], run["tokens"]["backend"]).get_status().principal
