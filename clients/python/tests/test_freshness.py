"""Reads and caches at a member whose state is outdated."""

import time
from typing import Any
from unittest import mock

from support import CLOSE, SILENCE, Call, Member, TestCase, error, instance, unused_address
from test_watch import event, put, reset

from quorate import Quorate


def header(staleness_ms: int | None, **fields: Any) -> dict[str, Any]:
    return {"epoch": 1, "revision": 1, "membersIndex": 0, "stalenessMs": staleness_ms, **fields}


def resolve(client: Quorate) -> str:
    return client.resolve("web")[0].id


class Freshness(TestCase):
    def serving(self, id: str, staleness_ms: int | None, other: object = None, **fields: Any) -> Member:
        """Starts a member with one instance. `other` replaces all responses but the status."""
        usual = {"header": header(staleness_ms, **fields), "instances": [instance(id)], "nextPageToken": ""}

        def respond(call: Call) -> object:
            return usual if other is None or call.path == "/v1/status" else other

        return self.member(respond)

    def test_read_moves_to_the_freshest_member_and_stays(self) -> None:
        for own, best in (5_001, 0), (None, 0), (60_000, 20_000):
            members = [self.serving("old", own), self.serving("old", 40_000), self.serving("new", best)]
            client = Quorate([member.address for member in members])
            self.assertEqual([resolve(client) for _ in range(3)], ["new"] * 3)
            self.assertEqual(sum(call.path != "/v1/status" for call in members[0].calls), 1)

    def test_current_member_is_not_compared(self) -> None:
        other = self.serving("other", 0)
        self.assertEqual(resolve(Quorate([self.serving("own", 5_000).address, other.address])), "own")
        self.assertEqual(other.calls, [])

    def test_stale_response_stands_if_no_other_member_is_usable(self) -> None:
        for other in (
            self.serving("foreign", 0, clusterId="other"),
            self.serving("behind", 9_000, revision=0),
            self.serving("broken", 0, CLOSE),
        ):
            self.assertEqual(resolve(Quorate([self.serving("own", 60_000).address, other.address])), "own")

    @mock.patch("quorate.freshness.INTERVAL", 0.5)
    def test_reads_stay_fast_without_a_quorum(self) -> None:
        silent = self.member(SILENCE)
        client = Quorate([self.serving("own", 60_000).address, silent.address, unused_address()])
        began, reads = time.monotonic(), 0
        while len(silent.calls) < 4:
            self.assertEqual(resolve(client), "own")
            self.assertLess(time.monotonic() - began, 20)
            reads += 1
        self.assertGreater(reads, 8)

    def test_missing_key_is_requested_from_a_current_member(self) -> None:
        missing = 404, error("NOT_FOUND", False)
        for staleness_ms, requests in (0, 0), (60_000, 2):
            first, second = self.serving("", staleness_ms, missing), self.serving("", 0, missing)
            self.assertIsNone(Quorate([first.address, second.address]).keys().get("a", linearizable=False))
            self.assertEqual(len(second.calls), requests)

    def test_new_cache_does_not_begin_with_an_outdated_list(self) -> None:
        first = self.serving("", 9_000, [event("opened", 1, header=header(9_000)) + reset(1, "old")])
        second = self.serving("", 0, [reset(2, "new")])
        with Quorate([first.address, second.address]).cache("web") as cache:
            self.assertEqual(cache.resolve()[0].id, "new")

    def test_cache_leaves_a_member_that_becomes_outdated(self) -> None:
        first = self.serving("", 6_000, [reset(1, "a"), event("progress", 1, stalenessMs=6_000)])
        second = self.serving("", 0, [put(2, "b")])
        with Quorate([first.address, second.address]).cache("web") as cache:
            self.eventually(lambda: len(cache.resolve()) == 2, "change from the second member", 8)
