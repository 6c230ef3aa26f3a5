"""Checks of endpoints, tokens and paths. No message repeats a value that could be a secret."""

import ipaddress
import os
import re
from collections.abc import Iterable
from pathlib import Path
from urllib.parse import urlsplit

from .connections import Member
from .errors import invalid

DEFAULT_PORT = 7300
ENDPOINTS_HELP = 'endpoints: give addresses, such as "10.0.0.1:7300,10.0.0.2:7300"'
# Excludes a port without a host, and tokens: a misplaced token must not reach the name server or an error message.
_HOST_WITHOUT_PORT = re.compile(r"\[.*\]|(?!.*qrt_|[^.]{32,}$|\d+$)[\w.-]+")


def parse_endpoints(endpoints: str | Iterable[str], needs_tls: bool) -> tuple[tuple[Member, ...], bool]:
    """Returns the members, and whether connections to them use TLS."""
    listed = endpoints if isinstance(endpoints, str) else ",".join(endpoints)
    parsed = [_endpoint(e) for e in listed.replace(",", " ").split()]
    if not parsed:
        raise invalid(ENDPOINTS_HELP)
    schemes = {scheme for scheme, _ in parsed}
    uses_tls = needs_tls or "https" in schemes
    if uses_tls and "http" in schemes:
        # The members share one list, so the token could be sent in plain text.
        raise invalid("endpoints: write https:// instead of http://, because other settings require TLS")
    return tuple(member for _, member in parsed), uses_tls


def _endpoint(text: str) -> tuple[str, Member]:
    """Returns the scheme, which may be empty, and the address."""
    scheme, _, address = text.rpartition("://")
    scheme = scheme.lower()
    try:
        if address.count(":") > 1 and "[" not in address:
            address = f"[{ipaddress.IPv6Address(address)}]"
        parts = urlsplit(f"//{address}")
        host, port = parts.hostname, parts.port
        if port is None and _HOST_WITHOUT_PORT.fullmatch(parts.netloc):
            port = DEFAULT_PORT
        if host and port and parts.path in ("", "/") and scheme in ("", "http", "https") and "@" not in address:
            host.encode("idna")
            return scheme, Member(host, port)
    except ValueError:
        pass
    # Does not repeat the text, which could be a token.
    raise invalid(ENDPOINTS_HELP)


def display_path(path: str) -> str:
    """Returns the path for messages, or advice if the value may be the secret itself.

    An administrator token can be any text of 32 characters. So a long value counts as a path only if it begins with a
    directory that exists.
    """
    text = os.fspath(path)
    in_directory = any(above.name and os.path.isdir(above) for above in Path(text).parents)
    may_be_secret = "qrt_" in text or "PRIVATE KEY" in text or (len(text) >= 32 and not in_directory)
    if may_be_secret and not os.path.exists(text):
        return "(not shown: the value looks like a secret; write the secret to a file, and give the path of that file)"
    return text


def check_token(token: str) -> None:
    """Refuses a token that cannot be sent in a header."""
    # The error that http.client raises for such a token would contain it.
    if not token.isascii() or not token.isprintable() or " " in token:
        raise invalid("token: it contains a space or another character that no token has")
