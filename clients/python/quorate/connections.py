"""Keep-alive connections to members, usable from several threads and never shared between processes."""

from __future__ import annotations

import contextlib
import os
import socket
import ssl
import struct
import time
import weakref
from http.client import HTTPConnection, HTTPException, HTTPResponse
from typing import NamedTuple

from . import cancellation, waiting
from .errors import UnavailableError, from_response, unknown
from .tls import Tls
from .waiting import OnWait

# The idle connections to one member. Limits the open files after a burst of concurrent calls.
IDLE_MAX = 16


class Member(NamedTuple):
    """The client address of a member."""

    host: str
    port: int

    @classmethod
    def of(cls, address: str) -> Member:
        """Parses an address in a response."""
        host, _, port = address.rpartition(":")
        return cls(host.strip("[]"), int(port))

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class Request(NamedTuple):
    """An HTTP request that can be sent to any member."""

    method: str
    target: str
    headers: dict[str, str]
    body: bytes | None
    repeatable: bool
    """Whether the request can be sent again although it may have had an effect."""
    may_arrive_late: bool = False
    """Whether a copy does no harm if a member executes it after later requests, as a suspended member does."""


class Exchange(NamedTuple):
    """A request whose response has begun."""

    member: Member
    connection: HTTPConnection
    socket: socket.socket
    response: HTTPResponse


class Abandoned(socket.timeout):
    """Ends an attempt before its timeout, because `reported_by` knows of a new leader."""

    def __init__(self, reported_by: Member) -> None:
        super().__init__("no response, and the cluster has elected another leader")
        self.reported_by = reported_by


class Connections:
    """Sends requests to single members.

    All methods raise `UnavailableError` if the member did not receive the request, `OutcomeUnknownError` if it may have
    received it, and otherwise the error from its response.
    """

    def __init__(self, tls: Tls | None) -> None:
        self._tls = tls
        # Both are used without a lock: single operations on lists and dictionaries are atomic.
        self._idle: dict[Member, list[HTTPConnection]] = {}
        self._sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()
        self._streams: weakref.WeakKeyDictionary[socket.socket, Member] = weakref.WeakKeyDictionary()
        _all.add(self)

    def __del__(self) -> None:
        for connections in self._idle.values():
            for connection in connections:
                connection.close()

    def fetch(
        self, member: Member, request: Request, silence: float, deadline: float, on_wait: OnWait | None = None
    ) -> bytes:
        """Returns the body of the response. Fails if no data arrives for `silence` seconds, or at the deadline."""
        return self._read(self._send(member, request, silence, on_wait), deadline)

    def stream(
        self, member: Member, request: Request, silence: float, deadline: float, on_wait: OnWait | None
    ) -> Exchange:
        """Returns as soon as the response has begun. The caller reads and closes it."""
        exchange = self._send(member, request, silence, on_wait)
        if exchange.response.status != 200:
            self._read(exchange, deadline)
        self._streams[exchange.socket] = member
        return exchange

    def interrupt_streams(self, member: Member) -> None:
        """Ends the streams from a member, as if it had closed their connections."""
        for reference in self._streams.keyrefs():
            sock = reference()
            if sock is not None and self._streams.get(sock) == member:
                with contextlib.suppress(OSError):
                    # The method of a TLS socket would discard the session while another thread uses it.
                    socket.socket.shutdown(sock, socket.SHUT_RDWR)

    def close_idle_except(self, kept: Member) -> None:
        """Closes the idle connections to all other members."""
        for member, idle in self._idle.copy().items():
            with contextlib.suppress(IndexError):  # Another thread took the last one.
                while idle and member != kept:
                    idle.pop().close()

    def close_inherited(self) -> None:
        """Closes the connections of the parent process in a forked child."""
        for sock in list(self._sockets):
            # Unlike `close`, this neither ends a TLS session of the parent nor waits for locks of its threads.
            descriptor = sock.detach()
            if descriptor >= 0:
                os.close(descriptor)
        self._idle = {}

    def _send(self, member: Member, request: Request, silence: float, on_wait: OnWait | None) -> Exchange:
        idle = self._idle.get(member)
        if idle and not request.repeatable:
            # If the member has just closed an idle connection, the outcome of a request on it is unknown. So this
            # request gets a new connection, which replaces an idle one.
            with contextlib.suppress(IndexError):
                idle.pop(0).close()
        while idle and request.repeatable:
            try:
                connection = idle.pop()
            except IndexError:  # Another thread took the last one.
                break
            if _is_closed(connection.sock):
                connection.close()
                continue
            try:
                return _exchange(member, connection, request, silence, on_wait)
            except (OSError, HTTPException) as error:
                connection.close()
                # The member may have closed the connection before the request arrived, or after it executed a write.
                if isinstance(error, socket.timeout) or request.method != "GET":
                    raise unknown(_text(error)) from error
                cancellation.check()
        try:
            connection = self._connect(member, silence, on_wait)
        except OSError as error:
            raise UnavailableError("UNAVAILABLE", _text(error), True) from error
        try:
            return _exchange(member, connection, request, silence, on_wait)
        except (OSError, HTTPException) as error:
            connection.close()
            raise unknown(_text(error)) from error

    def _connect(self, member: Member, timeout: float, on_wait: OnWait | None) -> HTTPConnection:
        if self._tls:
            connection = self._tls.connection(*member, timeout)
        else:
            connection = HTTPConnection(*member, timeout=timeout)
        waiting.connect(connection, on_wait)
        self._sockets.add(connection.sock)
        return connection

    def _read(self, exchange: Exchange, deadline: float) -> bytes:
        member, connection, _, response = exchange
        blocks = []
        try:
            while block := response.read(65536):
                blocks.append(block)
                if time.monotonic() > deadline:
                    raise socket.timeout("the response did not end in time")
        except (OSError, HTTPException) as error:
            connection.close()
            raise unknown(_text(error)) from error
        cancellation.use(None)
        idle = self._idle.setdefault(member, [])
        if response.will_close or len(idle) >= IDLE_MAX:
            connection.close()
        else:
            idle.append(connection)
        if response.status != 200:
            raise from_response(response.status, response.headers.get("Retry-After"), b"".join(blocks))
        return b"".join(blocks)


def _exchange(
    member: Member, connection: HTTPConnection, request: Request, silence: float, on_wait: OnWait | None
) -> Exchange:
    sock = connection.sock
    sock.settimeout(silence)
    cancellation.use(sock)
    try:
        connection.request(request.method, request.target, request.body, request.headers)
        return Exchange(member, connection, sock, waiting.response(connection, silence, on_wait))
    except socket.timeout:
        # Lets `close` reset the connection. Otherwise the kernel still delivers the request after a partition, and a
        # suspended member executes it when it resumes. Both would undo later writes.
        with contextlib.suppress(OSError):
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        raise


def _is_closed(sock: socket.socket) -> bool:
    """Whether the member has closed an idle connection."""
    try:
        sock.settimeout(0)
        sock.recv(1)
    except OSError as error:
        return not isinstance(error, (BlockingIOError, ssl.SSLWantReadError))
    return True


def _text(error: Exception) -> str:
    return str(error) or type(error).__name__


_all: weakref.WeakSet[Connections] = weakref.WeakSet()


def _after_fork() -> None:
    for connections in list(_all):
        connections.close_inherited()


if hasattr(os, "register_at_fork"):  # Windows has no fork.
    os.register_at_fork(after_in_child=_after_fork)
