"""The report of a refused token."""

import hashlib
import unittest

from support import Call, TestCase, error

from quorate import Quorate
from quorate.workers import INCARNATION, Group


class Denial(TestCase):
    def reports_after(self, refusal: object) -> tuple[Call, list[Call]]:
        """Returns the registration, and the reports after at least two refused renewals."""

        def respond(call: Call) -> object:
            if call.path == "/v1/leases/denial":
                return 404, error("NOT_FOUND", False)
            return refusal if call.path == "/v1/leases/renew" else {"generation": 1, "leaseId": 7}

        member = self.member(respond)
        with self.assertLogs("quorate") as logs, Quorate(member.address).register("web", "10.0.0.5", 80, ttl=0.6):
            self.eventually(lambda: len(member.received("RENEW")) >= 8, "further renewals")
        self.assertNotIn("NOT_FOUND", "".join(logs.output))
        return member.received("PUT")[0], member.received("POST")

    def test_refused_token_is_reported_with_the_secret_of_the_incarnation(self) -> None:
        registered, reports = self.reports_after((401, error("UNAUTHENTICATED", False)))
        self.assertGreater(len(reports), 1)
        owner, secret = registered.body["owner"], reports[0].body["secret"]
        self.assertEqual((reports[0].body, len(secret)), ({"owner": owner, "secret": secret, "leaseId": 7}, 32))
        digest = hashlib.sha256((secret + owner).encode()).hexdigest()
        self.assertEqual(registered.body["incarnation"], int(digest, 16) >> (256 - 53))

    def test_other_failure_is_not_reported(self) -> None:
        self.assertEqual(self.reports_after((400, error("INVALID_ARGUMENT", False)))[1], [])

    def test_workers_share_the_secret(self) -> None:
        key = self.member({}).address
        first, second = Group(key, "pod"), Group(key, "pod")
        for cleanup in (first.remove, first.leave, second.leave):
            self.addCleanup(cleanup)
        self.assertEqual((second.secret, second.state[INCARNATION]), (first.secret, first.state[INCARNATION]))


if __name__ == "__main__":
    unittest.main()
