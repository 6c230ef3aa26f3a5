"""A copy of the keys with a prefix, which a watch keeps current and which outlasts outages of the cluster."""

from collections.abc import Iterator, Mapping
from typing import final

from .cache import BaseCache
from .cluster import Cluster
from .entry import KeyEntry
from .key_watch import BaseKeyWatch


@final
class CachedKeys(Mapping[str, KeyEntry]):
    """The keys at one revision, in order. Later changes do not affect this mapping."""

    def __init__(self, entries: Mapping[str, KeyEntry], stale: bool, age: float) -> None:
        self._entries = entries
        self.stale = stale
        """Whether changes may be missing: the cache has lost its member, or that member has lost its quorum."""
        self.age = age
        """The seconds since the cluster last confirmed these keys."""

    def __repr__(self) -> str:
        return f"<CachedKeys {len(self)} keys{' stale' if self.stale else ''}>"

    def __getitem__(self, key: str) -> KeyEntry:
        return self._entries[key]

    def __iter__(self) -> Iterator[str]:
        return iter(sorted(self._entries))

    def __len__(self) -> int:
        return len(self._entries)


@final
class KeyCache(BaseCache[Mapping[str, KeyEntry]]):
    """Reads the keys with a prefix from memory, also while the cluster is down.

    It can be used from several threads, and after a fork. Its thread and its connection end with `close`, or when the
    program drops the cache.
    """

    _CONTENT = "keys"

    def __init__(self, cluster: Cluster, namespace: str, prefix: str, max_age: float) -> None:
        super().__init__(cluster, lambda feed: _KeyWatch(cluster, namespace, {"prefix": prefix}, feed), max_age)

    def __enter__(self) -> KeyCache:
        return self

    def snapshot(self) -> CachedKeys:
        """Returns the last known keys, with `stale` and `age`. They contain all of a transaction, or nothing of it.

        Blocks only until the first state has arrived, and at most for the timeout of the client. Raises an error if the
        cache has no state, or if the state is older than `max_age`.
        """
        self._feed.settled.wait(self._timeout)
        return self._current()

    def _current(self) -> CachedKeys:
        return CachedKeys(*self._state())


class _KeyWatch(BaseKeyWatch[Mapping[str, KeyEntry]]):
    def arrange(self, items: Mapping[str, KeyEntry]) -> Mapping[str, KeyEntry]:
        return items
