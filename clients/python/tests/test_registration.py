"""Registrations: renewals, expired leases, changes and the end."""

import threading
import unittest
from typing import Any

import support
from support import CLOSE, SILENCE, Call, Member, TestCase, error, key

from quorate import InvalidArgumentError, Quorate, QuorateError


class Registration(TestCase):
    """The members in these tests have one registration, with the current generation as its lease."""

    def setUp(self) -> None:
        self.generation = 0
        self.lease_state = "live"
        self.found: Any = (404, error("NOT_FOUND", False))

    def respond(self, call: Call) -> object:
        if call.method == "PUT":
            self.generation += 1
            self.lease_state = "live"
            return {"generation": self.generation, "leaseId": self.generation}
        if call.path == "/v1/leases/renew":
            return {"renewed": [{"state": self.lease_state}]}
        return self.found if call.method == "GET" else {}

    def wait_for(self, member: Member, method: str, count: int) -> Call:
        self.eventually(lambda: len(member.received(method)) >= count, f"{count} requests {method}")
        return member.received(method)[count - 1]

    def test_registers_renews_and_deregisters(self) -> None:
        member = self.member(self.respond)
        with Quorate(member.address).register("web", "::1", 8080, id="a/ü", ttl=0.6, tags=["b"], metadata={"c": "ü"}):
            registered = self.wait_for(member, "PUT", 1)
            self.assertEqual(registered.path, "/v1/namespaces/default/services/web/instances/a%2F%C3%BC")
            self.assertEqual(registered.body["endpoints"], [{"address": "::1", "port": 8080, "protocol": ""}])
            self.assertEqual((registered.body["tags"], registered.body["metadata"]), (["b"], {"c": "ü"}))
            self.assertEqual(registered.body["ttlMs"], 600)
            self.assertTrue(registered.body["owner"] and registered.body["incarnation"])
            self.assertEqual(self.wait_for(member, "RENEW", 2).body, {"leaseIds": [1]})
        self.assertEqual(member.received("DELETE")[0].body, {"generation": 1, "key": key(1, 1)})
        self.assertEqual(len(member.received("PUT")), 1)

    def test_error_of_the_first_registration_is_raised(self) -> None:
        member = self.member((400, error("INVALID_ARGUMENT", False)))
        with self.assertRaises(InvalidArgumentError):
            Quorate(member.address).register("web", "0.0.0.0", 8080)

    def test_registers_again_when_the_lease_is_gone(self) -> None:
        member = self.member(self.respond)
        with Quorate(member.address).register("web", "10.0.0.5", 8080, ttl=0.6) as registration:
            registration.update(tags=["new"])
            self.lease_state = "unknown"
            again = self.wait_for(member, "PUT", 2)
            self.assertEqual((again.body["tags"], again.body["takeover"]), (["new"], False))
            self.eventually(lambda: member.received("RENEW")[-1].body == {"leaseIds": [2]}, "renewal of the new lease")
        self.assertEqual(member.received("DELETE")[0].body, {"generation": 2, "key": key(2, 2)})

    def test_update_is_kept_if_it_is_made_during_another_registration(self) -> None:
        updated = threading.Event()

        def respond(call: Call) -> object:
            if len(member.received("PUT")) == 2 and call.method == "PUT":
                updated.wait(20)
            return self.respond(call)

        member = self.member(respond)
        with Quorate(member.address).register("web", "10.0.0.5", 8080, ttl=0.6) as registration:
            self.lease_state = "unknown"
            self.wait_for(member, "PUT", 2)
            registration.update(tags=["new"])
            updated.set()
            self.assertEqual(self.wait_for(member, "PUT", 3).body["tags"], ["new"])

    def test_does_not_replace_a_later_run_with_the_same_id(self) -> None:
        member = self.member(self.respond)
        registration = Quorate(member.address).register("web", "10.0.0.5", 8080, ttl=0.6)
        self.found = {"instance": {"incarnation": 1}}
        self.lease_state = "unknown"
        self.eventually(lambda: registration.closed, "end of the registration")
        registration.close()
        self.assertEqual((len(member.received("PUT")), len(member.received("DELETE"))), (1, 0))

    def test_renewal_reaches_the_third_member_if_two_are_silent(self) -> None:
        def respond(call: Call) -> object:
            return SILENCE if call.path == "/v1/leases/renew" else self.respond(call)

        members = [self.member(respond), self.member(respond), self.member(self.respond)]
        # Renewals do not have the time limit of other calls.
        registry = Quorate([member.address for member in members], timeout=300)
        with registry.register("web", "10.0.0.5", 8080, ttl=1.2):
            self.wait_for(members[2], "RENEW", 1)

    def test_renewals_continue_after_unexpected_responses(self) -> None:
        member: Member = self.member(lambda call: {"renewed": []} if len(member.calls) == 2 else self.respond(call))
        with Quorate(member.address).register("web", "10.0.0.5", 8080, ttl=0.6):
            self.wait_for(member, "RENEW", 3)

    def test_update_and_drain_apply_to_this_registration_only(self) -> None:
        member = self.member(self.respond)
        with Quorate(member.address).register("web", "10.0.0.5", 8080) as registration:
            registration.update(weight=0, metadata={})
            registration.drain()
            drained = member.received("POST")[0]
            self.assertTrue(drained.path.endswith("/drain"))
            self.assertEqual(drained.body, {"generation": 1, "key": key(1, 2)})
            changed = {"generation": 1, "weight": 0, "metadata": {"entries": {}}, "key": key(1, 1)}
            self.assertEqual(member.received("PATCH")[0].body, changed)

    def test_lost_write_is_not_sent_without_its_key_after_later_writes(self) -> None:
        patches = iter([CLOSE, (409, error("SEQUENCE_TOO_OLD", False)), {}])
        member = self.member(lambda call: next(patches) if call.method == "PATCH" else self.respond(call))
        with Quorate(member.address).register("web", "10.0.0.5", 8080) as registration:
            self.assertRaisesRegex(QuorateError, r"\[OUTCOME_UNKNOWN\]", registration.update, weight=1)
        self.assertEqual(["key" in call.body for call in member.received("PATCH")], [True, True])

    def test_write_is_sent_without_its_key_after_the_lease_has_ended(self) -> None:
        def respond(call: Call) -> object:
            return (404, error("LEASE_NOT_FOUND", False)) if "key" in call.body else (404, error("NOT_FOUND", False))

        for first in respond, lambda _: CLOSE:
            members = [
                self.member(lambda call, first=first: first(call) if call.method == "PATCH" else self.respond(call)),
                self.member(lambda call: respond(call) if call.method == "PATCH" else self.respond(call)),
            ]
            with Quorate([member.address for member in members]).register("web", "10.0.0.5", 8080) as registration:
                self.assertRaisesRegex(QuorateError, r"\[NOT_FOUND\]", registration.update, weight=1)
            self.assertIn("key", members[0].received("PATCH")[0].body)

    def test_close_does_not_fail_without_a_cluster(self) -> None:
        member = self.member(self.respond)
        registration = Quorate(member.address, timeout=0.5).register("web", "10.0.0.5", 8080)
        member.stop()
        registration.close()
        self.assertTrue(registration.closed)

    def test_text_instead_of_a_list_is_refused(self) -> None:
        registry = Quorate(support.unused_address())
        for call in registry.resolve, registry.pick, registry.watch:
            with self.assertRaisesRegex(QuorateError, r'\["blue"\]'):
                call("web", tags="blue")
        with self.assertRaisesRegex(QuorateError, r'\["blue"\]'):
            registry.register("web", "10.0.0.5", 8080, tags="blue")


if __name__ == "__main__":
    unittest.main()
