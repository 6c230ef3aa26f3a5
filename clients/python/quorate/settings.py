"""The settings of a client, from its arguments and from the environment variables of the `quorate` command."""

from __future__ import annotations

import os
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from .connections import Member
from .credentials import CredentialsFile
from .errors import invalid
from .parsing import check_token, display_path, parse_endpoints
from .tls import Tls

DEFAULT_ENDPOINTS = "127.0.0.1:7301,127.0.0.1:7302,127.0.0.1:7303"


@dataclass(frozen=True)
class Settings:
    """Where the members are, and how to connect to them."""

    endpoints: tuple[Member, ...] | CredentialsFile
    credentials: CredentialsFile | None
    tls: Tls | None
    token: str | None = field(repr=False)
    token_file: str | None = field(repr=False)
    namespace: str
    timeout: float

    @property
    def members(self) -> tuple[Member, ...]:
        """The given members. Those of a credentials file follow its changes."""
        return self.endpoints.last.members if isinstance(self.endpoints, CredentialsFile) else self.endpoints

    def cluster_key(self) -> object:
        """Returns a value that is equal in the workers of a program, also after a change of the credentials file."""
        return self.endpoints.path if isinstance(self.endpoints, CredentialsFile) else sorted(self.endpoints)

    def authorization(self) -> dict[str, str]:
        """Returns the header with the token. A changed file applies to the next request."""
        credentials = self.credentials.current() if self.credentials else None
        token = self.token
        if not token and self.token_file:
            token = _read_token(self.token_file)
        if not token and credentials:
            token = credentials.token
        return {"Authorization": f"Bearer {token}"} if token else {}


def load(
    endpoints: str | Iterable[str] | None,
    credentials: str | None,
    token: str | None,
    token_file: str | None,
    ca_file: str | None,
    cert_file: str | None,
    key_file: str | None,
    namespace: str | None,
    timeout: float,
) -> Settings:
    """Returns the settings. An argument that is None has the value of its environment variable."""
    variables = os.environ.get
    if endpoints is None:
        endpoints = variables("QUORATE_ENDPOINTS") or None
    if not credentials and token is None and token_file is None:
        token = variables("QUORATE_TOKEN")
        token_file = variables("QUORATE_TOKEN_FILE")
    if credentials is None:
        credentials = variables("QUORATE_CREDENTIALS")
    token = token and token.strip()
    if token:
        check_token(token)
    token_file = _expand(token_file)
    ca_file = _expand(ca_file or variables("QUORATE_TLS_CA_FILE"))
    cert_file = _expand(cert_file or variables("QUORATE_CLIENT_CERT_FILE"))
    key_file = _expand(key_file or variables("QUORATE_CLIENT_KEY_FILE"))
    # To ignore either of these mistakes would send the token in plain text.
    if key_file and not cert_file:
        raise invalid("key_file: give cert_file (QUORATE_CLIENT_CERT_FILE) as well")
    if variables("QUORATE_TLS", "") not in ("true", "false", ""):
        raise invalid("environment variable QUORATE_TLS: write true or false")
    if timeout <= 0:
        raise invalid("timeout: give a number of seconds above 0")

    file = CredentialsFile(os.path.expanduser(credentials)) if credentials else None
    use_tls = bool(ca_file or cert_file or (file and file.last.uses_tls)) or variables("QUORATE_TLS") == "true"
    source: tuple[Member, ...] | CredentialsFile
    if file and endpoints is None:
        source = file
    else:
        source, use_tls = parse_endpoints(DEFAULT_ENDPOINTS if endpoints is None else endpoints, use_tls)
    return Settings(
        endpoints=source,
        credentials=file,
        tls=_tls_context(ca_file, cert_file, key_file, file) if use_tls else None,
        token=token,
        token_file=token_file,
        namespace=namespace or variables("QUORATE_NAMESPACE") or "default",
        timeout=timeout,
    )


def _expand(path: str | None) -> str | None:
    return os.path.expanduser(path) if path else None


def _read_token(path: str) -> str:
    try:
        # Some editors write a byte-order mark.
        token = Path(path).read_text("utf-8-sig").strip()
    except UnicodeDecodeError as error:
        raise invalid(f"token_file: {path} is not UTF-8 text; save it as UTF-8") from None
    except OSError as error:
        # The error contains the path.
        raise invalid(f"token_file: {display_path(path)}: {error.strerror}") from None
    if not token:
        raise invalid(f"token_file: {path} is empty")
    check_token(token)
    return token


def _tls_context(
    ca_file: str | None, cert_file: str | None, key_file: str | None, credentials: CredentialsFile | None
) -> Tls:
    try:
        return Tls(ca_file, cert_file, key_file, credentials)
    except OSError as error:
        files = ", ".join(display_path(file) for file in (ca_file, cert_file, key_file) if file)
        raise invalid(f"cannot load the TLS files {files}: {error}") from error
