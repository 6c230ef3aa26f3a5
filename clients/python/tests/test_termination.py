"""The end of a program by SIGTERM, in real processes."""

import os
import signal
import subprocess
import sys
import tempfile
import threading
import unittest

import support
from support import SILENCE, Call, Member, TestCase

PROLOGUE = """
import asyncio, os, select, signal, sys, time
import quorate
def register():
    return quorate.Quorate().register("web", "10.0.0.5", 8080)
def serve():
    print("serving", flush=True)
    while True:
        # Polls, because Python delays a signal that arrives right before a blocking call.
        if select.select([sys.stdin], [], [], 0.05)[0]:
            print(input(), flush=True)
"""
IN_EVENT_LOOP = """
async def main():
    async with quorate.AsyncQuorate().register("web", "10.0.0.5", 8080):
        serve()
asyncio.run(main())
"""
RESPONSE = {"generation": 1, "leaseId": 1, "propagation": {"laggardCount": 0}}


@unittest.skipIf(sys.platform == "win32", "this system has no signals")
class Termination(TestCase):
    def terminate(self, member: Member, text: str) -> subprocess.Popen[str]:
        """Starts a program, and sends SIGTERM when it serves."""
        # A program that dies during its drain leaves a record of that for its successor.
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        process = subprocess.Popen(
            [sys.executable, "-W", "ignore::DeprecationWarning", "-c", PROLOGUE + text],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={**os.environ, "QUORATE_ENDPOINTS": member.address, "TMPDIR": directory.name},
            cwd=support.SOURCE,
            text=True,
        )
        self.addCleanup(process.communicate)
        self.addCleanup(process.kill)
        self.assertEqual(process.stdout.readline(), "serving\n")
        process.terminate()
        return process

    def assert_serves(self, process: subprocess.Popen[str]) -> None:
        print("request", file=process.stdin, flush=True)
        self.assertEqual(process.stdout.readline(), "request\n")

    def test_program_serves_during_the_drain_then_deregisters_and_dies_of_the_signal(self) -> None:
        for text in "register(); serve()", IN_EVENT_LOOP:
            waiting, propagated = threading.Event(), threading.Event()

            def respond(call: Call, waiting=waiting, propagated=propagated) -> object:
                if "propagate" in call.body:
                    waiting.set()
                    propagated.wait(20)
                return RESPONSE

            member = self.member(respond)
            process = self.terminate(member, text)
            self.assertTrue(waiting.wait(20))
            self.assert_serves(process)
            self.assertEqual(member.received("DELETE"), [])
            propagated.set()
            self.assertEqual(process.wait(20), -signal.SIGTERM)
            self.assertEqual(len(member.received("DELETE")), 1)

    def test_program_dies_in_time_if_the_cluster_is_silent(self) -> None:
        member = self.member(lambda call: RESPONSE if call.method == "PUT" else SILENCE)
        process = self.terminate(member, "quorate.termination._TIME_MAX = 0.2; register(); serve()")
        self.assertEqual(process.wait(4), -signal.SIGTERM)

    def test_handler_of_the_program_decides_about_its_end(self) -> None:
        for text in (
            "signal.signal(signal.SIGTERM, lambda *_: sys.exit(3)); register(); serve()",
            "register(); old = signal.signal(signal.SIGTERM, lambda *a: (old(*a), sys.exit(3))); serve()",
        ):
            member = self.member(RESPONSE)
            self.assertEqual(self.terminate(member, text).wait(20), 3)
            self.assertEqual([call.method for call in member.calls], ["PUT", "DELETE"])

    def test_forked_process_has_the_default_action(self) -> None:
        text = """
register()
for _ in range(20):
    if not (child := os.fork()):
        os._exit(time.sleep(5) or 0)
    os.kill(child, signal.SIGTERM)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == -signal.SIGTERM
serve()
"""
        member = self.member(RESPONSE)
        self.assertEqual(self.terminate(member, text).wait(20), -signal.SIGTERM)
        self.assertEqual(len(member.received("DELETE")), 1)


if __name__ == "__main__":
    unittest.main()
