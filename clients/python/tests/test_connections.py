"""The number of open connections, and clients behind a load balancer."""

import threading
from concurrent.futures import ThreadPoolExecutor

from support import CLOSE, SILENCE, TestCase, error

from quorate import OutcomeUnknownError, Quorate, UnavailableError
from quorate.connections import IDLE_MAX


def open_connections(member):
    return sum(connection.fileno() >= 0 for connection in member._connections)


class Connections(TestCase):
    def test_requests_that_cannot_be_repeated_keep_one_connection(self):
        member = self.member({})
        registry = Quorate(member.address)
        for method in ["POST", "PATCH"] * 4:
            registry.request(method, "/v1/batch", {})
        self.eventually(lambda: open_connections(member) == 1, "one open connection")

    def test_idle_connections_are_limited_after_a_burst(self):
        count = IDLE_MAX + 4
        arrived = threading.Semaphore(0)
        release = threading.Event()

        def respond(call):
            arrived.release()
            release.wait(20)
            return {}

        member = self.member(respond)
        registry = Quorate(member.address, timeout=60)
        with ThreadPoolExecutor(count) as pool:
            for _ in range(count):
                pool.submit(registry.request, "GET", "/v1/services")
                self.assertTrue(arrived.acquire(timeout=20))
            release.set()
        self.eventually(lambda: open_connections(member) < count, "closed connections")

    def test_write_whose_idle_connection_fails_may_have_had_an_effect(self):
        responses = iter([{}, CLOSE, (409, error("STALE_GENERATION", False))])
        registry = Quorate(self.member(lambda _: next(responses)).address)
        registry.request("GET", "/v1/services")
        with self.assertRaises(OutcomeUnknownError):
            registry.request("PUT", "/v1/services/web/instances/a", {"ifRevision": 0})

    def test_write_is_not_sent_on_an_idle_connection_that_the_member_has_closed(self):
        member = self.member({})
        registry = Quorate(member.address, timeout=0.5)
        registry.request("GET", "/v1/services")
        member.stop()
        with self.assertRaises(UnavailableError):
            registry.request("PUT", "/v1/services/web/instances/a", {})

    def test_member_that_lost_a_write_is_tried_last_by_the_next_write(self):
        first, second = self.member(CLOSE), self.member({})
        registry = Quorate([first.address, second.address])
        with self.assertRaises(OutcomeUnknownError):
            registry.request("POST", "/v1/batch", {})
        registry.request("POST", "/v1/batch", {})
        self.assertEqual((len(first.calls), len(second.calls)), (1, 1))


class Balancer(TestCase):
    """The client reaches the given address, and the three discovered addresses are silent."""

    def setUp(self):
        self.silent = [self.member(SILENCE) for _ in range(3)]
        self.failures = []
        self.registry = Quorate(self.member(self.respond).address, timeout=1.5)
        self.registry.resolve("web")

    def respond(self, call):
        if call.path == "/v1/members":
            return {"members": [{"clientAddress": member.address} for member in self.silent]}
        if self.failures:
            return self.failures.pop()
        return {"header": {"epoch": 1, "revision": 1, "membersIndex": 7, "stalenessMs": 0}, "instances": []}

    def test_balancer_is_tried_again_after_one_silent_member_and_then_preferred(self):
        self.failures = [(502, {})]
        for _ in range(3):
            self.assertEqual(self.registry.resolve("web"), [])
        self.assertEqual([len(member.calls) for member in self.silent], [1, 0, 0])
