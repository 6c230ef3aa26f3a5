"""Cancellation of a blocking call by another thread. Outside `Scope.run`, calls are never cancelled."""

import contextlib
import socket
import threading
import time
from collections.abc import Callable
from contextvars import ContextVar


class Cancelled(BaseException):
    """Ends a cancelled call. Handlers of failed requests do not catch it."""


class Scope:
    """One call that can be cancelled.

    interrupt: whether `cancel` also closes the connection of a request in flight. Otherwise, the call receives the
        response, and only makes no further attempt.
    """

    def __init__(self, interrupt: bool = True) -> None:
        self.cancelled = threading.Event()
        self.queued = 0.0
        """The seconds between the creation of the scope and the start of the call."""
        self._created_at = time.monotonic()
        self._interrupt = interrupt
        self._lock = threading.Lock()
        self._socket: socket.socket | None = None

    def run[T](self, call: Callable[[], T]) -> T:
        """Runs the call in this thread."""
        self.queued = time.monotonic() - self._created_at
        token = _current.set(self)
        try:
            return call()
        finally:
            _current.reset(token)

    def cancel(self) -> None:
        """Lets the call raise `Cancelled`. Does not block."""
        self.cancelled.set()
        with self._lock:
            self._shut_down()

    def use(self, sock: socket.socket | None) -> None:
        """Sets the socket that `cancel` shuts down."""
        with self._lock:
            self._socket = sock
            self._shut_down()

    def _shut_down(self) -> None:
        if self._socket and self._interrupt and self.cancelled.is_set():
            with contextlib.suppress(OSError):
                # The method of a TLS socket would discard the session while the other thread uses it.
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)


_current: ContextVar[Scope | None] = ContextVar("quorate_scope", default=None)


def check() -> None:
    """Raises `Cancelled` if the current call is cancelled."""
    scope = _current.get()
    if scope and scope.cancelled.is_set():
        raise Cancelled


def sleep(seconds: float) -> None:
    """Waits, unless the current call is cancelled."""
    scope = _current.get()
    if scope is None:
        time.sleep(seconds)
    elif scope.cancelled.wait(seconds):
        raise Cancelled


def use(sock: socket.socket | None) -> None:
    """Records the socket on which the current call blocks. None releases the socket for other calls."""
    if scope := _current.get():
        scope.use(sock)


def queued() -> float:
    """Returns the seconds that the current call has waited for a thread. They count towards its timeout."""
    scope = _current.get()
    return scope.queued if scope else 0.0
