"""Caches: outages, staleness and their end."""

import os
import queue
import signal
import unittest
import warnings
from unittest import mock

from support import CLOSE, TestCase, error
from test_watch import event, put, reset

from quorate import AccessDeniedError, InvalidArgumentError, Quorate, UnavailableError

OPENED = event("opened", 1, header={"membersIndex": 0, "stalenessMs": 0})


def state(cache):
    found = cache.resolve()
    return [instance.id for instance in found], found.stale


@mock.patch("quorate.watch._CONNECT_INTERVAL", 0.05)
class Cache(TestCase):
    def cache(self, member, timeout=5, **arguments):
        cache = Quorate(member.address, timeout=timeout).cache("web", **arguments)
        self.addCleanup(cache.close)
        return cache

    def scripted(self):
        """Returns a member, and the queue of its events. None ends a connection."""
        events = queue.Queue()

        def respond(call):
            yield from iter(events.get, None)
            yield event("ended", 1)

        return self.member(respond), events.put

    def test_moves_from_a_member_without_a_quorum_and_keeps_its_list_if_no_member_has_one(self):
        ended = event("ended", 1, **error("NO_QUORUM", True))
        refusal = 503, error("NO_QUORUM", True)
        first = self.member(lambda _: refusal if first.calls[1:] else [OPENED + reset(1, "a"), ended])
        second = self.member(lambda _: refusal if second.calls[1:] else [OPENED + put(2, "b"), ended])
        with self.assertLogs("quorate", "WARNING") as logs:
            cache = Quorate([first.address, second.address], timeout=1).cache("web")
            self.addCleanup(cache.close)
            self.eventually(lambda: any("NO_QUORUM" in line for line in logs.output), "refusal by all members")
        self.assertEqual(second.calls[0].headers["Last-Event-ID"], "1-1")
        self.assertEqual(state(cache), (["a", "b"], True))

    def test_list_is_stale_from_a_disconnect_until_the_next_confirmation(self):
        member, send = self.scripted()
        send(OPENED + reset(1, "a"))
        cache = self.cache(member)
        self.assertEqual(state(cache), (["a"], False))
        send(None)
        self.eventually(lambda: state(cache) == (["a"], True), "stale list")
        send(OPENED + put(2, "b"))
        self.eventually(lambda: state(cache) == (["a", "b"], True), "change without a confirmation")
        send(event("progress", 2, stalenessMs=5))
        self.eventually(lambda: state(cache) == (["a", "b"], False), "current list")

    def test_member_without_a_quorum_makes_the_list_stale_and_then_too_old(self):
        member, send = self.scripted()
        send(OPENED + reset(1, "a") + event("progress", 1, stalenessMs=20_000))
        cache = self.cache(member, max_age=100)
        self.eventually(lambda: state(cache) == (["a"], True), "stale list")
        self.assertGreaterEqual(cache.resolve().age, 20)
        send(event("progress", 1, stalenessMs=101_000))
        with self.assertRaisesRegex(UnavailableError, "max_age"):
            self.eventually(lambda: not cache.resolve(), "an error")

    @mock.patch("quorate.watch._STALENESS_MAX", 0)
    def test_watch_leaves_a_member_without_a_quorum(self):
        first = self.member([reset(1, "a"), event("progress", 1, stalenessMs=20_000)])
        second = self.member([put(2, "b")])
        with Quorate([first.address, second.address]).cache("web") as cache:
            self.eventually(lambda: len(cache.resolve()) == 2, "change from the second member", 8)

    def test_error_is_raised_until_the_first_list_arrives(self):
        for failure, expected in (
            (CLOSE, UnavailableError),
            ((403, error("PERMISSION_DENIED", False)), AccessDeniedError),
        ):
            responses = [failure]
            cache = self.cache(self.member(lambda call, responses=responses: responses[-1]), timeout=0.5)
            with self.assertRaises(expected):
                cache.resolve()
            responses.append([OPENED, reset(1, "a")])
            self.eventually(lambda cache=cache: cache._feed.snapshot, "first list")
            self.assertEqual(state(cache), (["a"], False))

    def test_caller_cannot_change_the_cached_list(self):
        cache = self.cache(self.member([OPENED, reset(1, "a")]))
        cache.resolve().clear()
        self.assertEqual(len(cache.resolve()), 1)
        cache.close()
        with self.assertRaisesRegex(InvalidArgumentError, "closed"):
            cache.resolve()

    def test_dropped_cache_closes_its_connection(self):
        def respond(call):
            yield OPENED + reset(1)
            while True:
                yield b": comment\n"

        member = self.member(respond)
        Quorate(member.address).cache("web").resolve()
        self.eventually(lambda: member._connections[0].fileno() < 0, "closed connection")

    @unittest.skipUnless(hasattr(os, "fork"), "this system has no fork")
    def test_forked_process_follows_changes(self):
        member = self.member(lambda call: [OPENED, reset(len(member.calls), "ab"[len(member.calls) - 1])])
        cache = self.cache(member)
        self.assertEqual(state(cache), (["a"], False))
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)
            child = os.fork()
        if child == 0:
            try:
                signal.alarm(30)
                self.eventually(lambda: state(cache) == (["b"], False), "list of the second connection")
                os._exit(0)
            finally:
                os._exit(1)
        self.assertEqual(os.waitpid(child, 0)[1], 0)
        self.assertEqual(state(cache), (["a"], False))
