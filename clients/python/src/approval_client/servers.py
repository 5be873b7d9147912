"""The servers of one authority: connections, retries and error handling."""

import random
import re
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass
from ipaddress import ip_address
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import grpc
from google.protobuf import message_factory
from google.protobuf.message import Message
from google.rpc import error_details_pb2, status_pb2

from . import proto, tokens
from .errors import Closed, InvalidOperation, Refused, Unauthenticated, Unavailable
from .proto import approval_service_pb2, workspaces_pb2
from .tls import ReloadingTls, Tls

TEMPORARY_CODES = {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED}
SERVER_FAILURE_CODES = {grpc.StatusCode.INTERNAL, grpc.StatusCode.UNKNOWN, grpc.StatusCode.DATA_LOSS}
MIN_CONNECTIONS = 2
"""A single server gets a spare connection, because keepalive notices a silent one too late."""
MIN_ATTEMPT_TIMEOUT_SECONDS = 0.5
MAX_WAIT_SHARE = 0.8
"""The authority waits for a decision for at most this share of an attempt's timeout."""

CHANNEL_OPTIONS = [
    # A gate and its subscriptions use separate connections, so that a slowly read stream cannot
    # block calls.
    ("grpc.use_local_subchannel_pool", 1),
    # Idle connections are pinged too, so that the next call does not hit a dead one.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 5_000),
    # grpcio 1.86.1 ignores the option above and uses this timeout, which defaults to a minute.
    ("grpc.http2.ping_timeout_ms", 5_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    # Without these, a server that has recovered is not retried for up to two minutes.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 5_000),
    # Despite its name, this is the timeout for connecting. It includes the TLS handshake, which a
    # busy load balancer finishes late.
    ("grpc.min_reconnect_backoff_ms", 10_000),
]

METHODS = {
    method.input_type.full_name: (
        f"/{service.full_name}/{method.name}",
        message_factory.GetMessageClass(method.output_type),
    )
    for module in (approval_service_pb2, workspaces_pb2)
    for service in module.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}
"""The method path and the response type for each request type."""


class _Address(NamedTuple):
    is_secure: bool
    host: str
    """As the user wrote it, which is the name in the server's certificate."""
    target: str
    """The host and the port that gRPC connects to."""


@dataclass
class _Preferred:
    """The connection that answered last. Gates that differ only in their token share it."""

    index: int = 0


class Servers:
    """The configuration that a gate and its subscriptions share."""

    def __init__(
        self,
        urls: str | Sequence[str],
        token: tokens.Token | None,
        *,
        tls: Tls | None,
        allow_plaintext: bool,
        keep_order: bool,
        deadline: float,
        wait: float,
    ) -> None:
        if not 0 < deadline <= 3600:
            raise ValueError("deadline: must be at most an hour")
        if not 0 <= wait < deadline or wait > 60:
            raise ValueError("wait: must be less than the deadline, and at most 60 s")
        urls = [urls] if isinstance(urls, str) else list(urls)
        if not urls:
            raise ValueError("at least one server is required")

        self.addresses = [_address(url, tls, allow_plaintext) for url in urls]
        if not keep_order:
            # An application may have seeded the global generator alike in all its processes.
            random.SystemRandom().shuffle(self.addresses)
        self.token = token
        self.tls, self.deadline, self.wait = ReloadingTls(tls or Tls()), deadline, wait
        self.preferred = _Preferred()
        self.closed = threading.Event()

    def check_open(self) -> None:
        if self.closed.is_set():
            raise Unavailable("the gate is closed")

    def channel(self, api: Any, server: int, tls: Tls) -> Any:
        """A lazy `grpc` or `grpc.aio` channel to one of the servers, in rotation."""
        address = self.addresses[server % len(self.addresses)]
        options: list[tuple[str, int | str]] = [*CHANNEL_OPTIONS]
        if not address.is_secure:
            # gRPC sends even loopback calls to `http_proxy`, which could read the token.
            options.append(("grpc.enable_http_proxy", 0))
            if address.host == "localhost":
                # A reverse proxy selects its site by this name, and the target has only the IP address.
                options.append(("grpc.default_authority", address.target.replace("127.0.0.1", "localhost")))
            return api.insecure_channel(address.target, options)

        if tls.server_name or address.host == "localhost":
            options.append(("grpc.ssl_target_name_override", tls.server_name or address.host))
        credentials = grpc.ssl_channel_credentials(tls.ca_certificates, tls.key, tls.certificate)
        return api.secure_channel(address.target, credentials, options)

    def next_connection(self, failed: int, reason: str) -> int:
        """The connection for the attempt after an error."""
        # An error with a reason is the authority's own, so the connection works.
        if reason and len(self.addresses) == 1:
            return failed
        return (failed + 1) % max(len(self.addresses), MIN_CONNECTIONS)

    def describe(self, server: int, error: grpc.RpcError) -> str:
        """The message of an error. For a failed connection, the remedy comes before gRPC's words."""
        address, details = self.addresses[server % len(self.addresses)], error.details() or ""
        remedy = _remedy(address, details)
        return f"cannot connect to {address.target}: {remedy} ({details})" if remedy else details

    def metadata(self, request: Message) -> list[tuple[str, str]]:
        """The namespace and the credential. Raises Unavailable if there is no token."""
        credential = [] if self.token is None else [("authorization", f"Bearer {tokens.current(self.token)}")]
        return _namespace(request) + credential


class Attempts:
    """The attempts of one call, until it gets a response, hits a permanent error or runs out of
    time.
    """

    def __init__(self, servers: Servers, wait: float) -> None:
        self.servers = servers
        self.connection = servers.preferred.index
        started = time.monotonic()
        self.wait_end, self.end = started + wait, started + servers.deadline
        self.failures, self.backoff = 0, Backoff()
        self.has_renewed_token = False
        self.unknown_outcome: Unavailable | None = None
        self.foreign_error: Unavailable | None = None

    def begin(self, request: Message) -> dict[str, Any]:
        """The timeout and the credential of the next attempt. Sets how long the authority may still
        wait.
        """
        now = time.monotonic()
        wait, left = max(self.wait_end - now, 0), max(self.end - now, 0)
        if isinstance(request, proto.RequireApprovalRequest):
            request.ClearField("wait")
            if wait:
                request.wait.FromMilliseconds(int(wait * 1000))
        # Half of the remaining time, so that a server that never answers leaves time for the next
        # one, but enough for the whole wait.
        timeout = min(max(wait + (left - wait) / 2, wait / MAX_WAIT_SHARE, MIN_ATTEMPT_TIMEOUT_SECONDS), left)
        self.request, self.metadata = request, self._metadata(request)
        return {"timeout": timeout, "metadata": self.metadata}

    def _metadata(self, request: Message) -> list[tuple[str, str]]:
        try:
            self.servers.check_open()
            return self.servers.metadata(request)
        except Unavailable as error:
            raise self.unknown_outcome or error  # noqa: B904 (either error keeps its own cause)

    def succeeded(self) -> None:
        self.servers.preferred.index = self.connection

    def failed(self, error: grpc.RpcError) -> float:
        """The delay before the next attempt, in seconds. Raises ApprovalError after the last."""
        code, details, (reason, metadata, retry_after) = error.code(), error.details(), error_details(error)
        if code == grpc.StatusCode.UNAUTHENTICATED and not self.has_renewed_token:
            # Only once, because a function may sign a new token every time.
            self.has_renewed_token = True
            if self._metadata(self.request) != self.metadata:
                return 0

        if code == grpc.StatusCode.UNAUTHENTICATED:
            raise self.unknown_outcome or Unauthenticated(f"the authority rejected the credential: {details}", reason)
        if rejection := http_rejection(error):
            raise self.unknown_outcome or Refused(rejection)

        is_temporary = (
            code in TEMPORARY_CODES
            or (code == grpc.StatusCode.RESOURCE_EXHAUSTED and retry_after is not None)
            # The authority's own errors have a reason, so this is a load balancer's.
            or (code in (grpc.StatusCode.INTERNAL, grpc.StatusCode.UNKNOWN) and not reason)
        )
        if not is_temporary and code not in SERVER_FAILURE_CODES:
            # Only the authority can say what became of an earlier attempt.
            if self.unknown_outcome and not reason:
                raise self.unknown_outcome
            message = f"the authority refused the call: {details}"
            if code == grpc.StatusCode.INVALID_ARGUMENT:
                raise InvalidOperation(message, reason)
            # Errors about an approval include its state.
            if state := metadata.get("state"):
                raise Closed(message, reason, state, metadata.get("cause", ""))
            raise Refused(message, reason)

        outage = Unavailable(f"the authority is unavailable: {self.servers.describe(self.connection, error)}", reason)
        if self.foreign_error and not reason and time.monotonic() >= self.end:
            # The deadline has cut this attempt short, so the previous one says more.
            outage = self.foreign_error
        self.foreign_error = None if reason else outage
        # A later error describes only its own attempt.
        if reason == "OUTCOME_UNKNOWN":
            self.unknown_outcome = outage

        self.failures += 1
        self.connection = self.servers.next_connection(self.connection, reason)
        # Another server may be able to answer.
        delay = 0 if self.failures % len(self.servers.addresses) else max(self.backoff.next(), retry_after or 0)
        if not is_temporary or time.monotonic() + delay >= self.end:
            raise self.unknown_outcome or outage
        return delay


class Backoff:
    """Exponential backoff up to 5 s, with jitter so that callers do not all retry at once."""

    def __init__(self) -> None:
        self.max_delay = 0.1

    def next(self) -> float:
        delay = self.max_delay * random.uniform(0.5, 1)
        self.max_delay = min(self.max_delay * 2, 5)
        return delay


def error_details(error: grpc.RpcError) -> tuple[str, dict[str, str], float | None]:
    """The authority's ErrorReason, its metadata, and the requested retry delay in seconds, at most
    a minute.
    """
    status, reason, retry_after = status_pb2.Status(), "", None
    metadata: dict[str, str] = {}
    details = [value for key, value in error.trailing_metadata() or () if key == "grpc-status-details-bin"]
    for value in details:
        status.ParseFromString(value)
    for detail in status.details:
        info, retry = error_details_pb2.ErrorInfo(), error_details_pb2.RetryInfo()
        if detail.Unpack(info):
            reason, metadata = info.reason, dict(info.metadata)
        elif detail.Unpack(retry):
            retry_after = min(max(retry.retry_delay.ToTimedelta().total_seconds(), 0), 60)
    return reason, metadata, retry_after


def http_rejection(error: grpc.RpcError) -> str | None:
    """The message for an HTTP 4xx that a retry would get again, unless it has a code of its own."""
    if error.code() not in SERVER_FAILURE_CODES or error_details(error)[0]:
        return None
    # gRPC has an HTTP status only in the message.
    match = re.search(r"http2 header with status: (4\d\d)", error.details() or "")
    if not match or match[1] in ("408", "429"):
        return None
    if match[1] == "431":
        return "the headers are too large (HTTP 431): use a shorter token"
    return f"the server or its load balancer answered HTTP {match[1]}"


def _remedy(address: _Address, details: str) -> str | None:
    """None unless the connection failed. gRPC has the cause only in its message."""
    details = details.lower()
    if details.startswith(("errors resolving", "dns resolution failed")):
        return "check the URL's host"
    if not details.startswith("failed to connect to all addresses"):
        return None
    if "connection refused" in details:
        return "check the URL's port, and that the server is running"
    if "certificate_verify_failed" in details:
        return "if the server's certificate is private, pass its CA as tls=Tls(ca_file=...)"
    if "hostname verification" in details or "is not in peer certificate" in details:
        return "use the name in the server's certificate, in the URL or as tls=Tls(server_name=...)"
    if address.is_secure:
        return "check the URL, and that the server uses TLS"
    return "check the URL; if the server uses TLS, start it with https://"


def _namespace(request: Message) -> list[tuple[str, str]]:
    """The namespace of a request as metadata, so that a proxy can route the call."""
    namespace = getattr(getattr(request, "workspace", request), "namespace", None)
    if namespace is None:
        return []
    # gRPC raises an error for other characters. The authority still rejects the name without the
    # metadata.
    return [("x-approval-namespace", namespace or "default")] if re.fullmatch("[A-Za-z0-9_-]*", namespace) else []


def _address(url: str, tls: Tls | None, allow_plaintext: bool) -> _Address:
    """Raises ValueError if the URL is invalid, or would send the token in the clear."""
    if tokens.TOKEN_OR_JWT.search(url):
        raise ValueError("the URL looks like a token: pass the server's URL first")
    # An address on this machine needs no scheme, because `approval-authority dev` exports none.
    is_local_address = "://" not in url and _is_loopback(urlsplit(f"//{url}").hostname or "")
    parts = urlsplit(f"http://{url}" if is_local_address else url)
    host = parts.hostname or ""
    if parts.scheme not in ("http", "https") or not host or parts.path.strip("/"):
        raise ValueError(f"{url}: must be a URL with a scheme: https://HOST:PORT, or http://HOST:PORT on this machine")
    secure = parts.scheme == "https"
    if not secure and tls:
        raise ValueError(f"{url}: is not an https URL")
    if not secure and not allow_plaintext and not _is_loopback(host):
        raise ValueError(f"{url}: is a remote address without TLS; use https, or set allow_plaintext")
    # Many systems try ::1 first for localhost, where another user of the machine could listen.
    target = "127.0.0.1" if host == "localhost" else f"[{host}]" if ":" in host else host
    return _Address(secure, host, f"{target}:{parts.port or (443 if secure else 80)}")


def _is_loopback(host: str) -> bool:
    try:
        return host == "localhost" or ip_address(host).is_loopback
    except ValueError:
        return False
