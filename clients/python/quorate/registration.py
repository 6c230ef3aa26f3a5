"""Registrations that last as long as their process, also across forks."""

from __future__ import annotations

import atexit
import logging
import mmap
import multiprocessing
import os
import threading
import time
from collections.abc import Iterable, Mapping
from types import TracebackType
from typing import Any, final

from . import cancellation, termination
from .cluster import Cluster
from .errors import AccessDeniedError, NotPropagatedError, QuorateError, UnavailableError, invalid
from .leases import renew
from .workers import DRAINED, GENERATION, INCARNATION, LEASE, Group

logger = logging.getLogger("quorate")

# The positions in the memory that a registration shares with forked processes.
_CLOSED, _KEEPER, _REGISTERED, _DRAINED, _EPOCH = range(5)

# The longest pause between attempts to register in the background, so that a long TTL does not delay the start.
_RETRY_MAX = 2.5
# The longest pause while the token is refused. A guard keeps a lapsed instance until the next report.
_DENIED_RETRY_MAX = 5.0
# The default and the longest propagation barrier of members, in seconds. The default outlasts the caches of clients.
_WAIT_DEFAULT = 80.0
_WAIT_MAX = 600
# The seconds for which SIGTERM waits for the propagation of a drain. The deregistration has to precede SIGKILL.
_TERMINATION_WAIT = 5.0
# The earlier writes whose outcomes the cluster retains. Enough for concurrent threads and workers, and little memory.
_RETAINED_WRITES = 16
# After these rejections, no copy of the write can take effect with its request key.
_KEY_REJECTIONS = ("LEASE_NOT_FOUND", "SEQUENCE_TOO_OLD", "KEY_REUSED")


@final
class Registration:
    """An instance that stays registered until `close`, or until its process ends.

    A thread renews the lease every third of the TTL. If the lease has expired, for example after a long outage, the
    thread registers the instance again.

    After a fork, the process that registered continues to renew. When it has ended without `close`, a forked process
    takes over.

    Processes on one host that each register the same instance are its workers. They share the lease, and only the last
    worker drains and deregisters the instance.
    """

    def __init__(
        self,
        cluster: Cluster,
        path: str,
        service: str,
        id: str,
        ttl: float,
        content: dict[str, Any],
        takeover: bool,
        background: bool = False,
    ) -> None:
        self.service = service
        """The name of the service."""
        self.id = id
        """The id of the instance."""
        self._cluster = cluster
        self._path = path
        self._ttl = ttl
        self._takeover = takeover
        self._error: QuorateError | None = None
        self._content = {**content, "ttlMs": round(ttl * 1000)}
        self._shared = memoryview(mmap.mmap(-1, mmap.PAGESIZE)).cast("Q")
        self._shared[_KEEPER] = self._creator = os.getpid()
        self._parent = multiprocessing.parent_process()
        endpoints = [(endpoint["address"], str(endpoint["port"])) for endpoint in content["endpoints"]]
        self._group = Group(repr((cluster.key, path, content["owner"], endpoints)), content["owner"])
        self._state = self._group.state
        # A random number that identifies this group of workers if another process registers the same id later.
        self._incarnation = self._content["incarnation"] = self._state[INCARNATION]
        if not background:
            try:
                self._register()
            except BaseException:
                self._deregister()
                raise
        for earlier in list(_open):
            # Within one process, a registration replaces the previous one.
            if earlier._group.key == self._group.key:
                earlier._leave()
        self._start()
        _open.add(self)
        handle_sigterm()

    def __repr__(self) -> str:
        return f"<Registration {self.service}/{self.id}{' closed' if self.closed else ''}>"

    def __enter__(self) -> Registration:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._leave()

    @property
    def closed(self) -> bool:
        """Whether the registration has ended: some process closed it, or another run has registered the same id."""
        return self._shared[_CLOSED] != 0

    @property
    def registered(self) -> bool:
        """Whether the cluster has accepted the registration, and the registration has not ended."""
        return self._shared[_REGISTERED] != 0 and not self.closed

    def wait_registered(self, timeout: float | None = None) -> None:
        """Waits for a registration in the background.

        Raises the error of the last attempt after `timeout` seconds, or at once after a refusal. The attempts continue.
        """
        began = time.monotonic()
        # Polls, because the thread that registers may belong to another process.
        while not self.registered:
            error = self._error
            is_over = timeout is not None and time.monotonic() - began >= timeout
            if error and (is_over or not (error.retryable or error.reason == "OUTCOME_UNKNOWN")):
                raise type(error)(*error.args)
            if self.closed:
                raise invalid("the registration has ended: register the instance again")
            if is_over:
                raise UnavailableError("UNAVAILABLE", f"no member accepted the registration within {timeout:g} s", True)
            cancellation.sleep(0.02)

    def close(self) -> None:
        """Deregisters the instance, also for forked processes, unless another worker has registered it as well.

        If the cluster does not respond, the instance disappears when its lease expires.
        """
        self._stop.set()
        _open.discard(self)
        if not self.closed:
            self._shared[_CLOSED] = 1
            self._deregister()

    def _leave(self) -> None:
        """Closes the registration in the process that registered, or in the last of its forks that outlive it."""
        pid = os.getpid()
        if pid != self._creator:
            self._stop.set()
            _open.discard(self)
            if self._shared[_KEEPER] == pid:
                self._shared[_KEEPER] = 0
            if not (self._group.release() and self._is_keeper()):
                return
        self.close()

    def _terminate(self) -> None:
        """Drains and deregisters the instance before the process dies of SIGTERM."""
        try:
            if os.getpid() == self._creator and not self.closed:
                self.drain(wait=True, timeout=_TERMINATION_WAIT)
        except QuorateError as error:
            logger.warning("stopping %s without a complete drain: %s", self, error)
        self._leave()

    def drain(self, *, wait: bool = False, timeout: float = _WAIT_DEFAULT) -> bool:
        """Lets clients send no new work to the instance, so that it can complete its current work before `close`.

        Returns False if other workers still serve the instance. Then the instance is not drained, and only the
        registration of this worker ends. A drained instance is not registered again if its lease expires.

        wait: return only when all members and clients in reach have applied the change, and the caches of clients
            that poll have expired.
        timeout: the seconds after which waiting ends with `NotPropagatedError`.
        """
        if not 0.001 <= timeout <= _WAIT_MAX:
            raise invalid(f"timeout: give a number of seconds above 0, and at most {_WAIT_MAX}")
        if not self._group.leave(draining=True):
            self._stop.set()
            self._shared[_CLOSED] = 1
            _open.discard(self)
            return False
        if not self._state[GENERATION]:
            # The registration in the background has not succeeded, and must not begin now.
            self.close()
            return True
        path, body = f"{self._path}/drain", {"generation": self._state[GENERATION]}
        self._write("POST", path, body)
        self._shared[_DRAINED] = 1
        if wait:
            # A second request, because the first one has to leave a silent member quickly.
            barrier = {**body, "propagate": {"timeoutMs": round(timeout * 1000)}}
            response = self._write("POST", path, barrier, hold=timeout)
            _check_propagation(
                response["propagation"], "the instance is drained, but {} of the members and clients may still use it"
            )
        return True

    def update(
        self,
        *,
        version: str | None = None,
        weight: int | None = None,
        tags: Iterable[str] | None = None,
        metadata: Mapping[str, str] | None = None,
    ) -> None:
        """Changes the given properties, and keeps the others. Tags and metadata are replaced as a whole."""
        changes = content(version=version, weight=weight, tags=tags, metadata=metadata)
        patch = {**changes, "generation": self._state[GENERATION]}
        if metadata is not None:
            patch["metadata"] = {"entries": changes["metadata"]}
        previous = self._content
        # If the instance is being registered again at the moment, `_register` repeats that with these changes.
        self._content = {**previous, **changes}
        if not self._shared[_REGISTERED] and not self.closed and self._is_keeper():
            return
        try:
            self._write("PATCH", self._path, patch)
        except (QuorateError, cancellation.Cancelled):
            self._content = previous
            raise

    def _write(self, method: str, path: str, body: dict[str, Any], hold: float = 0) -> dict[str, Any]:
        """Sends a write with a request key, so that a copy at a member that hangs cannot undo later writes."""
        lease = self._state[LEASE]
        if lease and (sequence := self._group.next_sequence()):
            key = {"leaseId": lease, "sequence": sequence, "ackedBelow": max(1, sequence - _RETAINED_WRITES)}
            try:
                return self._cluster.request(method, path, body={**body, "key": key}, hold=hold)
            except QuorateError as error:
                # An earlier attempt whose response was lost may have had an effect, unless that ended with the lease.
                has_ended = isinstance(error.__cause__, QuorateError) and error.__cause__.reason == "LEASE_NOT_FOUND"
                if error.reason not in _KEY_REJECTIONS and not has_ended:
                    raise
        # The lease ends with its instance. Without a key, the response tells what has happened to the instance.
        return self._cluster.request(method, path, body=body, repeatable=True, hold=hold)

    def _register(self) -> None:
        while True:
            registered = self._content
            response = self._cluster.request("PUT", self._path, body={**registered, "takeover": self._takeover})
            self._takeover = False
            self._state[GENERATION] = generation = int(response["generation"])
            self._state[LEASE] = int(response["leaseId"])
            self._shared[_EPOCH] = int(response["header"]["epoch"])
            if self._state[DRAINED] and self._group.is_member():
                # The previous workers have drained the instance, and have not deregistered it.
                # If an operator has disabled it since, it stays disabled.
                if self._cluster.read(self._path, linearizable=True)["instance"]["availability"] == "draining":
                    self._write("POST", f"{self._path}/enable", {"generation": generation})
                self._state[DRAINED] = 0
            self._shared[_REGISTERED] = 1
            if self.closed:
                # Another thread or process has closed the registration in the meantime.
                self._deregister()
            elif registered is not self._content:
                continue
            return

    def _deregister(self) -> None:
        if not self._group.leave():
            return
        try:
            if generation := self._state[GENERATION]:
                # With the generation, this does not remove a later registration of the same id.
                self._write("DELETE", self._path, {"generation": generation})
                self._state[DRAINED] = 0
        except QuorateError as error:
            if error.reason != "STALE_GENERATION":
                logger.warning("cannot deregister %s, its lease will expire: %s", self, error)
        if not self._state[DRAINED]:
            self._group.remove()

    def _start(self) -> None:
        self._stop = threading.Event()
        threading.Thread(target=self._keep, args=(self._stop,), name=f"quorate {self.id}", daemon=True).start()

    def _keep(self, stop: threading.Event) -> None:
        wait = self._ttl / 3 if self._shared[_REGISTERED] else 0
        while not stop.wait(wait) and not self.closed:
            wait = self._ttl / 6 if self._shared[_REGISTERED] else min(self._ttl / 6, _RETRY_MAX)
            if self._is_pool_worker():
                # It never renews, so other workers must not count on it.
                self._group.release()
                break
            if not self._is_keeper():
                continue
            self._group.touch()
            try:
                if self._shared[_REGISTERED]:
                    self._renew()
                else:
                    self._register()
                wait = self._ttl / 3
            except Exception as error:  # noqa: BLE001, the thread has to survive every failure
                # Also a refusal can end, for example with a new token or when the lease of another owner lapses.
                self._error = error if isinstance(error, QuorateError) else None
                logger.warning("cannot %s %s: %s", "renew" if self._shared[_REGISTERED] else "register", self, error)
                if isinstance(error, AccessDeniedError) or isinstance(error.__cause__, AccessDeniedError):
                    self._report_denial()
                    wait = min(wait, _DENIED_RETRY_MAX)
        if self.closed:
            self._group.release()
        _open.discard(self)

    def _renew(self) -> None:
        response = renew(self._cluster, self._state[LEASE], self._ttl)
        self._cluster.rebalance(response["header"])
        renewed = response["renewed"][0]
        # In a new cluster, the id of the lease may be that of another program.
        if renewed["state"] != "unknown" and int(response["header"]["epoch"]) == self._shared[_EPOCH]:
            return
        if self._shared[_DRAINED] or self._is_replaced():
            logger.warning("the registration of %s has ended", self)
            self._shared[_CLOSED] = 1
            self._group.leave()
            self._group.remove()
            return
        logger.info("the lease of %s has expired: registering it again", self)
        self._register()

    def _report_denial(self) -> None:
        """Makes the reported checks critical if the lease has lapsed, so that no guard keeps their outdated results."""
        if lease := self._state[LEASE]:
            body = {"owner": self._content["owner"], "secret": self._group.secret, "leaseId": lease}
            try:
                self._cluster.request("POST", "/v1/leases/denial", body=body, timeout=self._ttl / 6, repeatable=True)
            except Exception as error:  # noqa: BLE001, the thread has to survive every failure
                # The next refusal repeats the report.
                logger.debug("cannot report the denial of %s: %s", self, error)

    def _is_replaced(self) -> bool:
        try:
            found = self._cluster.read(self._path, linearizable=True)["instance"]
        except QuorateError as error:
            if error.reason == "NOT_FOUND":
                return False
            raise
        return int(found["incarnation"]) != self._incarnation

    def _is_keeper(self) -> bool:
        """Whether this process renews the lease. It takes over if the process that did so has ended."""
        pid, keeper = os.getpid(), self._shared[_KEEPER]
        if keeper == pid or self._is_pool_worker() or (keeper and _is_running(keeper)):
            return keeper == pid
        self._shared[_KEEPER] = pid
        # If several processes take over at once, the last one remains.
        return True

    def _is_pool_worker(self) -> bool:
        # A worker of `multiprocessing` serves its parent, and may outlive it by accident.
        return multiprocessing.parent_process() is not self._parent


def _check_propagation(propagation: dict[str, Any], summary: str) -> None:
    if skipped := propagation.get("skipped"):
        logger.warning("no longer waiting for members and clients that are out of reach: %s", _describe(skipped))
    if count := int(propagation["laggardCount"]):
        raise NotPropagatedError("NOT_PROPAGATED", f"{summary.format(count)}: {_describe(propagation['laggards'])}")


def _describe(laggards: list[dict[str, Any]]) -> str:
    # Ten examples keep the message readable.
    return "; ".join(
        (f"client {laggard['session']['address']} at " if laggard["session"] else "")
        + f"member {laggard['memberId']}: {laggard['problem']}"
        for laggard in laggards[:10]
    )


def content(
    *,
    version: str | None,
    weight: int | None,
    tags: Iterable[str] | None,
    metadata: Mapping[str, str] | None,
) -> dict[str, Any]:
    """Returns the given properties of an instance as fields of a request."""
    if isinstance(tags, str):
        raise invalid(f'tags: give a list, such as ["{tags}"]')
    fields = {
        "version": version,
        "weight": weight,
        "tags": None if tags is None else list(tags),
        "metadata": None if metadata is None else dict(metadata),
    }
    return {name: value for name, value in fields.items() if value is not None}


def _is_running(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        pass  # It belongs to another user.
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:
            # The state follows the name of the program. A zombie has ended, but its parent has not waited for it yet.
            return file.read().rpartition(b")")[2].split()[0] not in (b"Z", b"X")
    except OSError:  # Only Linux has this file.
        return True


# The registrations of this process that are not closed.
_open: set[Registration] = set()


def handle_sigterm() -> None:
    """Lets SIGTERM end the registrations of this process. Has an effect only in the main thread."""
    termination.install(lambda: [registration._terminate for registration in list(_open)])


def _after_fork() -> None:
    for registration in list(_open):
        registration._start()


@atexit.register
def _at_exit() -> None:
    for registration in list(_open):
        registration._leave()


if hasattr(os, "register_at_fork"):  # Windows has no fork.
    os.register_at_fork(after_in_child=_after_fork)
