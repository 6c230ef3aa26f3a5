"""Strict leases: those of locks, and those that make the writes of keys take effect once."""

import contextlib
import logging
import math
import os
import secrets
import socket
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any

from .cluster import Cluster
from .errors import OutcomeUnknownError, UnavailableError

logger = logging.getLogger("quorate")

# The TTLs that members accept, in seconds.
TTL_MIN, TTL_MAX = 2, 86400
# The seconds for which writes share a lease. Each grant is a write, and an unused lease lapses after about this time.
_REUSE = 60.0
# Timers stand still while the machine is suspended. A thread that waits for a loss reads the clock this often.
_CLOCK_INTERVAL = 0.5


def now() -> float:
    """Returns the time of a monotonic clock. On Linux, it includes the time for which the machine was suspended."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    return time.monotonic()


def _grant(cluster: Cluster, ttl: float, owner: str | None = None, lock_delay: float = 0) -> int:
    body = {
        "owner": owner or socket.gethostname()[:64],
        "incarnation": secrets.randbelow(2**53 - 1) + 1,
        "ttlMs": math.ceil(ttl * 1000),
        "lockDelayMs": math.ceil(lock_delay * 1000),
    }
    try:
        return int(cluster.request("POST", "/v1/strict-leases", body=body, repeatable=True)["leaseId"])
    except OutcomeUnknownError as error:
        # A lease that is never used has no effect, and lapses.
        raise UnavailableError("UNAVAILABLE", f"cannot get a lease: {error.message}", True) from error


def renew(cluster: Cluster, lease: int, ttl: float) -> dict[str, Any]:
    """Renews a lease, and returns the response."""
    # Each attempt has a sixth of the TTL, so that the third member gets the renewal before the lease lapses.
    return cluster.request("POST", "/v1/leases/renew", body={"leaseIds": [lease]}, timeout=ttl / 2, repeatable=True)


class RenewedLease:
    """A strict lease that a thread renews until it is stopped or lost.

    It is lost one TTL after the grant or the last acknowledged renewal was *sent*, which is never later than its lapse
    in the cluster. The loss is final.
    """

    def __init__(self, cluster: Cluster, ttl: float, owner: str | None, lock_delay: float) -> None:
        self._cluster = cluster
        self._ttl = ttl
        self._process = os.getpid()
        self._expires_at = now() + ttl
        self._has_expired = False
        self._stopped = threading.Event()
        self.id = _grant(cluster, ttl, owner, lock_delay)
        threading.Thread(target=self._keep, name="quorate lease", daemon=True).start()

    def is_inherited(self) -> bool:
        """Whether the lease belongs to the process from which this one was forked."""
        return self._process != os.getpid()

    def is_valid(self) -> bool:
        """Reads the clock, because no other thread may have run since a pause of the process."""
        if self._expires_at <= now():
            self._has_expired = True
        return not (self._has_expired or self._stopped.is_set() or self.is_inherited())

    def wait_invalid(self, timeout: float | None) -> bool:
        """Returns True as soon as the lease is stopped or lost, or False after the timeout."""
        deadline = math.inf if timeout is None else now() + timeout
        while self.is_valid():
            if now() >= deadline:
                return False
            self._stopped.wait(min(min(deadline, self._expires_at) - now(), _CLOCK_INTERVAL))
        return True

    def stop(self) -> None:
        """Ends the renewals."""
        self._stopped.set()

    def revoke(self) -> None:
        """Ends the lease in the cluster. That delays the keys which it still holds."""
        self._cluster.request("DELETE", f"/v1/leases/{self.id}")

    def _keep(self) -> None:
        pause = 0.0
        while not self.wait_invalid(max(pause, self._expires_at - self._ttl * 2 / 3 - now())):
            try:
                self._renew()
                pause = 0
            except Exception as error:  # noqa: BLE001, the thread has to survive every failure
                logger.warning("cannot renew lease %d: %s", self.id, error)
                pause = self._ttl / 20

    def _renew(self) -> None:
        sent_at = now()
        if renew(self._cluster, self.id, self._ttl)["renewed"][0]["state"] != "live":
            self.stop()
        elif self.is_valid():
            self._expires_at = sent_at + self._ttl


class WriteLease:
    """The source of request keys. It is strict, because a token with only rules for keys gets no other lease.

    It is neither renewed nor revoked, so it needs no thread: a write that it would not outlast takes a new one.
    """

    def __init__(self, cluster: Cluster, duration: float) -> None:
        ttl = min(duration + _REUSE, TTL_MAX)
        self._process = os.getpid()
        self._expires_at = now() + ttl
        self._id = _grant(cluster, ttl)
        self._mutex = threading.Lock()
        self._sequence = 0
        self._in_flight: set[int] = set()

    def outlasts(self, duration: float) -> bool:
        """Whether this process can use the lease for so many seconds. A forked one would repeat the sequences."""
        return self._process == os.getpid() and now() + duration < self._expires_at

    @contextlib.contextmanager
    def request_key(self) -> Iterator[dict[str, int]]:
        """Provides a new request key. The cluster retains its outcome at least until the end of the block."""
        with self._mutex:
            sequence = self._sequence = self._sequence + 1
            self._in_flight.add(sequence)
            acked_below = min(self._in_flight)
        try:
            yield {"leaseId": self._id, "sequence": sequence, "ackedBelow": acked_below}
        finally:
            with self._mutex:
                self._in_flight.remove(sequence)
