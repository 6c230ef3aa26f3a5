"""The default action at SIGTERM: the process ends its registrations, and then dies of the signal."""

import os
import signal
import threading
import time
from collections.abc import Callable, Iterable

# The seconds until the process dies, also if the cluster does not respond. Docker sends SIGKILL after 10.
_TIME_MAX = 8.0

Steps = Callable[[], Iterable[Callable[[], None]]]
"""Returns the functions that run concurrently before the process dies."""

_steps: Steps = tuple
_forking = threading.local()


def install(steps: Steps) -> None:
    """Handles SIGTERM, unless the program handles or ignores it. Python allows that only in the main thread."""
    global _steps
    _steps = steps
    if threading.current_thread() is threading.main_thread() and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        signal.signal(signal.SIGTERM, _handle)


def _is_installed() -> bool:
    return signal.getsignal(signal.SIGTERM) is _handle


def _handle(*_: object) -> None:
    # A later handler of the program may call its predecessor. That program decides when it ends.
    if _is_installed():
        # A second signal kills at once.
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        # The main thread keeps serving during the drain. If it ends first, Python waits for this thread.
        _start(_terminate, daemon=False)


def _terminate() -> None:
    try:
        deadline = time.monotonic() + _TIME_MAX
        for thread in [_start(step, daemon=True) for step in _steps()]:
            if thread:
                thread.join(max(0, deadline - time.monotonic()))
    finally:
        os.kill(os.getpid(), signal.SIGTERM)
        # The first process of a container does not die of a signal without a handler.
        os._exit(128 + signal.SIGTERM)


def _start(function: Callable[[], None], daemon: bool) -> threading.Thread | None:
    thread = threading.Thread(target=function, name="quorate termination", daemon=daemon)
    try:
        thread.start()
    except RuntimeError:  # Python starts no thread while it exits.
        function()
        return None
    return thread


def _before_fork() -> None:
    # Python would discard a signal that reaches the child before the default action is restored.
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM]) if _is_installed() else None


def _after_fork() -> None:
    if _forking.mask is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _after_fork_in_child() -> None:
    # `multiprocessing` relies on SIGTERM to kill a worker, also during a long call of native code.
    if _is_installed():
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
    _after_fork()


if hasattr(os, "register_at_fork"):  # Windows has no fork.
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_after_fork_in_child)
