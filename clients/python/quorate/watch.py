"""Watches of a service, over the server-sent events of the HTTP API."""

from __future__ import annotations

import contextlib
import json
import logging
import os
import secrets
import socket
import sys
import threading
import time
from collections.abc import Iterable, Iterator, Mapping
from http.client import HTTPException
from types import TracebackType
from typing import Any, NamedTuple, Protocol, TypeVar, final

from .cluster import Cluster, Query
from .connections import Exchange, Member
from .errors import QuorateError, UnavailableError
from .freshness import is_current
from .instance import Instance

V = TypeVar("V")

logger = logging.getLogger("quorate")

# Members confirm this often that the connection works.
_PROGRESS_MS = 3000
_SILENCE_MAX = 10.0
# The shortest time between two connections, also if members accept the watch and then end it.
_CONNECT_INTERVAL = 1.0
# A watch reconnects at this staleness even if no member is known to be current, such as behind a load balancer.
_STALENESS_MAX = 15.0
# How long a member that hangs delays the end of a watch.
_END_MAX = 0.5


class Observer(Protocol):
    """Learns how current the instances of a watch are."""

    def received(self, instances: Mapping[str, Any], confirmed_at: float | None) -> None:
        """The instances include all changes before this monotonic time; None if the member did not report it."""

    def disconnected(self) -> None:
        """The watch has lost its connection."""


class Event(NamedTuple):
    """A server-sent event."""

    kind: str
    id: str | None
    data: str


def parse_events(lines: Iterable[bytes]) -> Iterator[Event]:
    """Parses a stream of server-sent events. An event that is cut off at the end is dropped."""
    kind, id, data = "", None, []
    for line in lines:
        name, _, value = line.decode().rstrip("\r\n").partition(":")
        value = value.removeprefix(" ")
        if name == "event":
            kind = value
        elif name == "id":
            id = value
        elif name == "data":
            data.append(value)
        elif not name and line in (b"\n", b"\r\n"):
            if data:
                yield Event(kind, id, "\n".join(data))
            kind, id, data = "", None, []


class BaseWatch(Iterator[V]):
    """The connection and the resumption of a watch. A subclass decodes its items: instances or keys."""

    def __init__(
        self, cluster: Cluster, query: Query, observer: Observer | None = None, path: str = "/v1/watch"
    ) -> None:
        self._cluster = cluster
        self._path = path
        self._observer = observer
        self._opened_confirmed_at: float | None = None
        self._query = [*query, ("progressIntervalMs", _PROGRESS_MS)]
        self._session = secrets.randbelow(2**53)
        self._instances: dict[str, Any] | None = None
        self._last_id: str | None = None
        self._parts: list[dict[str, Any]] = []
        self._exchange: Exchange | None = None
        self._events: Iterator[Event] = iter(())
        self._connected_at = float("-inf")
        self._process = os.getpid()
        self._closed = False

    def arrange(self, items: Mapping[str, Any]) -> V:
        """Returns the items as the iteration yields them. The watch does not change this mapping afterwards."""
        raise NotImplementedError

    def _merge(self, items: dict[str, Any], part: dict[str, Any]) -> None:
        """Applies a part of a state or of a batch."""
        raise NotImplementedError

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def __del__(self) -> None:
        if self._exchange and not self._closed and self._process == os.getpid() and not sys.is_finalizing():
            self._end(self._exchange)
        self._disconnect()

    def close(self) -> None:
        """Ends the iteration."""
        was_closed = self._closed
        self._closed = True
        exchange = self._exchange
        if was_closed or exchange is None or self._process != os.getpid():
            return
        if threading.main_thread().is_alive():
            # An event loop may be the caller.
            threading.Thread(target=self._end, args=(exchange,), name="quorate watch", daemon=False).start()
        else:
            self._end(exchange)

    def _end(self, exchange: Exchange) -> None:
        """Tells the member that the watch has ended, so that drains do not wait for it to reconnect."""
        with contextlib.suppress(QuorateError):
            self._cluster.delete_at(exchange.member, f"/v1/watch/sessions/{self._session + self._process}", _END_MAX)
        with contextlib.suppress(OSError):
            # Wakes up a thread that reads. Closing the connection would wait for that thread.
            socket.socket.shutdown(exchange.socket, socket.SHUT_RDWR)

    def __next__(self) -> V:
        """Waits for the next change.

        Raises an error if no member responds before the first list, or if the cluster refuses the watch.
        """
        while not self._closed:
            if self._process != os.getpid():
                # The connection belongs to the parent process.
                self._exchange, self._process = None, os.getpid()
            if self._exchange is None:
                self._connect()
                continue
            try:
                event = next(self._events, None)
                if event is None or event.kind == "ended":
                    raise ConnectionError(event.data if event else "the member closed the connection")
                if self._apply(self._exchange.member, event) and self._instances is not None:
                    return self.arrange(self._instances)
            except (OSError, HTTPException, ValueError, KeyError) as error:
                if not self._closed:
                    logger.info("watch on member %s ended: %r", self._exchange.member, error)
                    self._cluster.mark_failed(self._exchange.member, isinstance(error, socket.timeout))
                    if self._observer:
                        self._observer.disconnected()
                self._disconnect()
        self._disconnect()
        raise StopIteration

    def _connect(self) -> None:
        time.sleep(max(0, self._connected_at + _CONNECT_INTERVAL - time.monotonic()))
        self._connected_at = time.monotonic()
        # With the session id, a drain that waits for its clients does not wait for an earlier connection of this watch.
        query = [*self._query, ("sessionId", self._session + self._process)]
        headers = {"Last-Event-ID": self._last_id} if self._last_id else {}
        try:
            self._exchange = self._cluster.stream(self._path, query, headers)
        except UnavailableError as error:
            if self._instances is None:
                raise
            logger.warning("cannot watch, trying again: %s", error)
            return
        self._exchange.socket.settimeout(_SILENCE_MAX)
        self._events = parse_events(self._exchange.response)
        self._parts = []

    def _disconnect(self) -> None:
        exchange, self._exchange = self._exchange, None
        if exchange:
            exchange.response.close()
            exchange.connection.close()

    def _apply(self, member: Member, event: Event) -> bool:
        """Applies an event, and returns whether the instances have changed."""
        data = json.loads(event.data)
        if event.kind == "opened":
            self._opened_confirmed_at = _confirmed_at(data["header"])
            self._cluster.discover(member, data["header"], time.monotonic() + _SILENCE_MAX)
            if not is_current(data["header"]):
                comparison = self._cluster.compare(member, data["header"], _SILENCE_MAX)
                if comparison and comparison.fresher and comparison.is_current:
                    raise ConnectionError("the member is outdated")
        if event.kind == "progress":
            self._last_id = event.id
            confirmed_at = _confirmed_at(data)
            if self._observer and self._instances is not None:
                self._observer.received(self._instances, confirmed_at)
            if not is_current(data):
                self._cluster.compare(member, None, 0)
            if confirmed_at is not None and time.monotonic() - max(confirmed_at, self._connected_at) > _STALENESS_MAX:
                raise ConnectionError("the member has no contact with a quorum, or its events arrive late")
        if event.kind not in ("reset", "batch"):
            return False
        if data.get("part") == 0:
            self._parts = []
        self._parts.append(data)
        if data["more"]:
            return False
        previous = self._instances
        instances = {} if event.kind == "reset" else dict(previous or {})
        for part in self._parts:
            self._merge(instances, part)
        self._parts = []
        self._instances = instances
        self._last_id = event.id
        self._cluster.saw(data)
        if self._observer:
            # Batches after a reconnection may be old. The progress that follows them confirms the instances.
            self._observer.received(instances, self._opened_confirmed_at if event.kind == "reset" else None)
        return instances != previous


@final
class Watch(BaseWatch[list[Instance]]):
    """Iterates over the lists of instances of a service: the current one, and then one after each change.

    The iteration continues on another member if one fails. It ends after `close`, which any thread may call.
    """

    def __enter__(self) -> Watch:
        return self

    def arrange(self, items: Mapping[str, Instance]) -> list[Instance]:
        return sorted(items.values(), key=lambda instance: instance.id)

    def _merge(self, instances: dict[str, Instance], part: dict[str, Any]) -> None:
        for value in part.get("instances", ()):
            instances[value["id"]] = Instance.from_json(value)
        for change in part.get("events", ()):
            if change.get("put"):
                instances[change["put"]["id"]] = Instance.from_json(change["put"])
            elif change.get("deleted"):
                instances.pop(change["deleted"]["id"], None)


def _confirmed_at(fields: dict[str, Any]) -> float | None:
    """Converts the staleness that a member has just reported to a monotonic time."""
    staleness = fields.get("stalenessMs")
    return None if staleness is None else time.monotonic() - int(staleness) / 1000
