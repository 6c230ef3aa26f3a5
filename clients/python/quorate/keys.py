"""The configuration store: keys with a history, and locks."""

import builtins
import time
from collections.abc import Callable
from typing import Any, final

from .cluster import Cluster, Query
from .entry import KeyEntry, RollbackPreview, Written
from .errors import ConditionFailedError, LockHeldError, NotPropagatedError, QuorateError, invalid
from .key_cache import KeyCache
from .key_watch import KeyWatch
from .leases import TTL_MAX, TTL_MIN, RenewedLease, WriteLease
from .lock import Lock, acquire
from .registration import _KEY_REJECTIONS, _WAIT_DEFAULT, _WAIT_MAX, _check_propagation
from .transaction import Transaction, checked_key, checked_prefix, deletable_prefix, encoded

# With the key in the query or the body. Proxies would normalize some keys in a path.
_KEY_PATH = "/v1/keys/_"
_ERRORS = {"STALE_GENERATION": ConditionFailedError, "ALREADY_EXISTS": LockHeldError}
_NOT_PROPAGATED = "the write has taken effect, but {} of the members and clients may not have it"


@final
class Keys:
    """The keys of a namespace. It can be used from several threads, and after a fork.

    A write takes effect once, also if it is sent again after a lost response. These arguments are common:

    linearizable: whether a read includes the writes of all clients. Otherwise, it includes those of this client, and
        needs no quorum.
    comment: a text for the history.
    wait: return only when all members have applied the write, and have sent it to their watching clients. After 80
        seconds, or after the given number, that ends with `NotPropagatedError`.
    """

    def __init__(self, cluster: Cluster, namespace: str) -> None:
        self._cluster = cluster
        self._namespace = namespace
        # Replaced as a whole, so that threads and forked processes need no lock.
        self._lease: WriteLease | None = None

    def get(self, key: str, *, revision: int | None = None, linearizable: bool = True) -> KeyEntry | None:
        """Returns a key, or None if it does not exist.

        revision: return the key as it was then. If it did not exist, or if the history no longer has that version, this
            raises an error with the reason NOT_FOUND.
        """
        try:
            response = self._read(_KEY_PATH, [("key", checked_key(key)), *_at(revision)], linearizable)
        except QuorateError as error:
            if error.reason == "NOT_FOUND" and revision is None:
                return None
            raise
        return KeyEntry.from_json(response["entry"])

    def list(
        self, prefix: str = "", *, revision: int | None = None, linearizable: bool = True
    ) -> builtins.list[KeyEntry]:
        """Returns all keys with a prefix that the token may read, in order.

        revision: return the keys as they were then. Without it, a list above 1,000 keys or 1 MiB consists of pages that
            may be of different revisions.
        """
        return self._pages("/v1/keys", [("prefix", checked_prefix(prefix)), *_at(revision)], "entries", linearizable)

    def history(self, key: str, *, linearizable: bool = True) -> builtins.list[KeyEntry]:
        """Returns the versions of a key, the newest first, with its deletions."""
        try:
            return self._pages("/v1/history/_", [("key", checked_key(key))], "versions", linearizable)
        except QuorateError as error:
            if error.reason == "NOT_FOUND":
                return []
            raise

    def put(
        self,
        key: str,
        value: bytes | str,
        *,
        flags: int = 0,
        if_revision: int | None = None,
        if_exists: bool = False,
        token: int | None = None,
        comment: str = "",
        wait: bool | float = False,
    ) -> Written:
        """Creates or replaces a key. Raises `ConditionFailedError` if a condition does not hold.

        value: at most 512 KiB. A text is stored as UTF-8.
        flags: a number of 64 bits to store beside the value.
        if_revision: the revision that the key must have; 0 requires that it does not exist.
        if_exists: require that the key exists.
        token: the fencing token with which this key must be held. Without it, a held key raises `LockHeldError`.
        """
        fields = _conditional(key, if_revision, if_exists, token)
        fields.update(value=encoded(value), flags=flags, comment=comment)
        return self._write("PUT", _KEY_PATH, fields, wait)

    def delete(
        self,
        key: str,
        *,
        if_revision: int | None = None,
        if_exists: bool = False,
        token: int | None = None,
        comment: str = "",
        wait: bool | float = False,
    ) -> Written:
        """Deletes a key, if it exists. The conditions are those of `put`. With `token`, it breaks the lock."""
        fields = {**_conditional(key, if_revision, if_exists, token), "comment": comment}
        return self._write("DELETE", _KEY_PATH, fields, wait)

    def delete_prefix(
        self, prefix: str, *, any_prefix: bool = False, comment: str = "", wait: bool | float = False
    ) -> Written:
        """Deletes all keys with a prefix, and breaks their locks. More than 10,000 keys are deleted in steps.

        any_prefix: accept a prefix that does not end with a slash. The empty one deletes all keys of the namespace.
        """
        fields = {"prefix": deletable_prefix(prefix, any_prefix), "anyPrefix": any_prefix, "comment": comment}
        return self._write("DELETE", "/v1/keys", fields, wait)

    def transact(self, transaction: Transaction, *, comment: str = "", wait: bool | float = False) -> Written:
        """Applies all operations at one revision. Raises `ConditionFailedError` if a condition does not hold."""
        return self._write("POST", "/v1/transaction", {**transaction._fields(), "comment": comment}, wait)

    def rollback(
        self,
        key: str | None = None,
        *,
        prefix: str | None = None,
        revision: int,
        any_prefix: bool = False,
        comment: str = "",
        wait: bool | float = False,
    ) -> Written:
        """Writes a key, or all keys with a prefix, as they were at a revision. Keys created since are deleted.

        It skips locks, and below a prefix the keys without history. If the history no longer has another needed
        version, it raises an error with the reason NOT_FOUND.

        any_prefix: accept the empty prefix, which means all keys of the namespace.
        """
        fields = {**_range(key, prefix), "anyPrefix": any_prefix, "revision": revision, "comment": comment}
        return self._write("POST", "/v1/rollback", fields, wait)

    def preview_rollback(self, key: str | None = None, *, prefix: str | None = None, revision: int) -> RollbackPreview:
        """Returns what `rollback` would change now, and changes nothing. It needs a member of version 0.4.0."""
        query: Query = [("namespace", self._namespace), *_range(key, prefix).items(), ("revision", str(revision))]
        return RollbackPreview.from_json(self._cluster.request("GET", "/v1/rollback/preview", query=query))

    def purge(self, key: str | None = None, *, prefix: str | None = None, any_prefix: bool = False) -> Written:
        """Erases the earlier versions of a key, or of all keys with a prefix. The empty one needs `any_prefix`."""
        return self._write("DELETE", "/v1/history", {**_range(key, prefix), "anyPrefix": any_prefix})

    def watch(self, key: str | None = None, *, prefix: str | None = None) -> KeyWatch:
        """Returns an iterator over a key, or all keys with a prefix: first as they are, and then after each change.

        Each item is a dictionary of all these keys that exist. It contains all of a transaction, or nothing of it.
        """
        return KeyWatch(self._cluster, self._namespace, _range(key, prefix))

    def cache(self, prefix: str, *, max_age: float = 86400.0) -> KeyCache:
        """Returns a cache that watches the keys with a prefix, and reads them from memory.

        max_age: the seconds without a confirmation by the cluster after which the cache raises `UnavailableError`.
        """
        return KeyCache(self._cluster, self._namespace, checked_prefix(prefix), max_age)

    def lock(
        self,
        key: str,
        *,
        value: bytes | str | None = None,
        ttl: float = 15.0,
        timeout: float | None = None,
        lock_delay: float = 0.0,
        owner: str | None = None,
        on_lost: Callable[[], object] | None = None,
    ) -> Lock:
        """Waits for a lock, and returns it. It is not reentrant: each call competes with all others.

        value: the value of the key, such as the address of an elected leader. By default, it stays as it is.
        ttl: the seconds without a renewal after which the lock is lost.
        timeout: the seconds after which waiting ends with `LockHeldError`, or with `UnavailableError` in an outage.
            0 makes one attempt. By default, there is no limit.
        lock_delay: the seconds for which the lock cannot be acquired after its lease has lapsed.
        owner: a name for operators. By default, the host name.
        on_lost: called once, in another thread, if the lock is lost before its release.
        """
        if not TTL_MIN <= ttl <= TTL_MAX:
            raise invalid(f"ttl: give {TTL_MIN} to {TTL_MAX} seconds")
        if timeout is not None and not timeout >= 0:
            raise invalid("timeout: give 0 or more seconds, or None")
        cluster, namespace = self._cluster, self._namespace
        fields = {"namespace": namespace, "key": checked_key(key), "value": None if value is None else encoded(value)}
        lease, token = acquire(cluster, fields, lambda: RenewedLease(cluster, ttl, owner, lock_delay), ttl, timeout)
        return Lock(cluster, namespace, key, lease, token, on_lost)

    def break_lock(self, key: str) -> Written:
        """Ends the lease of the holder. The lock can be acquired when the holder must have noticed that."""
        return self._write("DELETE", "/v1/locks/_", {"key": checked_key(key), "force": True})

    def _read(self, path: str, query: Query, linearizable: bool) -> dict[str, Any]:
        return self._cluster.read(path, [("namespace", self._namespace), *query], linearizable)

    def _pages(self, path: str, query: Query, field: str, linearizable: bool) -> builtins.list[KeyEntry]:
        entries: builtins.list[KeyEntry] = []
        token = ""
        while True:
            page = self._read(path, [*query, ("pageToken", token)], linearizable)
            entries += map(KeyEntry.from_json, page[field])
            if not (token := page["nextPageToken"]):
                return entries

    def _write(self, method: str, path: str, fields: dict[str, Any], wait: bool | float = False) -> Written:
        hold = _WAIT_DEFAULT if wait is True else float(wait)
        if wait is not False and not 0.001 <= hold <= _WAIT_MAX:
            raise invalid(f"wait: give True, or a number of seconds above 0 and at most {_WAIT_MAX}")
        timeout = self._cluster.timeout
        deadline, duration = time.monotonic() + timeout, 2 * timeout + hold
        lease, may_replace = self._lease, True
        while True:
            if lease is None or not lease.outlasts(duration):
                lease = self._lease = WriteLease(self._cluster, duration)
            with lease.request_key() as request_key:
                body = {**fields, "namespace": self._namespace, "requestKey": request_key}
                try:
                    # A slow grant leaves the write at least a third of the timeout.
                    left = max(deadline - time.monotonic(), timeout / 3)
                    response = self._cluster.request(method, path, body=body, timeout=left)
                except QuorateError as error:
                    # These reasons prove that no attempt had an effect. After a lost response, it is OUTCOME_UNKNOWN.
                    if error.reason in _KEY_REJECTIONS and may_replace:
                        lease, may_replace = None, False
                        continue
                    if error.reason in _ERRORS:
                        raise _ERRORS[error.reason](*error.args) from None
                    raise
                if hold:
                    self._propagate(method, path, body, hold)
                deleted: int | None = response.get("deleted")
                return Written(int(response["revision"]), response["changed"], response["skipped"], deleted)

    def _propagate(self, method: str, path: str, body: dict[str, Any], hold: float) -> None:
        """Repeats a write with its request key and a barrier. The first request must leave a silent member quickly."""
        barrier = {**body, "propagate": {"timeoutMs": round(hold * 1000)}}
        try:
            response = self._cluster.request(method, path, body=barrier, hold=hold)
        except QuorateError as error:
            message = f"the write has taken effect, but the wait for its propagation failed: {error}"
            raise NotPropagatedError("NOT_PROPAGATED", message) from error
        _check_propagation(response["propagation"], _NOT_PROPAGATED)


def _at(revision: int | None) -> Query:
    if revision == 0:
        # Members would return the current state.
        raise invalid("revision: give a revision above 0, or None")
    return [] if revision is None else [("revision", revision)]


def _conditional(key: str, if_revision: int | None, if_exists: bool, token: int | None) -> dict[str, Any]:
    if token == 0:
        raise invalid("token: give the token of a lock, or None")
    return {"key": checked_key(key), "ifRevision": if_revision, "ifExists": if_exists, "token": token}


def _range(key: str | None, prefix: str | None) -> dict[str, str]:
    if key is not None and prefix is None:
        return {"key": checked_key(key)}
    if key is None and prefix is not None:
        return {"prefix": checked_prefix(prefix)}
    raise invalid("key, prefix: give one of the two")
