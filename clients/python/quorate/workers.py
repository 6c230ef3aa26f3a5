"""Coordination of the processes on one host that register the same instance, such as the workers of a web server.

An instance has one lease and one generation, and the cluster does not count the processes behind them. So the
processes form a group in a directory. The file `state` has the incarnation, generation and lease that all of them use,
and the sequence of their request keys. Each registration locks a file of its own. The kernel releases that lock when
the process and all its forks have ended, also after SIGKILL.

No process waits for the network while it blocks the group. A process that starts while the last worker deregisters
forms a new group with a new incarnation, and the generation protects its registration from the old group.
"""

import contextlib
import hashlib
import logging
import mmap
import os
import secrets
import stat
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

logger = logging.getLogger("quorate")

# The positions in `Group.state`. DRAINED outlasts a group, because a new registration keeps the availability.
INCARNATION, GENERATION, LEASE, DRAINED, _SEQUENCE = range(5)
_STATE_BYTES = 5 * 8

# The lock of the directory covers a few file operations. Only a suspended process holds it for this many seconds.
_LOCK_WAIT_MAX = 2.0


class Group:
    """The membership of one registration in the group of its instance. Forked processes inherit it.

    Without file locks or a writable temporary directory, each registration is a group of its own.
    """

    def __init__(self, key: str, owner: str) -> None:
        self.key = key
        self.state = memoryview(mmap.mmap(-1, _STATE_BYTES)).cast("Q")
        """Memory that all processes of the group share."""
        self.secret = secrets.token_hex(16)
        """Identifies the group to the cluster while its token is refused."""
        # The cluster rejects an invalid owner.
        digest = hashlib.sha256(f"{self.secret}{owner}".encode(errors="replace")).digest()
        self.state[INCARNATION] = int.from_bytes(digest[:8], "big") >> 11 or 1
        self._path: Path | None = None
        self._file: BinaryIO | None = None
        if sys.platform == "win32":
            return
        try:
            self._join(_root() / hashlib.sha256(key.encode()).hexdigest()[:32])
        except OSError as error:
            logger.warning(
                "cannot share the registration with other workers: %s; set TMPDIR to a writable directory", error
            )

    def is_member(self) -> bool:
        """Whether this process has joined a group, and has not left it."""
        return self._file is not None and not self._file.closed

    def next_sequence(self) -> int | None:
        """Returns a number that no thread or process of the group has used, or None without file locks."""
        if self._path:
            with contextlib.suppress(OSError), _exclusive(self._path.parent.parent):
                self.state[_SEQUENCE] += 1
                return self.state[_SEQUENCE]
        return None

    def leave(self, draining: bool = False) -> bool:
        """Ends the membership, also for forked processes. Returns whether no other member is left."""
        if self._path is None:
            return True
        try:
            with _exclusive(self._path.parent.parent):
                self._path.unlink(missing_ok=True)
                self._close_file()
                is_last = not _has_members(self._path.parent)
                if is_last and draining:
                    self.state[DRAINED] = 1
                return is_last
        except OSError as error:
            # A forked process may run as another user. The lease expires if it was the last process.
            logger.warning("cannot find out whether other workers are running: %s", error)
            self._close_file()
            return False

    def release(self) -> bool:
        """Ends the membership for this process only. Returns whether all its forks have done so, or have ended."""
        self._close_file()
        try:
            return self._path is None or not _is_locked(self._path)
        except OSError:
            return False

    def remove(self) -> None:
        """Deletes the files of the group, unless it has members."""
        if self._path:
            directory = self._path.parent
            with contextlib.suppress(OSError), _exclusive(directory.parent):
                if not _has_members(directory):
                    (directory / "state").unlink(missing_ok=True)
                    (directory / "secret").unlink(missing_ok=True)
                    directory.rmdir()

    def touch(self) -> None:
        """Keeps programs that delete old temporary files away from the files of the group."""
        if self._path:
            with contextlib.suppress(OSError):
                os.utime(self._path)
                os.utime(self._path.with_name("state"))
                os.utime(self._path.with_name("secret"))

    def _join(self, directory: Path) -> None:
        with _exclusive(directory.parent):
            directory.mkdir(exist_ok=True)
            state, secret = directory / "state", directory / "secret"
            previous = state.read_bytes() if state.exists() else b""
            is_complete = len(previous) == _STATE_BYTES
            if not (_has_members(directory) and is_complete):
                if is_complete:
                    self.state[DRAINED] = memoryview(previous).cast("Q")[DRAINED]
                # The last process of the previous group may still use the old file.
                state.unlink(missing_ok=True)
                state.write_bytes(self.state)
                secret.touch(0o600)
                secret.write_text(self.secret)
            shared_secret = secret.read_text() if secret.exists() else self.secret
            with state.open("r+b") as file:
                shared = memoryview(mmap.mmap(file.fileno(), _STATE_BYTES)).cast("Q")
            path = directory / f"member-{secrets.token_hex(8)}"
            self._file = path.open("xb")
            _try_lock(self._file.fileno())
            self.state, self.secret, self._path = shared, shared_secret, path

    def _close_file(self) -> None:
        if self._file:
            # Code that turns a process into a daemon may have closed all files.
            with contextlib.suppress(OSError):
                self._file.close()


def _root() -> Path:
    """Returns the directory of all groups of this user."""
    try:
        parent = tempfile.gettempdir()
    except FileNotFoundError:
        # Containers with a read-only file system can still write here.
        parent = "/dev/shm"
    root = Path(parent, f"quorate-{os.geteuid()}")
    root.mkdir(mode=0o700, exist_ok=True)
    found = root.lstat()
    if not stat.S_ISDIR(found.st_mode) or found.st_uid != os.geteuid() or found.st_mode & 0o022:
        raise PermissionError(f"{root} is not a private directory of this user")
    return root


@contextlib.contextmanager
def _exclusive(root: Path) -> Iterator[None]:
    """Excludes other processes from changing any group."""
    import fcntl  # Windows has no such module.

    root.mkdir(mode=0o700, exist_ok=True)
    descriptor = os.open(root, os.O_RDONLY | os.O_NOFOLLOW)
    try:
        deadline = time.monotonic() + _LOCK_WAIT_MAX
        while not _try_lock(descriptor):
            if time.monotonic() > deadline:
                raise TimeoutError(f"another process keeps {root} locked")
            time.sleep(0.002)
        yield
    finally:
        # Closing is not enough if another thread has forked in the meantime.
        fcntl.flock(descriptor, fcntl.LOCK_UN)
        os.close(descriptor)


def _has_members(directory: Path) -> bool:
    """Deletes the files of members that were killed, and returns whether members remain."""
    found = False
    for path in directory.glob("member-*"):
        if _is_locked(path):
            found = True
        else:
            path.unlink(missing_ok=True)
    return found


def _is_locked(path: Path) -> bool:
    try:
        with path.open("rb") as file:
            # With a shared lock, two processes that test at the same time do not take each other for a member.
            return not _try_lock(file.fileno(), shared=True)
    except FileNotFoundError:
        return False


def _try_lock(descriptor: int, shared: bool = False) -> bool:
    import fcntl  # Windows has no such module.

    try:
        fcntl.flock(descriptor, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
