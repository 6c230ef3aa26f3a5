"""Watches of a key, or of the keys with a prefix."""

from collections.abc import Mapping
from typing import Any, final
from urllib.parse import quote, urlencode

from .cluster import Cluster
from .entry import KeyEntry
from .watch import BaseWatch, Observer


class BaseKeyWatch[V](BaseWatch[V]):
    """Decodes the events of keys. `selection` has the parameter `key` or `prefix`."""

    def __init__(
        self, cluster: Cluster, namespace: str, selection: Mapping[str, str], observer: Observer | None = None
    ) -> None:
        # A query would leave out the empty prefix.
        path = f"/v1/watch/keys?{urlencode(selection, quote_via=quote)}"
        super().__init__(cluster, [("namespace", namespace)], observer, path)

    def _merge(self, items: dict[str, KeyEntry], part: dict[str, Any]) -> None:
        for fields in part["entries"]:
            if fields["deleted"]:
                items.pop(fields["key"], None)
            else:
                items[fields["key"]] = KeyEntry.from_json(fields)


@final
class KeyWatch(BaseKeyWatch[dict[str, KeyEntry]]):
    """Iterates over dictionaries of the watched keys, in order: the current one, and then one after each transaction.

    The iteration continues on another member if one fails. It ends after `close`, which any thread may call.
    """

    def __enter__(self) -> KeyWatch:
        return self

    def arrange(self, items: Mapping[str, KeyEntry]) -> dict[str, KeyEntry]:
        return {key: items[key] for key in sorted(items)}
