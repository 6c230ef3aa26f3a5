"""A copy of the instances of one service, which a watch keeps current and which outlasts outages of the cluster."""

import logging
import os
import threading
import time
import weakref
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, final

from .cluster import Cluster, Query
from .errors import QuorateError, UnavailableError, invalid
from .instance import Instance
from .watch import BaseWatch, Observer, Watch

logger = logging.getLogger("quorate")

# Members confirm a watch every 3 seconds. After this many seconds, three confirmations are missing.
_FRESH_MAX = 10.0


@final
class CachedInstances(list[Instance]):
    """The instances that a cache returns."""

    def __init__(self, instances: Iterable[Instance], stale: bool, age: float) -> None:
        super().__init__(instances)
        self.stale = stale
        """Whether changes may be missing: the cache has lost its member, or that member has lost its quorum."""
        self.age = age
        """The seconds since the cluster last confirmed this list."""


class BaseCache[V]:
    """The part that the caches of instances and of keys share."""

    _CONTENT: str
    """The name of the cached items in error messages."""

    def __init__(self, cluster: Cluster, watch: Callable[[Observer], BaseWatch[V]], max_age: float) -> None:
        if not max_age >= _FRESH_MAX:
            raise invalid(f"max_age: give at least {_FRESH_MAX:g} seconds")
        self._timeout = cluster.timeout
        self._max_age = max_age
        self._feed = _Feed(watch)
        weakref.finalize(self, self._feed.close)

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stops watching."""
        self._feed.close()

    def _is_settled(self) -> bool:
        """Whether a read returns without waiting."""
        return self._feed.settled.is_set()

    def _state(self) -> tuple[V, bool, float]:
        """Returns the items, whether they are stale, and their age."""
        feed = self._feed
        snapshot, error = feed.snapshot, feed.error
        if feed.closed.is_set():
            raise invalid("the cache is closed: create a new cache")
        if snapshot is None:
            if error:
                # A copy, because each `raise` of the same object would extend its traceback.
                raise type(error)(*error.args)
            message = f"no member sent the {self._CONTENT} within {self._timeout:g} s"
            raise UnavailableError("UNAVAILABLE", message, True)
        age = time.monotonic() - snapshot.confirmed_at
        if age > self._max_age:
            message = f"the cluster last confirmed the cached {self._CONTENT} {age:.0f} s ago, which exceeds max_age"
            raise UnavailableError("UNAVAILABLE", f"{message}: {error}" if error else message, True)
        return snapshot.items, not snapshot.is_followed or age > _FRESH_MAX, age


@final
class ServiceCache(BaseCache[list[Instance]]):
    """Resolves one service from memory, also while the cluster is down.

    It can be used from several threads, and after a fork. Its thread and its connection end with `close`, or when the
    program drops the cache.
    """

    _CONTENT = "instances"

    def __init__(self, cluster: Cluster, query: Query, max_age: float) -> None:
        parameters = list(query)
        super().__init__(cluster, lambda feed: Watch(cluster, parameters, feed), max_age)

    def __enter__(self) -> ServiceCache:
        return self

    def resolve(self) -> CachedInstances:
        """Returns the last known instances, with `stale` and `age`.

        Blocks only until the first list has arrived, and at most for the timeout of the client. Raises an error if the
        cache has no list, or if the list is older than `max_age`.
        """
        self._feed.settled.wait(self._timeout)
        return self._current()

    def _current(self) -> CachedInstances:
        return CachedInstances(*self._state())


@dataclass(frozen=True)
class _Snapshot[V]:
    items: V
    confirmed_at: float
    is_followed: bool
    """Whether the current connection has confirmed the items."""


class _Feed[V]:
    """The thread of a cache. It has no reference to the cache, so that an unused cache is collected."""

    def __init__(self, watch: Callable[[Observer], BaseWatch[V]]) -> None:
        # Replaced as a whole, so that threads and forked processes need no lock.
        self.snapshot: _Snapshot[V] | None = None
        self.error: QuorateError | None = None
        self._create_watch = watch
        self._source: Mapping[str, Any] | None = None
        self.start()

    def start(self) -> None:
        """Starts the thread: at first, and in each forked process."""
        self.closed = threading.Event()
        self.settled = threading.Event()
        """Set when the first list or the first error has arrived."""
        if self.snapshot:
            self.settled.set()
        self.disconnected()
        self._watch = self._create_watch(self)
        _running.add(self)
        threading.Thread(target=self._run, name="quorate cache", daemon=True).start()

    def close(self) -> None:
        _running.discard(self)
        self.closed.set()
        self.settled.set()
        self._watch.close()

    def received(self, instances: Mapping[str, Any], confirmed_at: float | None) -> None:
        previous = self.snapshot
        items = previous.items if previous and instances is self._source else self._watch.arrange(instances)
        self._source = instances
        if confirmed_at is None:
            self.snapshot = replace(previous, items=items) if previous else _Snapshot(items, time.monotonic(), False)
        else:
            self.snapshot = _Snapshot(items, confirmed_at, True)
        self.error = None
        self.settled.set()

    def disconnected(self) -> None:
        if self.snapshot:
            self.snapshot = replace(self.snapshot, is_followed=False)

    def _run(self) -> None:
        # The watch limits the rate of its connections.
        while not self.closed.is_set():
            try:
                next(self._watch, None)
            except QuorateError as error:
                # Also a refused watch can succeed later, for example with a new token in the file.
                if self.error is None or self.error.reason != error.reason:
                    logger.warning("cannot update the cache, trying again: %s", error)
                self.error = error
                self.settled.set()


_running: set[_Feed[Any]] = set()


def _after_fork() -> None:
    for feed in list(_running):
        feed.start()


if hasattr(os, "register_at_fork"):  # Windows has no fork.
    os.register_at_fork(after_in_child=_after_fork)
