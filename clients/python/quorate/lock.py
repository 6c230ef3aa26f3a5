"""Locks with fencing tokens."""

import logging
import math
import threading
from collections.abc import Callable
from typing import Any, final

from . import cancellation
from .cluster import Cluster
from .errors import LockHeldError, OutcomeUnknownError, QuorateError, UnavailableError
from .leases import RenewedLease, now

logger = logging.getLogger("quorate")

_PATH = "/v1/locks/_"
# The longest wait for a lock that members accept, in seconds.
_WAIT_MAX = 60.0
# The seconds between two attempts. Limits the rate of writes if a member responds without waiting.
_RETRY_PAUSE = 0.1


@final
class Lock:
    """An acquired lock. A thread renews its lease until `release`, or until the lock is lost.

    The process can be paused right after it has read `held`. So pass `token` with each write that the lock protects.
    """

    def __init__(
        self,
        cluster: Cluster,
        namespace: str,
        key: str,
        lease: RenewedLease,
        token: int,
        on_lost: Callable[[], object] | None,
    ) -> None:
        self.key = key
        """The key of the lock."""
        self.token = token
        """The fencing token. Each later holder has a higher one."""
        self._cluster = cluster
        self._namespace = namespace
        self._lease = lease
        self._is_released = False
        # A thread of its own, because the one that renews may wait for the network at the moment of the loss.
        threading.Thread(target=self._report_loss, args=(on_lost,), name="quorate lock", daemon=True).start()

    def __repr__(self) -> str:
        return f"<Lock {self.key!r} token {self.token}{'' if self.held else ' not held'}>"

    def __enter__(self) -> Lock:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    @property
    def held(self) -> bool:
        """Whether this process may rely on the lock now. Once False, it stays False. It is False in a forked child."""
        return self._lease.is_valid()

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Returns True as soon as the lock is lost or released, or False after `timeout` seconds."""
        return self._lease.wait_invalid(timeout)

    def release(self) -> None:
        """Frees the lock. If the cluster does not respond, that happens when the lease lapses.

        It does nothing in a forked child, and does not affect a later holder.
        """
        if self._is_released or self._lease.is_inherited():
            return
        self._is_released = True
        _give_up(self._cluster, {"namespace": self._namespace, "key": self.key}, self._lease, self.token)

    def _report_loss(self, on_lost: Callable[[], object] | None) -> None:
        self.wait_lost()
        if not self._is_released:
            logger.warning("the lock %r with token %d is lost", self.key, self.token)
            if on_lost:
                on_lost()


def acquire(
    cluster: Cluster, fields: dict[str, Any], grant: Callable[[], RenewedLease], ttl: float, timeout: float | None
) -> tuple[RenewedLease, int]:
    """Waits for a lock, and returns its lease and its token. `fields` are those of the request."""
    deadline = math.inf if timeout is None else now() + timeout
    # A failure of the first grant is not retried, so that a wrong address does not look like a held lock.
    lease: RenewedLease | None = grant()
    try:
        while True:
            token = 0
            try:
                lease = lease or grant()
                if lease.is_valid():
                    # At most a TTL, so that a member which hangs delays the takeover about as long as a dead holder.
                    token = _attempt(cluster, fields, lease, max(0, min(deadline - now(), ttl, _WAIT_MAX)))
                if lease.is_valid():
                    return lease, token
                failure: QuorateError = _lease_lost()
            except QuorateError as error:
                failure = _failure(error)
                if not (failure.retryable or isinstance(failure, LockHeldError)):
                    raise
            if lease and not lease.is_valid():
                lost, lease = lease, None
                _give_up(cluster, fields, lost, token)
            if now() >= deadline:
                raise failure
            cancellation.sleep(_RETRY_PAUSE)
    except BaseException:
        if abandoned := lease:
            # A new scope, because the current one may be cancelled.
            cancellation.Scope().run(lambda: _give_up(cluster, fields, abandoned, 0))
        raise


def _attempt(cluster: Cluster, fields: dict[str, Any], lease: RenewedLease, wait: float) -> int:
    """Returns the token, or 0 if the lease has ended. A repetition is safe: the holder gets the same token again."""
    body = {**fields, "leaseId": lease.id, "waitMs": math.ceil(wait * 1000)}
    try:
        # The silence of a member that waits for the lock is no reason to probe the other members.
        return int(cluster.request("PUT", _PATH, body=body, hold=wait, supervised=not wait)["token"])
    except QuorateError as error:
        rejection = error.__cause__ if isinstance(error.__cause__, QuorateError) else error
        if rejection.reason == "ALREADY_EXISTS":
            raise LockHeldError(*rejection.args) from None
        if rejection.reason != "LEASE_NOT_FOUND":
            raise
        lease.stop()
        return 0


def _failure(error: QuorateError) -> QuorateError:
    """An unknown outcome does not last: the next attempt shows it, or the revocation of the lease undoes it."""
    if isinstance(error, OutcomeUnknownError):
        return UnavailableError("UNAVAILABLE", f"cannot acquire the lock: {error.message}", True)
    return error


def _lease_lost() -> UnavailableError:
    return UnavailableError("UNAVAILABLE", "the lease ended before the lock was acquired", True)


def _give_up(cluster: Cluster, fields: dict[str, Any], lease: RenewedLease, token: int) -> None:
    """Releases the lock, if there is a token, and then revokes the lease."""
    lease.stop()
    try:
        if token:
            body = {"namespace": fields["namespace"], "key": fields["key"], "leaseId": lease.id, "token": token}
            cluster.request("DELETE", _PATH, body=body)
        # Not after a failed release: a revocation would delay the key for longer than the lapse takes.
        lease.revoke()
    except QuorateError as error:
        logger.warning("cannot give up the lock %r, its lease will lapse: %s", fields["key"], error)
