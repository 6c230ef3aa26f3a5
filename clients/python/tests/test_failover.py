"""Fail-over between members, and which requests are repeated."""

import threading
import socket
import time
import unittest
from unittest import mock

from support import CLOSE, SILENCE, Call, TestCase, error, instance, unused_address

from quorate import OutcomeUnknownError, Quorate, QuorateError, UnavailableError


def resolved(call: Call) -> object:
    return {"instances": [instance("a")]}


class FailOver(TestCase):
    def test_request_goes_to_next_member_after_refused_connection(self) -> None:
        member = self.member(resolved)
        registry = Quorate(f"{unused_address()},{member.address}")
        self.assertEqual(registry.resolve("web")[0].id, "a")

    def test_request_goes_to_next_member_after_retryable_error(self) -> None:
        first = self.member((503, error("NO_LEADER", True)))
        second = self.member(resolved)
        registry = Quorate([first.address, second.address])
        registry.resolve("web")
        registry.resolve("web")
        self.assertEqual((len(first.calls), len(second.calls)), (1, 2), "a failed member must be tried last")

    def test_rebalancing_spreads_clients_over_the_current_members(self) -> None:
        members = [self.member(resolved), self.member(resolved), self.member({"header": {"stalenessMs": 60_000}})]
        chosen = set()
        with mock.patch("quorate.freshness.start_thread", lambda target, member: target(member)):
            for _ in range(60):
                cluster = Quorate([member.address for member in members])._cluster
                cluster._move_at = 0
                cluster.rebalance({})
                chosen.add(str(cluster.members()[0]))
        self.assertEqual(chosen, {member.address for member in members[:2]})

    def test_silent_member_does_not_use_up_the_timeout(self) -> None:
        first, second = self.member(SILENCE), self.member(resolved)
        self.assertEqual(len(Quorate([first.address, second.address], timeout=3).resolve("web")), 1)

    def test_connection_is_reset_after_a_timeout(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as server:
            registry = Quorate(f"127.0.0.1:{server.getsockname()[1]}", timeout=0.5)
            self.assertRaises(OutcomeUnknownError, registry.request, "POST", "/v1/batch", {})
            with server.accept()[0] as accepted, self.assertRaises(ConnectionResetError):
                while accepted.recv(4096):
                    pass

    def test_other_error_is_raised_without_another_attempt(self) -> None:
        first = self.member((409, error("ALREADY_EXISTS", False)))
        second = self.member({})
        with self.assertRaises(QuorateError) as raised:
            Quorate([first.address, second.address]).register("web", "10.0.0.5", 8080)
        self.assertEqual(raised.exception.reason, "ALREADY_EXISTS")
        self.assertFalse(raised.exception.retryable)
        self.assertEqual(second.calls, [])

    def test_write_with_unknown_outcome_is_repeated_only_if_safe(self) -> None:
        for method, is_repeated in ("PUT", True), ("DELETE", True), ("POST", False), ("PATCH", False):
            for response in CLOSE, (504, error("OUTCOME_UNKNOWN", False)), (502, {}):
                with self.subTest(method=method, response=response):
                    first, second = self.member(response), self.member({})
                    registry = Quorate([first.address, second.address])
                    if is_repeated:
                        registry.request(method, "/v1/guards", {})
                    else:
                        with self.assertRaises(OutcomeUnknownError):
                            registry.request(method, "/v1/guards", {})
                    self.assertEqual(len(second.calls), int(is_repeated))

    def test_rejected_repetition_has_unknown_outcome_unless_the_catalog_rejected_it(self) -> None:
        def repeat(response: object) -> object:
            registry = Quorate([self.member(CLOSE).address, self.member(response).address])
            return registry.request("POST", "/v1/batch", {"key": {"leaseId": 5, "sequence": 1}})

        lapsed, stale = error("LEASE_NOT_FOUND", False), error("STALE_GENERATION", False)
        self.assertRaises(OutcomeUnknownError, repeat, (404, lapsed))
        self.assertRaises(OutcomeUnknownError, repeat, {"outcomes": [{"done": {}}, {"failed": lapsed}]})
        self.assertRaisesRegex(QuorateError, r"\[STALE_GENERATION\]", repeat, (409, stale))
        self.assertEqual(repeat({"outcomes": [{"failed": stale}]})["outcomes"], [{"failed": stale}])

    def test_rejected_repetition_without_a_key_has_unknown_outcome_unless_a_delete_finds_nothing(self) -> None:
        for method, reason, expected in (
            ("PUT", "STALE_GENERATION", "OUTCOME_UNKNOWN"),
            ("PUT", "NOT_FOUND", "OUTCOME_UNKNOWN"),
            ("DELETE", "STALE_GENERATION", "OUTCOME_UNKNOWN"),
            ("DELETE", "NOT_FOUND", "NOT_FOUND"),
            ("DELETE", "LEASE_NOT_FOUND", "LEASE_NOT_FOUND"),
        ):
            with self.subTest(method=method, reason=reason):
                registry = Quorate([self.member(CLOSE).address, self.member((409, error(reason, False))).address])
                with self.assertRaises(QuorateError) as raised:
                    registry.request(method, "/v1/services/web/instances/a", {"ifRevision": 0})
                self.assertEqual(raised.exception.reason, expected)

    def test_unreachable_cluster_raises_retryable_error_at_the_deadline(self) -> None:
        address = unused_address()
        began = time.monotonic()
        with self.assertRaises(UnavailableError) as raised:
            Quorate(address, timeout=0.5).resolve("web")
        self.assertLess(time.monotonic() - began, 5)
        self.assertTrue(raised.exception.retryable)
        self.assertIn(address, str(raised.exception))

    def test_attempt_that_the_deadline_cuts_short_does_not_hide_the_cause(self) -> None:
        silent_from = time.monotonic() + 5
        member = self.member(lambda _: SILENCE if time.monotonic() > silent_from else (503, error("NO_QUORUM", True)))
        with self.assertRaises(UnavailableError) as raised:
            Quorate(member.address, timeout=6).resolve("web")
        self.assertEqual(raised.exception.reason, "NO_QUORUM")

    def test_write_without_any_response_has_unknown_outcome(self) -> None:
        member = self.member(CLOSE)
        with self.assertRaises(OutcomeUnknownError):
            Quorate(member.address, timeout=0.5).request("PUT", "/v1/guards", {})

    def test_one_address_is_enough_after_the_first_request(self) -> None:
        second = self.member(resolved)

        def respond(call: Call) -> object:
            if call.path == "/v1/members":
                return {"members": [{"clientAddress": first.address}, {"clientAddress": second.address}]}
            return {"header": {"epoch": 1, "revision": 1, "membersIndex": 7, "stalenessMs": 0}, "instances": []}

        first = self.member(respond)
        registry = Quorate(first.address)
        self.assertEqual(registry.resolve("web"), [])
        first.stop()
        self.assertEqual(len(registry.resolve("web")), 1)

    def test_connection_is_reused_and_replaced_after_the_member_closed_it(self) -> None:
        connections = set()

        def respond(call: Call) -> object:
            connections.add(threading.get_ident())
            return CLOSE if len(member.calls) == 3 else {}

        # The server has one thread for each connection.
        member = self.member(respond)
        registry = Quorate(member.address)
        for _ in range(2):
            registry.request("GET", "/v1/services")
        self.assertEqual(len(connections), 1)
        registry.request("GET", "/v1/services")
        self.assertEqual(len(member.calls), 4)

    def test_reads_include_own_writes_also_after_a_restore(self) -> None:
        def respond(call: Call) -> object:
            if "consistency.atLeast.revision" in call.query and call.query["consistency.atLeast.epoch"] == ["1"]:
                return 412, error("EPOCH_MISMATCH", False)
            return {"instances": [], "header": {"epoch": 1, "revision": 5, "membersIndex": 0, "stalenessMs": 0}}

        member = self.member(respond)
        registry = Quorate(member.address)
        registry.request("PUT", "/v1/guards", {})
        self.assertEqual(registry.resolve("web"), [])
        self.assertEqual(member.calls[1].query["consistency.atLeast.revision"], ["5"])
        self.assertEqual(member.calls[2].query, {"consistency": ["stale"]})

    def test_threads_share_a_client(self) -> None:
        member = self.member(resolved)
        registry = Quorate(member.address)
        found: list[str] = []

        def resolve() -> None:
            for _ in range(20):
                found.extend(instance.id for instance in registry.resolve("web"))

        threads = [threading.Thread(target=resolve) for _ in range(8)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.assertEqual(len(found), 160)


if __name__ == "__main__":
    unittest.main()
