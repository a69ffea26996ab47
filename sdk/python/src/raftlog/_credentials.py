"""Certificates and tokens, in files that may change."""

from __future__ import annotations

import codecs
import os
import ssl
from dataclasses import dataclass, field
from pathlib import Path

from ._logger import Logger


@dataclass(frozen=True, kw_only=True)
class Credentials:
    """Makes a client use TLS, and says how it proves its identity.

    Without any file, a client uses `ca.crt` and `token` in the volume `/var/run/secrets/raftlog.io` if its pod has it,
    unless an address begins with `http://`. `RAFTLOG_SECRETS_DIR` names another directory, or none if it is empty.

    The files are read again when they change. If a new version is unusable, the previous version stays in use.
    """

    ca_file: str | os.PathLike[str] | None = None
    """The CAs of the servers, as PEM. Default: the public CAs that gRPC trusts."""
    cert_file: str | os.PathLike[str] | None = None
    """The client's certificate, as PEM."""
    key_file: str | os.PathLike[str] | None = None
    """Its private key, without a password."""
    token_file: str | os.PathLike[str] | None = None
    """A token to send with every call, such as that of a Kubernetes ServiceAccount."""
    server_name: str | None = None
    """The name to expect in the certificates of servers, whatever their addresses are."""


@dataclass(frozen=True)
class Identity:
    """The content of the files at one time."""

    ca: bytes | None = None
    cert: bytes | None = None
    key: bytes | None = field(default=None, repr=False)
    token: str | None = field(default=None, repr=False)


class Files:
    """Follows the files of credentials."""

    def __init__(self, credentials: Credentials, logger: Logger, volume: Path | None = None) -> None:
        if (credentials.cert_file is None) != (credentials.key_file is None):
            raise ValueError("a client certificate needs both cert_file and key_file")
        self._logger = logger
        # Where the files are, if the program has named none.
        self.volume = volume
        self.server_name = credentials.server_name
        given = (credentials.ca_file, credentials.cert_file, credentials.key_file, credentials.token_file)
        self._paths = [None if path is None else Path(path).absolute() for path in given]
        self._versions = self._stat()
        self._identity = self._read()

    def identity(self) -> Identity:
        versions = self._stat()
        if versions != self._versions:
            self._versions = versions
            try:
                self._identity = self._read()
            except (OSError, ValueError) as error:
                self._logger.warning("the previous credentials stay in use: %s", error)
        return self._identity

    def _stat(self) -> list[tuple[int, int, int]]:
        try:
            found = [path.stat() for path in self._paths if path]
        except OSError:
            return []
        return [(file.st_ino, file.st_size, file.st_ctime_ns) for file in found]

    def _read(self) -> Identity:
        ca, cert, key, token = (_content(path) if path else None for path in self._paths)
        ca_file, cert_file, key_file, token_file = self._paths
        # gRPC would only fail to connect, without saying why.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        try:
            if ca is not None:
                context.load_verify_locations(cadata=ca.decode("ascii", "ignore"))
        except ssl.SSLError, ValueError:
            raise ValueError(f"{ca_file} has no certificate: give the CA as PEM") from None
        try:
            if cert_file:
                context.load_cert_chain(cert_file, key_file, password="")
        except ssl.SSLError:
            raise ValueError(
                f"{cert_file} and {key_file} are not a certificate and its key: "
                "give both as PEM, without a password and not in UTF-16"
            ) from None
        if token is None:
            return Identity(ca, cert, key)
        token = token.strip()
        if not token or not all(0x20 < byte < 0x7F for byte in token):
            raise ValueError(f"{token_file} has no token: it must have one line of ASCII without spaces")
        return Identity(ca, cert, key, token.decode())


def _content(path: Path) -> bytes:
    try:
        content = path.read_bytes()
        # Windows PowerShell writes UTF-16 for `>`.
        if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
            return content.decode("utf-16", "replace").encode()
        return content.removeprefix(codecs.BOM_UTF8)
    except OSError as error:
        # A JWT begins with eyJ, and has no slash.
        if "-----BEGIN" not in str(path) and not path.name.startswith("eyJ"):
            raise
        number = error.errno
    # Outside of the handler, so that the error with the secret is not even its context.
    raise OSError(number, "a key, certificate or token was given in place of a file name: save it in a file")
