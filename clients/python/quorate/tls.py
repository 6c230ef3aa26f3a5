"""The TLS context for new connections, which follows changes of its files."""

import logging
import os
import ssl
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .credentials import CredentialsFile

logger = logging.getLogger("quorate")


class Tls:
    """Loads the certificate authorities and the client certificate, and loads them again after a change.

    The constructor raises `OSError` if a file is not usable.
    """

    def __init__(
        self, ca_file: str | None, cert_file: str | None, key_file: str | None, credentials: CredentialsFile | None
    ) -> None:
        self._credentials = credentials
        # A daemon changes its working directory later.
        self._files = [os.path.abspath(file) if file else None for file in (ca_file, cert_file, key_file)]
        contents = self._read()
        # Replaced as a whole, so that threads and forked processes need no lock.
        self._loaded = contents, self._load(None)

    def connection(self, host: str, port: int, timeout: float) -> HTTPConnection:
        """Returns a connection that is not open yet."""
        context = self._context()
        file = self._credentials
        if file is None:
            return HTTPSConnection(host, port, timeout=timeout, context=context)
        return _NamedConnection(host, port, timeout, context, file)

    def _context(self) -> ssl.SSLContext:
        """Returns the context for a new connection. Keeps the previous context while the files are not usable."""
        previous, context = self._loaded
        contents = self._read()
        if contents != previous:
            try:
                # Without a password, OpenSSL would prompt for one on the terminal.
                context = self._load("")
            except OSError as error:
                # For example, the certificate has been replaced, and its key has not yet.
                logger.warning("cannot load the changed TLS files, using their previous contents: %s", error)
            self._loaded = contents, context
        return context

    def _read(self) -> list[bytes | str | None]:
        ca = self._credentials.current().ca if self._credentials else None
        return [ca, *(_contents(file) if file else None for file in self._files)]

    def _load(self, password: str | None) -> ssl.SSLContext:
        ca_file, cert_file, key_file = self._files
        ca = self._credentials.last.ca if self._credentials else None
        context = ssl.create_default_context(cadata=ca) if ca else ssl.create_default_context(cafile=ca_file)
        if cert_file:
            context.load_cert_chain(cert_file, key_file, password)
        return context


class _NamedConnection(HTTPSConnection):
    """Expects the server name of a credentials file, and names that file if the handshake fails."""

    def __init__(self, host: str, port: int, timeout: float, context: ssl.SSLContext, file: CredentialsFile) -> None:
        super().__init__(host, port, timeout=timeout, context=context)
        self._tls_context = context
        self._file = file

    def connect(self) -> None:
        HTTPConnection.connect(self)
        try:
            name = self._file.last.server_name or self.host
            self.sock = self._tls_context.wrap_socket(self.sock, server_hostname=name)
        except ssl.SSLError as error:
            advice = "check that it is for this cluster, and has its current CAs"
            raise OSError(f"TLS with the credentials file {self._file.path} failed: {error}; {advice}") from error


def _contents(file: str) -> bytes | None:
    try:
        # A pipe can be read only once.
        return Path(file).read_bytes() if os.path.isfile(file) else None
    except OSError:
        return None
