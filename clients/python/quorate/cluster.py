"""Requests to the cluster, with fail-over between its members."""

from __future__ import annotations

import json
import logging
import random
import string
import time
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any, Callable, TypeVar
from urllib.parse import quote, urlencode

from . import cancellation, freshness
from .connections import Abandoned, Connections, Exchange, Member, Request
from .errors import OutcomeUnknownError, QuorateError, UnavailableError, unknown
from .freshness import Comparison, Header
from .leader import LeaderMonitor
from .settings import Settings
from .waiting import OnWait

Query = Iterable[tuple[str, object]]
Fetch = Callable[[Member, float, float], dict[str, Any]]
T = TypeVar("T")

logger = logging.getLogger("quorate")

# The rejections that the cluster retains under a request key. Any other one proves nothing about an earlier attempt.
_CATALOG_REJECTIONS = ("NOT_FOUND", "ALREADY_EXISTS", "STALE_GENERATION")
# The rejections of a DELETE that finds nothing. The object is gone, whichever attempt removed it.
_ABSENT = ("NOT_FOUND", "LEASE_NOT_FOUND")
# The seconds until the first move to a random member, and the fewest between further moves.
_FIRST_MOVE_AFTER = 30.0
_MOVE_INTERVAL = 600.0


class Cluster:
    """Sends each request to one member after the other, until one accepts it.

    The attributes are replaced as a whole, so that threads and forked processes need no lock.
    """

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self.timeout = settings.timeout
        self.key = settings.cluster_key()
        self._connections = Connections(settings.tls)
        self._leader = LeaderMonitor(self._connections, self._replace)
        self._discovered: tuple[Member, ...] = ()
        self._members_index = 0
        # Whether the last failure of a member was a timeout, and its time. A negative time puts a member first.
        self._failures: dict[Member, tuple[bool, float]] = {}
        self._comparisons: dict[Member, Comparison] = {}
        self._seen: tuple[int, int] | None = None
        self._move_at = time.monotonic() + _FIRST_MOVE_AFTER

    @property
    def given(self) -> tuple[Member, ...]:
        """The members of the settings."""
        return self._settings.members

    def members(self) -> list[Member]:
        """Returns the given and the discovered members. Those that failed follow, and those that timed out are last."""
        members = dict.fromkeys(self.given + self._discovered)
        return sorted(members, key=self._failure)

    def mark_failed(self, member: Member, timed_out: bool = False) -> None:
        """Lets later requests try other members first."""
        self._failures[member] = timed_out, time.monotonic()

    def _replace(self, member: Member, other: Member) -> None:
        """Lets later requests try `other` before `member`."""
        self.mark_failed(member)
        self._failures.pop(other, None)

    def compare(self, member: Member, header: Header | None, timeout: float) -> Comparison | None:
        """Looks for a member that is fresher than one that has sent an outdated `header`, or a response without one.

        Later requests prefer it. If it is current, the watches of `member` move as well.
        """
        others = [other for other in self.members() if other != member]
        if not others:
            return None

        def prefer(other: Member, is_current: bool) -> None:
            self._failures[other] = False, -time.monotonic()
            if is_current:
                self._connections.interrupt_streams(member)

        comparison = self._comparisons.get(member)
        if comparison is None or not comparison.is_usable(header is not None):
            comparison = self._comparisons[member] = Comparison(comparison)
            comparison.start(member, header, others, self._request_header, prefer)
        comparison.wait(timeout)
        return comparison

    def rebalance(self, header: Header) -> None:
        """Prefers a random member from time to time, if it is current and in the cluster that has sent `header`.

        Otherwise all clients with the same endpoints would use one member, and fail over to the same next one.
        """
        if time.monotonic() < self._move_at:
            return
        # Programs may give the shared generator the same seed on all hosts.
        generator = random.SystemRandom()
        self._move_at = time.monotonic() + _MOVE_INTERVAL * generator.uniform(1, 2)

        def move(member: Member) -> None:
            found = self._request_header(member)
            if found and freshness.is_current(found) and found.get("clusterId") == header.get("clusterId"):
                self._failures[member] = False, -time.monotonic()
                self._connections.close_idle_except(member)

        freshness.start_thread(move, generator.choice(self.members()))

    def _request_header(self, member: Member) -> Header | None:
        try:
            request = self._prepare("GET", "/v1/status", (), None, True)
            text = self._connections.fetch(member, request, freshness.INTERVAL, time.monotonic() + freshness.INTERVAL)
            return dict(json.loads(text)["header"])
        except (QuorateError, ValueError, KeyError, TypeError) as error:
            logger.debug("member %s did not report its staleness: %s", member, error)
            return None

    def _look_up(self, fetch: Fetch, member: Member, silence: float, deadline: float) -> dict[str, Any]:
        """Reads from `member`, and again from a fresher member if it is outdated."""

        def from_fresher(header: Header | None) -> dict[str, Any] | None:
            comparison = self.compare(member, header, (deadline - time.monotonic()) / 2)
            fresher = comparison.fresher if comparison else None
            remaining = deadline - time.monotonic()
            if fresher is None or self._failure(fresher)[1] > 0 or remaining <= 0:
                return None
            try:
                return fetch(fresher, min(silence, remaining), deadline)
            except QuorateError as error:
                if not (error.retryable or isinstance(error, OutcomeUnknownError)):
                    raise
                self.mark_failed(fresher)
                return None

        try:
            response = fetch(member, silence, deadline)
        except QuorateError as error:
            if error.reason in _ABSENT and (found := from_fresher(None)):
                return found
            raise
        return response if freshness.is_current(response["header"]) else from_fresher(response["header"]) or response

    def _supervise(self, member: Member, request: Request) -> OnWait | None:
        is_balancer = self.given == (member,) and member not in self._discovered
        return self._leader.supervise(member, request, is_balancer, self.members)

    def _failure(self, member: Member) -> tuple[bool, float]:
        return self._failures.get(member, (False, 0))

    def _round(self, first: Member | None) -> Iterator[Member]:
        """Yields the members for one round of attempts.

        A client behind a load balancer may be unable to reach any discovered address. So each timeout of a discovered
        member is followed by the given members, except for those that have timed out as well.
        """
        pending = sorted(self.members(), key=lambda member: member != first)
        # The first member may fail because its leader hangs. Any other member forwards to a leader that works.
        pending[1:] = sorted(pending[1:], key=self._leader.is_leader)
        while pending:
            member = pending.pop(0)
            yield member
            if member not in self.given and self._failure(member)[0]:
                again = [given for given in self.given if not self._failure(given)[0]]
                pending = list(dict.fromkeys(again + pending))

    def saw(self, position: dict[str, Any]) -> None:
        """Lets later reads return the state of the catalog at this epoch and revision, or a newer one."""
        state = int(position["epoch"]), int(position["revision"])
        if self._seen is None or self._seen[0] != state[0] or self._seen[1] < state[1]:
            self._seen = state

    def discover(self, member: Member, header: dict[str, Any], deadline: float) -> None:
        """Records the leader in the header of a response, and requests the list of members if that has changed."""
        self._leader.observe(member, header)
        if header["membersIndex"] == self._members_index:
            return
        request = self._prepare("GET", "/v1/members", (), None, True)
        silence = min(self._settings.timeout / 3, max(0.01, deadline - time.monotonic()))
        try:
            response = json.loads(self._connections.fetch(member, request, silence, deadline))
            self._discovered = tuple(Member.of(listed["clientAddress"]) for listed in response["members"])
            self._members_index = header["membersIndex"]
        except (QuorateError, ValueError, KeyError, TypeError) as error:
            logger.debug("member %s did not list the members: %s", member, error)
            if isinstance(error, OutcomeUnknownError):
                # Its large packets may vanish. Each further request to it would wait for the list again.
                self.mark_failed(member)

    def read(self, path: str, query: Query = (), linearizable: bool = False) -> dict[str, Any]:
        """Reads a state that is at least as new as all that this client has seen, on any member."""
        seen = self._seen
        if linearizable:
            return self.request("GET", path, [*query, ("consistency", "linearizable")])
        # Members read keys linearizably by default, which needs a quorum.
        stale = [*query, ("consistency", "stale")]
        if seen is None:
            return self.request("GET", path, stale, is_lookup=True)
        at_least = [("consistency.atLeast.epoch", seen[0]), ("consistency.atLeast.revision", seen[1])]
        try:
            return self.request("GET", path, [*query, *at_least], is_lookup=True)
        except QuorateError as error:
            if error.reason not in ("EPOCH_MISMATCH", "REVISION_AHEAD"):
                raise
            # The catalog was restored from a snapshot, or belongs to a new cluster.
            self._seen = None
            return self.request("GET", path, stale, is_lookup=True)

    def request(
        self,
        method: str,
        path: str,
        query: Query = (),
        body: dict[str, Any] | None = None,
        *,
        timeout: float | None = None,
        repeatable: bool | None = None,
        hold: float = 0,
        supervised: bool = True,
        is_lookup: bool = False,
    ) -> dict[str, Any]:
        """Sends a request, and returns the JSON object of the response.

        `repeatable` tells whether the request may be sent again after an attempt that may have had an effect. The
        default depends on the method and on a request key. `hold` is the time for which the request asks a member to
        delay its response. `supervised` tells whether a late response starts the search for a new leader.
        `is_lookup` tells whether an outdated response is replaced with that of a fresher member.
        """
        if repeatable is None:
            repeatable = method in ("GET", "PUT", "DELETE") or _has_request_key(body)
        request = self._prepare(method, path, query, body, repeatable)
        conclusive = _CATALOG_REJECTIONS if _has_request_key(body) else _ABSENT if method == "DELETE" else ()

        def fetch(member: Member, silence: float, deadline: float) -> dict[str, Any]:
            on_wait = self._supervise(member, request) if supervised else None
            text = self._connections.fetch(member, request, silence + hold, deadline + hold, on_wait)
            try:
                response: dict[str, Any] = json.loads(text)
                header = response["header"]
                self.saw(header)
            except (ValueError, KeyError, TypeError) as error:
                raise unknown("the response is not from a member of Quorate") from error
            self.discover(member, header, deadline)
            return response

        attempt = partial(self._look_up, fetch) if is_lookup else fetch
        return self._fail_over(request, attempt, timeout or self._settings.timeout, conclusive)

    def stream(self, path: str, query: Query, headers: dict[str, str]) -> Exchange:
        """Opens a response that does not end."""
        request = self._prepare("GET", path, query, None, True)
        request.headers.update(headers)

        def open_stream(member: Member, silence: float, deadline: float) -> Exchange:
            # A member waits up to a second for the first event before it responds.
            return self._connections.stream(member, request, max(silence, 2), deadline, self._supervise(member, request))

        return self._fail_over(request, open_stream, self._settings.timeout)

    def delete_at(self, member: Member, path: str, timeout: float) -> None:
        """Makes one attempt to delete an object that only this member has."""
        request = self._prepare("DELETE", path, (), None, False)
        self._connections.fetch(member, request, timeout, time.monotonic() + timeout)

    def _prepare(self, method: str, path: str, query: Query, body: dict[str, Any] | None, repeatable: bool) -> Request:
        target = quote(path, safe=string.punctuation)
        parameters = urlencode([(name, value) for name, value in query if value != ""])
        if parameters:
            target += ("&" if "?" in target else "?") + parameters
        content = None if body is None else json.dumps(body).encode()
        is_harmless = method == "GET" or path in ("/v1/leases/renew", "/v1/strict-leases")
        may_arrive_late = repeatable and (is_harmless or _has_request_key(body))
        return Request(method, target, self._settings.authorization(), content, repeatable, may_arrive_late)

    def _fail_over(
        self,
        request: Request,
        attempt: Callable[[Member, float, float], T],
        timeout: float,
        conclusive: tuple[str, ...] = (),
    ) -> T:
        """`conclusive` has the rejections that are also the outcome of an earlier attempt whose response was lost."""
        deadline = time.monotonic() + timeout - cancellation.queued()
        # The third member still gets the request in time if the first two do not respond.
        silence = timeout / 3
        may_have_effect = False
        problems: dict[Member, QuorateError] = {}
        reported_by = None
        while True:
            waits = []
            members, reported_by = self._round(reported_by), None
            for member in members:
                cancellation.check()
                began = time.monotonic()
                remaining = deadline - began
                if remaining <= 0:
                    break
                try:
                    result = attempt(member, min(silence, remaining), deadline)
                    if 0 < self._failure(member)[1] <= began:
                        self._failures.pop(member, None)
                except QuorateError as error:
                    cancellation.check()
                    timed_out = time.monotonic() - began > min(silence, remaining) / 2
                    is_unknown = isinstance(error, OutcomeUnknownError)
                    if not (request.repeatable if is_unknown else error.retryable):
                        if is_unknown:
                            self.mark_failed(member, timed_out)
                        elif may_have_effect and error.reason not in conclusive:
                            raise _rejected_repetition(error.reason, error.message) from error
                        raise
                    logger.debug("%s %s: member %s: %s", request.method, request.target, member, error)
                    may_have_effect |= is_unknown and request.method != "GET"
                    # An attempt that the deadline cuts short must not hide the cause, such as an invalid certificate.
                    is_cut_short = remaining < silence and time.monotonic() >= deadline
                    if may_have_effect or not is_cut_short or member not in problems:
                        problems[member] = error
                    if isinstance(error.__cause__, Abandoned):
                        reported_by = error.__cause__.reported_by
                        self._replace(member, reported_by)
                        break
                    waits.append(error.retry_after)
                    self.mark_failed(member, timed_out)
                else:
                    if may_have_effect and isinstance(result, dict):
                        for failed in filter(None, (item.get("failed") for item in result.get("outcomes", ()))):
                            if failed["reason"] not in conclusive:
                                raise _rejected_repetition(failed["reason"], failed["message"])
                    return result
            if reported_by:
                continue
            pause = min(filter(None, waits), default=0.2)
            if time.monotonic() + pause >= deadline:
                break
            cancellation.sleep(pause)
        details = "; ".join(f"{member}: {error.message}" for member, error in problems.items())
        details = details or "earlier calls occupied all threads of the client"
        if may_have_effect:
            raise unknown(f"no member confirmed the request within {timeout:g} s: {details}")
        # The reason of a member, such as NO_QUORUM, explains more than a refused connection.
        reasons = [error.reason for error in problems.values() if error.retryable]
        reason = next((reason for reason in reasons if reason != "UNAVAILABLE"), "UNAVAILABLE")
        raise UnavailableError(reason, f"no member accepted the request within {timeout:g} s: {details}", True)


def _rejected_repetition(reason: str, message: str) -> OutcomeUnknownError:
    return unknown(f"the response to a write was lost, and its repetition was rejected with {reason}: {message}")


def _has_request_key(body: dict[str, Any] | None) -> bool:
    """Whether the body is that of a write which takes effect once, however often it is sent."""
    key = body.get("requestKey", body.get("key")) if isinstance(body, dict) else None
    return isinstance(key, dict) and bool(key.get("sequence"))
