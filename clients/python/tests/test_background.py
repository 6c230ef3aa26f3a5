"""Registration in the background, and drains that wait."""

import threading

from support import TestCase, error, key

from quorate import InvalidArgumentError, NotPropagatedError, Quorate, UnavailableError

ACCEPTED = {"generation": 1, "leaseId": 1, "renewed": [{"state": "live"}]}
NO_QUORUM = 503, error("NO_QUORUM", True)


class Background(TestCase):
    def register(self, respond):
        member = self.member(respond)
        registration = Quorate(member.address, timeout=0.3).register("web", "10.0.0.5", 80, ttl=0.6, background=True)
        self.addCleanup(registration.close)
        return member, registration

    def test_instance_is_registered_with_its_updates_when_the_cluster_returns(self):
        responses = [NO_QUORUM]
        member, registration = self.register(lambda call: responses[-1])
        with self.assertRaises(UnavailableError):
            registration.wait_registered(0.1)
        self.assertFalse(registration.registered)
        registration.update(tags=["new"])
        responses.append(ACCEPTED)
        registration.wait_registered(20)
        self.eventually(lambda: member.received("RENEW"), "renewal")
        self.assertEqual(member.received("PUT")[-1].body["tags"], ["new"])

    def test_refusal_is_logged_and_raised(self):
        with self.assertLogs("quorate", "WARNING") as logs:
            _, registration = self.register((400, error("INVALID_ARGUMENT", False)))
            with self.assertRaises(InvalidArgumentError):
                registration.wait_registered()
            self.eventually(lambda: any("cannot register" in line for line in logs.output), "warning")

    def test_registration_in_flight_is_undone_after_close_or_drain(self):
        for end in "close", "drain":
            ended = threading.Event()
            member, registration = self.register(lambda call, ended=ended: ended.wait(20) and ACCEPTED)
            self.eventually(lambda member=member: member.calls, "request")
            getattr(registration, end)()
            ended.set()
            self.eventually(lambda member=member: member.received("DELETE"), f"deregistration after {end}")
            self.assertFalse(registration.registered)


class Drain(TestCase):
    def test_laggards_are_named_in_the_error(self):
        laggards = [
            {"memberId": 3, "session": None, "problem": "no response"},
            {"memberId": 1, "session": {"address": "10.0.0.7:4711"}, "problem": "behind"},
        ]
        member = self.member({**ACCEPTED, "propagation": {"laggardCount": 2, "laggards": laggards}})
        with Quorate(member.address).register("web", "10.0.0.5", 80) as registration:
            with self.assertRaisesRegex(InvalidArgumentError, "timeout"):
                registration.drain(wait=True, timeout=0)
            with self.assertRaisesRegex(NotPropagatedError, "member 3: no response; client 10.0.0.7:4711 at member 1"):
                registration.drain(wait=True, timeout=2)
        barrier = {"generation": 1, "propagate": {"timeoutMs": 2000}, "key": key(1, 2)}
        self.assertEqual(member.received("POST")[-1].body, barrier)
