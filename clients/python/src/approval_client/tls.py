"""The certificates of a gate, and their renewal."""

import codecs
import logging
import ssl
import threading
from dataclasses import dataclass, field, replace
from pathlib import Path

log = logging.getLogger(__package__)


@dataclass(frozen=True, kw_only=True)
class Tls:
    """How to verify the server and to identify the client. All are PEM.

    The files replace the fields that hold bytes, and are read for each call: to renew a
    certificate, replace its files. While they are invalid or don't match, the last valid ones
    apply.
    """

    ca_certificates: bytes | None = None
    """The CA certificates that verify the server. Default: those that gRPC ships with."""
    certificate: bytes | None = None
    """The client's certificate with its chain."""
    key: bytes | None = field(default=None, repr=False)
    """The key of the client's certificate."""
    ca_file: str | Path | None = None
    certificate_file: str | Path | None = None
    key_file: str | Path | None = field(default=None, repr=False)
    server_name: str | None = None
    """The name in the server's certificate. Default: the URL's host."""


class ReloadingTls:
    """Returns the settings with the contents of their files: the same object until those change."""

    def __init__(self, settings: Tls) -> None:
        """Raises ValueError if a file is unreadable or invalid."""
        if (settings.certificate_file is None) != (settings.key_file is None):
            raise ValueError("tls: pass both certificate_file and key_file")
        for name in "ca_file", "certificate_file", "key_file":
            # The error of a read would quote the private key.
            if "-----BEGIN" in str(getattr(settings, name)):
                raise ValueError(f"tls: {name} must be the path of a file, not its contents")
        self._settings = settings
        self._last_valid = self._validated(self._read())
        self._last_warning = ""
        self._lock = threading.Lock()

    def __call__(self) -> Tls:
        with self._lock:
            try:
                if (loaded := self._read()) != self._last_valid:
                    self._last_valid = self._validated(loaded)
                self._last_warning = ""
            except ValueError as error:
                # A renewal replaces the files one by one, so they may not match.
                if str(error) != self._last_warning:
                    log.warning("keeping the previous certificates: %s", error)
                self._last_warning = str(error)
            return self._last_valid

    def _read(self) -> Tls:
        tls = self._settings
        try:
            if tls.ca_file:
                tls = replace(tls, ca_certificates=_read_pem(tls.ca_file))
            if tls.certificate_file and tls.key_file:
                certificate, key = _read_pem(tls.certificate_file), _read_pem(tls.key_file)
                tls = replace(tls, certificate=certificate, key=key)
        except OSError as error:
            raise ValueError(f"tls: {error}") from error
        return tls

    def _validated(self, tls: Tls) -> Tls:
        """gRPC checks nothing until it connects, so this asks OpenSSL."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        try:
            if tls.ca_file:
                context.load_verify_locations(tls.ca_file)
        except OSError as error:
            raise ValueError(f"{tls.ca_file}: expected certificates in PEM") from error
        try:
            if tls.certificate_file:
                # Without a password, OpenSSL would prompt for that of an encrypted key.
                context.load_cert_chain(tls.certificate_file, tls.key_file, password="")
        except OSError as error:
            raise ValueError(f"{tls.certificate_file} and {tls.key_file}: not a matching pair in PEM") from error
        # OpenSSL has read the files itself.
        if self._read() != tls:
            raise ValueError("tls: the files changed while they were read")
        return tls


def _read_pem(path: str | Path) -> bytes:
    """Puts each section at the start of a line, because parsers skip any other."""
    pem = Path(path).read_bytes().replace(codecs.BOM_UTF8, b"\n")
    return pem.replace(b"----------BEGIN", b"-----\n-----BEGIN")
