"""Blocking steps of a request that call a function at short intervals, which can end the wait with an exception."""

import functools
import io
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, wait
from http.client import HTTPConnection, HTTPResponse
from typing import TYPE_CHECKING, Any, cast

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer

OnWait = Callable[[bool], None]
"""Receives whether the request has been sent."""

# The seconds between two calls of the function. They add to the time of a fail-over.
_STEP = 0.025


def connect(connection: HTTPConnection, on_wait: OnWait | None) -> None:
    """Opens the connection. A thread does that, because neither a name lookup nor a handshake can be interrupted."""
    if on_wait is None:
        return connection.connect()
    opened: Future[None] = Future()

    def run() -> None:
        try:
            connection.connect()
            opened.set_result(None)
        except BaseException as error:  # noqa: BLE001, the caller raises it
            opened.set_exception(error)

    try:
        threading.Thread(target=run, name="quorate connect", daemon=True).start()
    except RuntimeError:  # Python starts no thread while it exits.
        return connection.connect()
    try:
        while not wait([opened], _STEP).done:
            on_wait(False)
        return opened.result()
    except BaseException:
        opened.add_done_callback(lambda _: connection.close())
        raise


def response(connection: HTTPConnection, silence: float, on_wait: OnWait | None) -> HTTPResponse:
    """Returns the response to the request that was sent. Fails if no data arrives for `silence` seconds."""
    sock, deadline = connection.sock, time.monotonic() + silence
    # `select` cannot replace this read: a TLS socket also becomes readable with a session ticket.
    sock.settimeout(min(_STEP, silence) if on_wait else silence)
    while True:
        try:
            first = sock.recv(io.DEFAULT_BUFFER_SIZE)
            break
        except TimeoutError:
            if on_wait is None or time.monotonic() >= deadline:
                raise
        on_wait(True)
    sock.settimeout(silence)
    connection.response_class = cast("type[HTTPResponse]", functools.partial(_begun_response, first))
    return connection.getresponse()


def _begun_response(first: bytes, *args: Any, **kwargs: Any) -> HTTPResponse:
    begun = HTTPResponse(*args, **kwargs)
    begun.fp = io.BufferedReader(_Prefixed(first, begun.fp.detach()))
    return begun


class _Prefixed(io.RawIOBase):
    """Reads `first`, and then `rest`."""

    def __init__(self, first: bytes, rest: io.RawIOBase) -> None:
        self._first = io.BytesIO(first)
        self._rest = rest

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: WriteableBuffer) -> int | None:
        return self._first.readinto(buffer) or self._rest.readinto(buffer)

    def close(self) -> None:
        self._rest.close()
        super().close()
