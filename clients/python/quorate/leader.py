"""Detects a new leader while a request waits for a member that does not respond.

Silence alone does not tell a slow member from one that hangs. So a request only leaves its member early when another
member reports an election.
"""

import contextlib
import json
import logging
import math
import threading
import time
import weakref
from collections.abc import Callable
from typing import Any, NamedTuple

from .connections import Abandoned, Connections, Member, Request
from .errors import QuorateError
from .waiting import OnWait

logger = logging.getLogger("quorate")

# The seconds that a member has to respond before the first probe. Many times the duration of a write.
_PATIENCE = 0.1
# The seconds without a response after which a member counts as silent. Shorter than the fastest election.
_SILENCE_MIN = 0.25
# The interval between the probes of a client while the member is silent. It adds to the time of an election.
_INTERVAL = 0.05
# The interval while the member responds to other requests, and after `_ELECTION_MAX`.
_SLOW_INTERVAL = 1.0
# Longer than an election. A request that still waits is probably a slow one, such as a propagation barrier.
_ELECTION_MAX = 3.0
# Enough for a TLS connection and a request with round trips of 400 ms.
_PROBE_TIMEOUT = 2.0
# The members that are probed in turn. Limits the connections of a client in a large cluster.
_WITNESSES_MAX = 3


class Election(NamedTuple):
    """The leader of a term."""

    history: tuple[str, int]
    """The id and the epoch of the cluster. Terms start again in a restored or new cluster."""
    term: int
    leader_id: int
    leader_address: str
    reported_by: Member
    """Unlike the address of the leader, this address is known to be reachable."""

    @classmethod
    def of(cls, member: Member, header: dict[str, Any]) -> Election:
        """Returns the election in the header of a response. Its `leader_id` is 0 if the member knows no leader."""
        history = header["clusterId"], int(header["epoch"])
        return cls(history, int(header["term"]), int(header["leaderId"]), header["leaderAddress"], member)

    def was_won_by(self, member: Member, member_id: int | None) -> bool:
        """The id identifies a member behind a proxy or another host name."""
        return member_id == self.leader_id or str(member) == self.leader_address


class LeaderMonitor:
    """Tracks the leader in the responses of members, and requests their status while a request is overdue.

    Attributes and items are replaced as a whole, so that threads and forked processes need no lock.

    on_replaced: receives the address of a former leader, and the address that reported its successor.
    """

    def __init__(self, connections: Connections, on_replaced: Callable[[Member, Member], None]) -> None:
        self._connections = connections
        # A strong reference would be a cycle, which keeps the connections of a discarded client open.
        self._on_replaced = weakref.WeakMethod(on_replaced)
        self._election: Election | None = None
        # These have at most one item for each address: the member that last responded, and the time.
        self._ids: dict[Member, int] = {}
        self._responded_at: dict[Member, float] = {}
        self._stalled_at: dict[Member, float] = {}
        # The timeouts of probes in flight, by address and slot. A forked process inherits them without their threads.
        self._probing: dict[tuple[Member, int], float] = {}
        self._probed_at = -math.inf
        self._turn = 0

    def observe(self, member: Member, header: dict[str, Any]) -> None:
        """Records the header of a response."""
        self._responded_at[member] = time.monotonic()
        with contextlib.suppress(KeyError, ValueError, TypeError):
            self._ids[member] = int(header["memberId"])
            self._record(Election.of(member, header))

    def supervise(
        self, member: Member, request: Request, is_balancer: bool, others: Callable[[], list[Member]]
    ) -> OnWait | None:
        """Returns the function to call while an attempt waits for `member`, unless no leader is known.

        The function raises `Abandoned` after another member has won an election, unless the request has been sent and
        must not arrive late.

        is_balancer: whether another connection to the address may lead to another member.
        others: returns all members, the most promising first.
        """
        known = self._election
        if known is None:
            return None
        began, member_id = time.monotonic(), self._ids.get(member)
        was_leader = known.was_won_by(member, member_id)
        leave_at = math.inf

        def on_wait(is_sent: bool) -> None:
            nonlocal was_leader, leave_at
            now, latest = time.monotonic(), self._election or known
            if now - began < _PATIENCE:
                return
            if latest.term > known.term:
                if is_balancer or not latest.was_won_by(member, member_id):
                    # A follower that works responds by itself soon.
                    leave_at = min(leave_at, now if was_leader else now + _PATIENCE)
                    if now >= leave_at and (request.may_arrive_late or not is_sent):
                        raise Abandoned(latest.reported_by)
                    return
                was_leader = True
            self._stalled_at[member] = now
            is_urgent = now - began < _ELECTION_MAX and (is_balancer or self._is_stalled(member))
            if now - self._probed_at >= (_INTERVAL if is_urgent else _SLOW_INTERVAL):
                self._probed_at = now
                witnesses = [(other, 0) for other in others() if other != member][:_WITNESSES_MAX]
                # One of two connections to a load balancer may lead to the member that hangs.
                self._start_probe(witnesses + ([(member, 0), (member, 1)] if is_balancer else []), request, known)

        return on_wait

    def is_leader(self, member: Member) -> bool:
        """Whether the member has won the latest known election."""
        known = self._election
        return known is not None and known.was_won_by(member, self._ids.get(member))

    def _is_stalled(self, member: Member) -> bool:
        """Whether the member is silent although a request is overdue."""
        since = min(self._stalled_at.get(member, -math.inf), time.monotonic() - _SILENCE_MIN)
        return self._responded_at.get(member, -math.inf) < since

    def _record(self, found: Election) -> None:
        known = self._election
        if not found.leader_id or (known and known.history == found.history and known.term >= found.term):
            return
        # The former leader may never have responded to this client.
        former = {Member.of(known.leader_address): known.leader_id} if known and known.leader_address else {}
        for member, member_id in (former | self._ids).items():
            was_leader = known and known.was_won_by(member, member_id)
            if was_leader and member != found.reported_by and not found.was_won_by(member, member_id):
                if on_replaced := self._on_replaced():
                    on_replaced(member, found.reported_by)
                if self._is_stalled(member):
                    self._connections.interrupt_streams(member)
        self._election = found

    def _start_probe(self, slots: list[tuple[Member, int]], overdue: Request, known: Election) -> None:
        now = time.monotonic()
        free = [slot for slot in slots if self._probing.get(slot, now) <= now]
        if not free:
            return
        self._turn += 1
        slot = free[self._turn % len(free)]
        self._probing[slot] = now + _PROBE_TIMEOUT
        # The status needs neither a permission nor a leader. A proxy may require the token.
        token = {name: value for name, value in overdue.headers.items() if name == "Authorization"}
        request = Request("GET", "/v1/status", token, None, True)
        # Python starts no thread while it exits. The attempt then ends with its timeout.
        with contextlib.suppress(RuntimeError):
            threading.Thread(target=self._probe, args=(slot, request, known), name="quorate probe", daemon=True).start()

    def _probe(self, slot: tuple[Member, int], request: Request, known: Election) -> None:
        witness = slot[0]
        try:
            text = self._connections.fetch(witness, request, _PROBE_TIMEOUT, time.monotonic() + _PROBE_TIMEOUT)
            found = Election.of(witness, json.loads(text)["header"])
            if found.history == known.history:
                self._record(found)
            self._probing.pop(slot, None)
        except (QuorateError, ValueError, KeyError, TypeError) as error:
            # The slot stays occupied until its timeout, so that the next probes go to other members.
            logger.debug("member %s did not report its leader: %s", witness, error)
