"""Keys and locks with scripted members: lost responses, parts of transactions, and the time of a loss."""

import base64
import inspect
import itertools
import queue
import threading
from unittest import mock

from support import CLOSE, SILENCE, TestCase, error
from test_cache import OPENED
from test_watch import event

from quorate import (
    AccessDeniedError,
    AsyncKeys,
    ConditionFailedError,
    InvalidArgumentError,
    Keys,
    LockHeldError,
    NotPropagatedError,
    OutcomeUnknownError,
    Quorate,
    Transaction,
    UnavailableError,
    leases,
)

GRANT, RENEW, LOCK, KEY = "/v1/strict-leases", "/v1/leases/renew", "/v1/locks/_", "/v1/keys/_"
WRITTEN = {"revision": 7, "changed": 1, "skipped": 0, "token": 7}
LIVE = {"renewed": [{"state": "live"}]}
LEASE_NOT_FOUND = 404, error("LEASE_NOT_FOUND", False)
HELD = 409, error("ALREADY_EXISTS", False)


def entry(key, value=b"", deleted=False):
    fields = {"flags": 0, "revision": 1, "createRevision": 1, "holder": None, "writtenAtMs": None}
    encoded = base64.b64encode(value).decode()
    return {"key": key, "value": encoded, "deleted": deleted, "author": "", "comment": "", **fields}


def bodies(member, path, method=None):
    return [call.body for call in member.calls if call.path == path and method in (None, call.method)]


class Scripted(TestCase):
    def setUp(self):
        self.paused = 0
        clock = leases.now
        patch = mock.patch.multiple(leases, now=lambda: clock() + self.paused, _CLOCK_INTERVAL=0.02)
        patch.start()
        self.addCleanup(patch.stop)

    def keys(self, script, timeout=60):
        """`script` has the first responses for each path, or functions that return them. Later requests succeed."""
        ids = itertools.count(1)
        pending = {path: iter(responses) for path, responses in script.items()}

        def respond(call):
            usual = {"leaseId": next(ids)} if call.path == GRANT else LIVE if call.path == RENEW else WRITTEN
            response = next(pending.get(call.path, iter(())), usual)
            return response() if callable(response) else response

        member = self.member(respond)
        return member, Quorate(member.address, timeout=timeout).keys()


class Writes(Scripted):
    def request_keys(self, member):
        return [tuple(body["requestKey"].values()) for body in bodies(member, KEY)]

    def test_lost_response_is_repeated_with_the_same_request_key(self):
        member, keys = self.keys({KEY: [CLOSE]})
        keys.put("a", "1")
        keys.delete("a")
        self.assertEqual(self.request_keys(member), [(1, 1, 1), (1, 1, 1), (1, 2, 2)])

    def test_write_in_flight_is_not_acknowledged_by_a_later_one(self):
        member, keys = self.keys({KEY: [lambda: keys.put("b", "2") and WRITTEN]})
        keys.put("a", "1")
        self.assertEqual(self.request_keys(member), [(1, 1, 1), (1, 2, 1)])

    def test_ended_lease_is_replaced_once(self):
        member, keys = self.keys({KEY: [LEASE_NOT_FOUND]})
        keys.put("a", "1")
        self.assertEqual(self.request_keys(member), [(1, 1, 1), (2, 1, 1)])
        member, keys = self.keys({KEY: itertools.repeat(LEASE_NOT_FOUND)})
        with self.assertRaisesRegex(Exception, "LEASE_NOT_FOUND"):
            keys.put("a", "1")

    def test_write_with_an_unknown_outcome_gets_no_other_request_key(self):
        member, keys = self.keys({KEY: [CLOSE, LEASE_NOT_FOUND]})
        with self.assertRaises(OutcomeUnknownError):
            keys.put("a", "1")
        self.assertEqual(set(self.request_keys(member)), {(1, 1, 1)})

    def test_retained_rejection_is_the_outcome_of_a_lost_response(self):
        _, keys = self.keys({KEY: [CLOSE, (412, error("STALE_GENERATION", False))]})
        with self.assertRaises(ConditionFailedError):
            keys.put("a", "1", if_revision=3)

    def test_lease_that_would_lapse_during_a_write_is_replaced(self):
        member, keys = self.keys({})
        keys.put("a", "1")
        self.paused = 61
        keys.put("a", "2")
        self.assertEqual(self.request_keys(member), [(1, 1, 1), (2, 1, 1)])

    def test_lost_grant_means_that_the_write_had_no_effect(self):
        member, keys = self.keys({GRANT: itertools.repeat(CLOSE)}, timeout=0.3)
        with self.assertRaises(UnavailableError):
            keys.put("a", "1")
        self.assertEqual(bodies(member, KEY), [])

    def test_failed_wait_reports_that_the_write_has_taken_effect(self):
        laggard = {"memberId": 2, "session": None, "problem": "no response"}
        lagging = {**WRITTEN, "propagation": {"laggardCount": 1, "laggards": [laggard]}}
        for response, problem in (lagging, "member 2: no response"), (LEASE_NOT_FOUND, "LEASE_NOT_FOUND"):
            member, keys = self.keys({KEY: [WRITTEN, response]})
            with self.assertRaisesRegex(NotPropagatedError, f"has taken effect.*{problem}"):
                keys.put("a", "1", wait=3)
            self.assertEqual(self.request_keys(member), [(1, 1, 1)] * 2)
            self.assertEqual(bodies(member, KEY)[1]["propagate"], {"timeoutMs": 3000})

    def test_invalid_arguments_send_nothing(self):
        member, keys = self.keys({})
        calls = [
            lambda: keys.get(""),
            lambda: keys.get("a", revision=0),
            lambda: keys.list(None),
            lambda: keys.put("a", 8080),
            lambda: keys.put("a", "1", token=0),
            lambda: keys.put("a", "1", wait=601),
            lambda: keys.delete_prefix("app"),
            lambda: keys.purge(),
            lambda: keys.rollback("a", prefix="a", revision=1),
            lambda: keys.lock("a", ttl=0),
            lambda: keys.lock("a", timeout=-1),
            lambda: Transaction().delete_prefix(""),
            lambda: Transaction().require("a"),
        ]
        for index, call in enumerate(calls):
            with self.subTest(index), self.assertRaises(InvalidArgumentError):
                call()
        self.assertEqual(member.calls, [])

    def test_asyncio_has_every_method_with_the_same_parameters(self):
        for name in (name for name in vars(Keys) if not name.startswith("_")):
            blocking, other = (inspect.signature(getattr(kind, name)).parameters for kind in (Keys, AsyncKeys))
            self.assertEqual(blocking, other, name)


@mock.patch("quorate.watch._CONNECT_INTERVAL", 0.05)
class Cache(TestCase):
    def test_incomplete_transactions_are_never_visible(self):
        events = queue.Queue()

        def respond(call):
            yield from iter(events.get, None)
            yield event("ended", 1)

        def state():
            snapshot = cache.snapshot()
            return {key: found.value for key, found in snapshot.items()}, snapshot.stale

        member = self.member(respond)
        events.put(OPENED + event("reset", 1, part=0, entries=[entry("a", b"1"), entry("b", b"1")]))
        with Quorate(member.address).keys().cache("") as cache:
            first = cache.snapshot()
            events.put(event("batch", 2, part=0, more=True, entries=[entry("a", b"2")]))
            events.put(None)
            self.eventually(lambda: state() == ({"a": b"1", "b": b"1"}, True), "stale state without the first part")
            events.put(OPENED + event("batch", 2, part=0, more=True, entries=[entry("a", b"2")]))
            events.put(event("batch", 2, part=1, entries=[entry("b", deleted=True)]))
            events.put(event("progress", 2, stalenessMs=4000))
            self.eventually(lambda: state() == ({"a": b"2"}, False), "whole transaction")
            self.assertGreaterEqual(cache.snapshot().age, 4)
            self.assertEqual(member.calls[1].headers["Last-Event-ID"], "1-1")
            events.put(event("batch", 3, part=0, more=True, entries=[entry("discarded")]))
            events.put(event("reset", 4, part=0, entries=[entry("c", b"4")]))
            self.eventually(lambda: state()[0] == {"c": b"4"}, "new state without the incomplete batch")
            self.assertEqual(list(first), ["a", "b"])


class Locks(Scripted):
    def test_lock_is_not_held_right_after_a_pause(self):
        lost = threading.Event()
        _, keys = self.keys({})
        with keys.lock("a", ttl=600, on_lost=lost.set) as lock:
            self.assertFalse(lock.wait_lost(0))
            self.paused = 600
            self.assertFalse(lock.held)
            self.assertTrue(lost.wait(20))

    def test_ttl_counts_from_sending_the_grant(self):
        def slow_grant():
            self.paused = 100
            return {"leaseId": 1}

        _, keys = self.keys({GRANT: [slow_grant], RENEW: itertools.repeat(SILENCE)})
        with keys.lock("a", ttl=600) as lock:
            self.paused = 500
            self.assertTrue(lock.held)
            self.paused = 600
            self.assertFalse(lock.held)

    def test_ttl_counts_from_sending_the_renewal_and_the_loss_is_reported_while_a_renewal_hangs(self):
        def slow_renewal():
            self.paused = 500
            return LIVE

        lost = threading.Event()
        member, keys = self.keys({RENEW: [slow_renewal, SILENCE]})
        with keys.lock("a", ttl=600, on_lost=lost.set) as lock:
            self.paused = 200
            self.eventually(lambda: len(bodies(member, RENEW)) == 2, "second renewal")
            self.paused = 700
            self.assertTrue(lock.held)
            self.paused = 800
            self.assertTrue(lost.wait(20))

    def test_renewal_that_is_acknowledged_too_late_does_not_restore_the_lock(self):
        def late_renewal():
            self.paused = 600
            return LIVE

        _, keys = self.keys({RENEW: [late_renewal]})
        with keys.lock("a", ttl=600) as lock:
            self.paused = 200
            self.assertTrue(lock.wait_lost(20))
            self.assertFalse(lock.held)

    def test_unknown_lease_loses_the_lock_before_its_ttl(self):
        _, keys = self.keys({RENEW: [{"renewed": [{"state": "unknown"}]}]})
        with keys.lock("a", ttl=600) as lock:
            self.paused = 200
            self.assertTrue(lock.wait_lost(20))

    def test_lease_that_is_lost_while_waiting_is_replaced(self):
        def late_acquisition():
            self.paused = 600
            return {**WRITTEN, "token": 5}

        member, keys = self.keys({LOCK: [HELD, CLOSE, LEASE_NOT_FOUND, late_acquisition]})
        with keys.lock("a", ttl=600) as lock:
            self.assertEqual((lock.held, lock.token), (True, 7))
        self.assertEqual([body["leaseId"] for body in bodies(member, LOCK, "PUT")], [1, 1, 1, 2, 3])
        deleted = [call.body["token"] if call.body else call.path for call in member.received("DELETE")]
        self.assertEqual(deleted, ["/v1/leases/1", 5, "/v1/leases/2", 7, "/v1/leases/3"])

    def test_failed_acquisition_revokes_its_lease(self):
        denied = 403, error("PERMISSION_DENIED", False)
        for responses, timeout, kind in ([CLOSE, HELD], 0, LockHeldError), ([denied], None, AccessDeniedError):
            member, keys = self.keys({LOCK: responses})
            with self.assertRaises(kind):
                keys.lock("a", timeout=timeout)
            self.assertEqual([call.path for call in member.received("DELETE")], ["/v1/leases/1"])

    def test_failed_release_leaves_the_lease_to_lapse(self):
        member, keys = self.keys({LOCK: [WRITTEN, (500, error("INTERNAL", False))]})
        with self.assertLogs("quorate", "WARNING"), keys.lock("a") as lock:
            pass
        self.assertFalse(lock.held)
        self.assertEqual([call.path for call in member.received("DELETE")], [LOCK])
