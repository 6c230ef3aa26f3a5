"""Requests at a leader that hangs."""

import asyncio
import itertools
import json
import socket
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from unittest import mock

from support import SILENCE, TestCase, error, instance

from quorate import AsyncQuorate, OutcomeUnknownError, Quorate
from quorate.cancellation import Scope

# A timeout that no test reaches, and a wait that is long enough for any event on a busy machine.
NEVER = 3600
SOON = 20
KEYED = {"key": {"leaseId": 5, "sequence": 8}}


class HangingLeader(TestCase):
    def setUp(self):
        self.hangs = False
        # The cluster, term and leader that each member reports.
        self.reports = [("ours", 1, 0)] * 3
        self.members = [self.member(lambda call, index=index: self.respond(index, call)) for index in range(3)]
        self.addresses = [member.address for member in self.members]

    def respond(self, index, call):
        if index == 0 and self.hangs:
            return SILENCE
        if index == 1 and call.method == "PUT" and call.body.get("forwarded"):
            self.elect(1)
            return 504, error("OUTCOME_UNKNOWN", False)
        cluster, term, leader = self.reports[index]
        header = {"clusterId": cluster, "epoch": 1, "revision": 1, "membersIndex": 0, "memberId": index + 1}
        header["stalenessMs"] = 0
        header |= {"term": term, "leaderId": leader + 1, "leaderAddress": self.addresses[leader]}
        if call.path == "/v1/watch":
            reset = {"epoch": 1, "revision": 1, "more": False, "instances": [instance(f"from-{index}")]}
            return [f"event: reset\ndata: {json.dumps(reset)}\n\n".encode()]
        return {"header": header, "instances": []}

    def connect(self, endpoints=None):
        """Returns a client that has received a response from the leader, which then hangs."""
        registry = Quorate(endpoints or self.addresses, timeout=NEVER)
        registry.resolve("web")
        self.hangs = True
        return registry

    def elect(self, leader=2):
        self.reports[1:] = [("ours", 2, leader)] * 2

    def start(self, call, *arguments):
        """Runs a call in a thread until the end of the test."""
        pool, scope = ThreadPoolExecutor(1), Scope()
        self.addCleanup(pool.shutdown, wait=False)
        self.addCleanup(scope.cancel)
        return pool.submit(scope.run, lambda: call(*arguments))

    def writes(self):
        return [len(member.received("POST")) for member in self.members]

    def probes(self):
        return sum(call.path == "/v1/status" for member in self.members for call in member.calls)

    def test_requests_that_are_not_overdue_cause_no_probe(self):
        registry = self.connect()
        with mock.patch("quorate.leader._PATIENCE", NEVER), self.assertRaises(OutcomeUnknownError):
            registry._cluster.request("POST", "/v1/batch", body={}, timeout=1.5)
        self.assertEqual(self.probes(), 0)

    def test_write_with_a_key_is_repeated_after_the_election(self):
        registry = self.connect()
        write = self.start(registry.request, "POST", "/v1/batch", KEYED)
        self.eventually(lambda: self.probes() >= 3, "probes")
        self.assertEqual(self.writes(), [1, 0, 0], "repeated before the election")
        self.elect()
        write.result(SOON)
        self.assertEqual([call.body for member in self.members for call in member.received("POST")], [KEYED] * 2)
        self.start(registry.request, "POST", "/v1/batch", KEYED).result(SOON)
        self.assertEqual(self.writes()[0], 1, "the client returned to the former leader")

    def test_asyncio_call_is_repeated_after_the_election(self):
        async def run():
            registry = AsyncQuorate(self.addresses, timeout=NEVER)
            await registry.resolve("web")
            self.hangs = True
            self.elect()
            return await asyncio.wait_for(registry.resolve("web"), SOON)

        self.assertEqual(asyncio.run(run()), [])

    def test_write_without_a_key_stays_pending_but_later_writes_go_to_another_member(self):
        registry = self.connect()
        write = self.start(registry.request, "POST", "/v1/batch", {"first": True})
        self.eventually(lambda: self.writes()[0], "the write")
        self.elect()
        self.eventually(lambda: not repr(registry).startswith(f"<Quorate {self.addresses[0]},"), "another member")
        self.start(registry.request, "POST", "/v1/batch", {}).result(SOON)
        self.assertFalse(write.done())
        self.members[0].stop()
        self.assertIsInstance(write.exception(SOON), OutcomeUnknownError)
        self.assertEqual([call.body for member in self.members[1:] for call in member.received("POST")], [{}])

    def test_put_without_a_key_stays_at_the_leader_that_received_it(self):
        registry = self.connect()
        self.elect()
        write = self.start(registry.request, "PUT", "/v1/guards", {})
        self.eventually(lambda: not repr(registry).startswith(f"<Quorate {self.addresses[0]},"), "another member")
        # This attempt lasts many times as long as the first one needs to notice the election.
        with self.assertRaises(OutcomeUnknownError):
            Quorate(self.addresses[0], timeout=1.5).request("POST", "/v1/batch", {})
        self.assertEqual([len(member.received("PUT")) for member in self.members], [1, 0, 0])
        self.members[0].stop()
        write.result(SOON)

    def test_client_of_a_follower_that_is_elected_avoids_the_former_leader(self):
        registry = self.connect([self.addresses[index] for index in (1, 0, 2)])
        self.start(registry.request, "PUT", "/v1/guards", {"forwarded": True}).result(SOON)
        self.start(registry.request, "PUT", "/v1/guards", {}).result(SOON)
        self.assertEqual(self.members[0].calls, [])

    def test_write_without_a_key_leaves_a_leader_that_accepts_no_connection(self):
        registry, connect, ended = self.connect(), HTTPConnection.connect, threading.Event()
        self.addCleanup(ended.set)

        def drop_packets(connection):
            if f"{connection.host}:{connection.port}" == self.addresses[0]:
                ended.wait()
                raise TimeoutError
            connect(connection)

        self.elect()
        with mock.patch.object(HTTPConnection, "connect", drop_packets):
            self.start(registry.request, "POST", "/v1/batch", {}).result(SOON)
        self.assertEqual((self.writes()[0], sum(self.writes())), (0, 1))

    def test_slow_leader_gets_no_duplicate_after_its_reelection_or_an_election_in_another_cluster(self):
        registry = self.connect()
        self.reports[1:] = ("ours", 2, 0), ("other", 9, 2)
        self.start(registry.request, "POST", "/v1/batch", KEYED)
        self.eventually(lambda: self.probes() >= 8, "probes")
        self.assertEqual(self.writes(), [1, 0, 0])

    def test_pending_writes_share_their_probes(self):
        registry = self.connect()
        with mock.patch.multiple("quorate.leader", _INTERVAL=NEVER, _SLOW_INTERVAL=NEVER):
            for count in range(1, 4):
                self.start(registry.request, "POST", "/v1/batch", KEYED)
                self.eventually(lambda count=count: self.writes()[0] == count and self.probes(), "a probe")
            # This attempt is overdue long before it times out, and so are the earlier ones.
            with self.assertRaises(OutcomeUnknownError):
                registry._cluster.request("POST", "/v1/batch", body={}, timeout=1.5)
        self.assertEqual(self.probes(), 1)

    def test_write_through_a_load_balancer_moves_to_another_connection(self):
        # The first probe reaches the member that hangs, too.
        backends, create = itertools.cycle([0, 0, 1, 2]), socket.create_connection

        def balance(_, *arguments):
            host, port = self.addresses[next(backends)].split(":")
            return create((host, int(port)), *arguments)

        with mock.patch("socket.create_connection", balance):
            registry = self.connect("balancer.example:7300")
            self.elect()
            self.start(registry.request, "POST", "/v1/batch", KEYED).result(SOON)
        self.assertEqual((self.writes()[0], sum(self.writes())), (1, 2))

    @mock.patch("quorate.watch._SILENCE_MAX", NEVER)
    def test_watch_leaves_a_hanging_leader_with_a_write(self):
        registry = Quorate(self.addresses, timeout=NEVER)
        registry.resolve("web")
        with registry.watch("web") as watch:
            self.assertEqual(next(watch)[0].id, "from-0")
            self.hangs = True
            self.start(registry.request, "POST", "/v1/batch", KEYED)
            self.eventually(lambda: self.probes() >= 2, "probes")
            self.elect()
            self.assertNotEqual(self.start(next, watch).result(SOON)[0].id, "from-0")


if __name__ == "__main__":
    unittest.main()
