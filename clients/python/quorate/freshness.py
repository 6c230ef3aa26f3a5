"""Leaves a member whose state is outdated.

An isolated member keeps serving stale reads, because it cannot know whether the others have a quorum. So the client
compares its staleness with theirs. All reads and watches of a member share one comparison.
"""

import contextlib
import math
import os
import queue
import threading
import time
from collections.abc import Callable
from typing import Any

from .connections import Member

Header = dict[str, Any]

# The shortest interval between two comparisons for one member, and the timeout of their requests.
INTERVAL = 2.0
# The highest staleness of a current member, in seconds: longer than an election.
_STALENESS_MAX = 5.0
# The smallest difference in staleness that counts. Members that lost the quorum together differ by less.
_MARGIN = 1.0
# The time for which reads wait for a comparison: long for a new connection.
_WAIT = 1.0
# The wait if the previous comparison found no current member, so that reads stay fast without a quorum.
_OUTAGE_WAIT = 0.05
# The age at which a comparison no longer indicates an outage.
_RETENTION = 60.0
# As many as a cluster can have voters. Limits the threads and connections of a client.
_OTHERS_MAX = 7


def is_current(fields: Header) -> bool:
    """Whether a header or a progress marker is from a member that had contact with a quorum just now."""
    return _staleness(fields) <= _STALENESS_MAX


class Comparison:
    """Requests the status of the other members at the same time, until one is current."""

    def __init__(self, previous: Comparison | None) -> None:
        self.fresher: Member | None = None
        """The freshest member so far, unless that is the compared one."""
        self.is_current = False
        """Whether the freshest member is current."""
        self._started: float = time.monotonic()
        is_outage = previous is not None and not previous.is_current and self._started - previous._started < _RETENTION
        self._wait_until = self._started + (_OUTAGE_WAIT if is_outage else _WAIT)
        self._process = os.getpid()
        self._ended = threading.Event()

    def is_usable(self, is_outdated: bool) -> bool:
        """Whether it is recent, and has not found the member current although that `is_outdated` now."""
        is_refuted = is_outdated and self.is_current and self.fresher is None
        return self._process == os.getpid() and time.monotonic() - self._started < INTERVAL and not is_refuted

    def wait(self, timeout: float) -> None:
        """Waits briefly for the end."""
        self._ended.wait(max(0, min(timeout, self._wait_until - time.monotonic())))

    def start(
        self,
        member: Member,
        header: Header | None,
        others: list[Member],
        request_header: Callable[[Member], Header | None],
        prefer: Callable[[Member, bool], None],
    ) -> None:
        """Calls `prefer` with each member that is fresher than all before it, and with whether it is current."""
        responses: queue.SimpleQueue[tuple[Member, Header | None]] = queue.SimpleQueue()

        def ask(other: Member) -> None:
            responses.put((other, request_header(other)))

        def compare(best: Header) -> None:
            asked = others[:_OTHERS_MAX]
            for other in asked:
                start_thread(ask, other)
            for _ in asked:
                other, found = responses.get(timeout=INTERVAL)
                if found and _is_fresher(found, best):
                    best, self.fresher, self.is_current = found, other, is_current(found)
                    prefer(other, self.is_current)
                    if self.is_current:
                        return

        def run() -> None:
            with contextlib.suppress(queue.Empty, KeyError, ValueError, TypeError):
                own = header or request_header(member)
                if own and is_current(own):
                    self.is_current = True
                elif own:
                    compare(own)
            self._ended.set()

        start_thread(run)


def start_thread(target: Callable[..., None], *arguments: object) -> None:
    # Python starts no thread while it exits. The stale response then stands.
    with contextlib.suppress(RuntimeError):
        threading.Thread(target=target, args=arguments, name="quorate freshness", daemon=True).start()


def _staleness(fields: Header) -> float:
    milliseconds = fields.get("stalenessMs")
    return math.inf if milliseconds is None else int(milliseconds) / 1000


def _is_fresher(header: Header, than: Header) -> bool:
    """A member with a lower revision is never fresher: without a quorum, it cannot serve the next read."""
    return (
        header.get("clusterId") == than.get("clusterId")
        and int(header["revision"]) >= int(than["revision"])
        and _staleness(header) + _MARGIN < _staleness(than)
    )
