"""The credentials file: the endpoints, the certificate authorities and the token of a program."""

import json
import logging
import os
import re
import ssl
from dataclasses import dataclass, field

from .connections import Member
from .errors import InvalidArgumentError, invalid
from .parsing import check_token, display_path, parse_endpoints

logger = logging.getLogger("quorate")

# A real file has about 2 KiB. The limit protects against a wrong path, such as that of a device.
_BYTES_MAX = 1 << 20
_HELP = "`quorate token create --credentials FILE` writes a valid file"
_SERVER_NAME = re.compile(r"(?!.*qrt_)[\w:-]{1,63}(\.[\w-]{1,63})*", re.ASCII)


@dataclass(frozen=True)
class Credentials:
    """One valid version of the file."""

    members: tuple[Member, ...]
    uses_tls: bool
    ca: str | None
    server_name: str | None
    token: str = field(repr=False)


class CredentialsFile:
    """Reads the file, and reads it again after a change. The constructor raises `InvalidArgumentError`."""

    def __init__(self, path: str) -> None:
        # A daemon changes its working directory later.
        self.path = os.path.abspath(path)
        try:
            data = self._read()
            # Replaced as a whole, so that threads and forked processes need no lock.
            self._loaded: tuple[bytes | None, Credentials] = data, _parse(data)
        except OSError as error:
            raise invalid(f"credentials file {display_path(path)}: {error.strerror}") from None
        except InvalidArgumentError as error:
            raise invalid(f"credentials file {path}: {error.message}; {_HELP}") from None
        # A pipe can be read only once.
        self._can_change = os.path.isfile(path)

    @property
    def last(self) -> Credentials:
        """The last valid version that was read."""
        return self._loaded[1]

    def current(self) -> Credentials:
        """Reads the file. Returns the last valid version while it is not usable."""
        previous, credentials = self._loaded
        if not self._can_change:
            return credentials
        data = None
        problem = None
        try:
            data = self._read()
            if data == previous:
                return credentials
            changed = _parse(data)
            if changed.uses_tls != credentials.uses_tls:
                # Open connections would otherwise carry a token in plain text that is meant for TLS.
                raise invalid("a change between TLS and plain text needs a restart of the program")
            credentials = changed
        except OSError as error:
            problem = error.strerror
        except InvalidArgumentError as error:
            problem = error.message
        if problem and data != previous:
            logger.warning("credentials file %s: %s; using its previous contents", self.path, problem)
        self._loaded = data, credentials
        return credentials

    def _read(self) -> bytes:
        with open(self.path, "rb") as file:
            return file.read(_BYTES_MAX + 1)


def _parse(data: bytes) -> Credentials:
    fields = _decode(data)
    endpoints = fields.get("endpoints")
    if not isinstance(endpoints, list) or not all(isinstance(endpoint, str) for endpoint in endpoints):
        raise invalid("endpoints: the field is missing, or is not a list of strings")
    token = _text(fields, "token")
    if token is None:
        raise invalid("token: the field is missing")
    check_token(token)
    ca = _text(fields, "ca")
    if ca:
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=ca)
        except ssl.SSLError, TypeError, ValueError:
            raise invalid("ca: the field does not contain valid certificates as PEM") from None
    server_name = _text(fields, "server_name")
    if server_name and not _SERVER_NAME.fullmatch(server_name):
        raise invalid("server_name: the field is not a host name")
    members, uses_tls = parse_endpoints(endpoints, needs_tls=bool(ca))
    return Credentials(members, uses_tls, ca, server_name, token)


def _decode(data: bytes) -> dict[str, object]:
    if not data.strip():
        raise invalid("it is empty")
    if len(data) > _BYTES_MAX:
        raise invalid("it is larger than 1 MiB")
    try:
        # Also decodes UTF-16 and a byte-order mark, which some editors and shells write.
        fields = json.loads(data)
    except json.JSONDecodeError as error:
        if error.doc.lstrip().startswith("{"):
            raise invalid(f"its JSON is incomplete or invalid at line {error.lineno}, column {error.colno}") from None
        if error.doc.lstrip().startswith("qrt_"):
            raise invalid("it is a token file, which belongs in token_file (QUORATE_TOKEN_FILE)") from None
        fields = None
    except UnicodeDecodeError:
        raise invalid("it is not UTF-8 text") from None
    except ValueError, RecursionError:
        fields = None
    if not isinstance(fields, dict):
        raise invalid("it is not a JSON object")
    return fields


def _text(fields: dict[str, object], name: str) -> str | None:
    value = fields.get(name)
    if value is None:
        return None
    if not isinstance(value, str) or not value.strip():
        raise invalid(f"{name}: the field is empty, or is not a string")
    return value.strip()
