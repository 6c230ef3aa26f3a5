"""The client on a real cluster. The environment variable QUORATE_BINARY names the program `quorate`."""

import os
import signal
import subprocess
import sys
import threading
import unittest
from collections.abc import Callable
from unittest import mock

import support
from support import BINARY, RealCluster, TestCase

from quorate import AccessDeniedError, NoInstanceError, Quorate, QuorateError, Registration, UnavailableError

needs_binary = unittest.skipUnless(BINARY, "QUORATE_BINARY does not name the program `quorate`")


class Background:
    """Collects the lists of a watch in a thread."""

    def __init__(self, registry: Quorate, service: str) -> None:
        self.lists: list[list[str]] = []
        self.watch = registry.watch(service)
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        for instances in self.watch:
            self.lists.append([instance.id for instance in instances])

    def has(self, *lists: list[str]) -> Callable[[], bool]:
        """Returns a condition for `eventually`: these are the lists so far."""
        return lambda: self.lists == list(lists)

    def close(self) -> None:
        self.watch.close()
        self._thread.join(20)


@needs_binary
class Calls(TestCase):
    cluster: RealCluster

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = RealCluster()
        cls.addClassCleanup(cls.cluster.remove)

    def setUp(self) -> None:
        self.registry = Quorate(self.cluster.addresses[0])

    def test_disable_outlasts_an_outage_in_which_the_lease_expires(self) -> None:
        def run(*arguments: str) -> str:
            command = [BINARY, "--endpoints", self.cluster.addresses[0], *arguments]
            return subprocess.run(command, capture_output=True, text=True, check=False).stdout

        with self.registry.register("paused", "10.0.0.5", 8080, id="paused-1", ttl=2) as registration:
            with mock.patch.object(registration, "_renew"):
                run("disable", "paused", "--id", "paused-1")
                self.eventually(lambda: "paused-1" not in run("instances", "paused"), "the expiry")
            self.eventually(lambda: "paused-1" in run("instances", "paused"), "the new registration")
            self.assertEqual(self.registry.resolve("paused", linearizable=True), [])

    def test_life_of_an_instance(self) -> None:
        registry = self.registry
        watch = registry.watch("life")
        self.assertEqual(next(watch), [])
        with registry.register(
            "life", "::1", 8080, id="a", tags=["blü"], metadata={"team": "Käse"}, version="1.2.3", zone="z", weight=7
        ) as registration:
            found = registry.resolve("life", version="^1", zone="z", tags=["blü"], selectors=["team=Käse"])
            self.assertEqual([(i.id, i.address, i.port, i.weight) for i in found], [("a", "::1", 8080, 7)])
            self.assertEqual(next(watch), found)
            self.assertEqual(registry.resolve("life", tags=["red"]), [])
            self.assertEqual(registry.pick("life", policy="consistent-hash", hash_key="ü").id, "a")
            registration.update(tags=["red", "new"], metadata={})
            self.assertEqual(next(watch)[0].tags, ("new", "red"))
            registration.drain()
            self.assertEqual(next(watch), [])
            self.assertEqual(registry.resolve("life", any_state=True)[0].availability, "draining")
            with self.assertRaises(NoInstanceError):
                registry.pick("life")
        self.assertEqual(registry.resolve("life", any_state=True, linearizable=True), [])

    def test_later_registration_of_the_same_id_stays(self) -> None:
        first = self.registry.register("later", "10.0.0.5", 8080, ttl=2)
        second = Quorate(self.cluster.addresses[1]).register("later", "10.0.0.5", 8080, owner="another host")
        self.eventually(lambda: first.closed, "end of the first registration")
        first.close()
        self.assertEqual(len(self.registry.resolve("later", linearizable=True)), 1)
        with self.assertRaises(QuorateError) as raised:
            self.registry.register("later", "10.0.0.6", 8080, id=second.id, owner="a third host")
        self.assertEqual(raised.exception.reason, "ALREADY_EXISTS")
        second.close()

    def test_check_decides_whether_an_instance_is_returned(self) -> None:
        check = {"name": "self", "reported": {}}
        with self.registry.register("checked", "10.0.0.5", 8080, id="a", checks=[check]):
            self.assertEqual(self.registry.resolve("checked"), [])
            self.registry.request("PUT", "/v1/services/checked/instances/a/checks/self", {"health": "passing"})
            self.assertEqual(len(self.registry.resolve("checked")), 1)

    def test_drain_does_not_wait_for_a_caller_that_has_exited(self) -> None:
        with self.registry.register("called", "10.0.0.5", 80) as registration:
            for call in ("cache = registry.cache('called'); cache.resolve()", "for _ in registry.watch('called'): break"):
                program = f"import quorate\nregistry = quorate.Quorate({self.cluster.addresses})\n{call}"
                subprocess.run([sys.executable, "-c", program], cwd=support.SOURCE, check=True)
            registration.drain(wait=True, timeout=5)

    def test_instance_of_a_killed_process_disappears(self) -> None:
        program = """
from quorate import Quorate
Quorate().register("killed", "10.0.0.5", 8080, ttl=2)
print(flush=True)
input()
"""
        environment = {**os.environ, "QUORATE_ENDPOINTS": self.cluster.addresses[0]}
        command = [sys.executable, "-c", program]
        with subprocess.Popen(
            command, env=environment, cwd=support.SOURCE, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        ) as process:
            assert process.stdout
            process.stdout.readline()
            with self.registry.watch("killed") as watch:
                self.assertEqual(len(next(watch)), 1)
                process.kill()
                self.assertEqual(next(watch), [])


@needs_binary
class Failures(TestCase):
    """Each test has a cluster of its own, and starts with one known address."""

    def start(self, *arguments: str) -> tuple[RealCluster, Quorate]:
        cluster = RealCluster(*arguments)
        self.addCleanup(cluster.remove)
        return cluster, Quorate(cluster.addresses[0])

    def leader(self, registry: Quorate) -> str:
        address: str = registry.request("GET", "/v1/status")["header"]["leaderAddress"]
        return address

    @mock.patch("quorate.watch._SILENCE_MAX", 4)
    def test_killed_leader_and_suspended_leader(self) -> None:
        cluster, registry = self.start("--nodes", "5")
        with registry.register("web", "10.0.0.5", 8080, id="a", ttl=5):
            for number in signal.SIGKILL, signal.SIGSTOP:
                leader = self.eventually(lambda: self.leader(registry), "a leader")
                connected = Quorate(leader, timeout=10)
                watch = Background(connected, "web")
                self.eventually(watch.has(["a"]), "first list")
                cluster.signal(leader, number)
                with connected.register("web", "10.0.0.6", 8080, id="b"):
                    self.assertEqual([i.id for i in connected.resolve("web")], ["a", "b"])
                    self.eventually(watch.has(["a"], ["a", "b"]), f"change after {number.name}")
                # The first registration lasted all the time, and the failure did not look like an empty service.
                self.eventually(watch.has(["a"], ["a", "b"], ["a"]), f"second change after {number.name}")
                watch.close()

    def test_writes_at_a_suspended_leader_do_not_undo_later_writes_when_it_resumes(self) -> None:
        cluster, registry = self.start()
        leader = self.eventually(lambda: self.leader(registry), "a leader")
        # A member does not execute every copy that it finds, so several clients write. None reaches its timeout.
        updated = [Quorate(leader, timeout=3600).register("web", "10.0.0.5", 80, id=id, ttl=600) for id in "abcdef"]
        # `register` has no request key, and moves after a timeout.
        impatient = Quorate(leader, timeout=10)
        impatient.resolve("web")
        cluster.signal(leader, signal.SIGSTOP)
        self.addCleanup(cluster.signal, leader, signal.SIGCONT)

        def write(registration: Registration) -> None:
            self.addCleanup(registration.close)
            registration.update(weight=5)
            registration.update(weight=9)

        threads = [threading.Thread(target=write, args=(item,), daemon=True) for item in updated]
        threads.append(threading.Thread(target=lambda: impatient.register("web", "10.0.0.6", 80).close(), daemon=True))
        for thread in threads:
            thread.start()
        self.eventually(lambda: not any(thread.is_alive() for thread in threads), "writes at the new leader")
        cluster.signal(leader, signal.SIGCONT)
        # The former leader forwards these writes after the copies that it received during the pause.
        resumed = Quorate(leader, timeout=60)
        for _ in range(5):
            resumed.register("other", "10.0.0.6", 80).close()
        found = resumed.resolve("web", linearizable=True)
        self.assertEqual([(instance.id, instance.weight) for instance in found], [(id, 9) for id in "abcdef"])

    def test_restart_of_the_whole_cluster(self) -> None:
        cluster, registry = self.start()
        registration = registry.register("web", "10.0.0.5", 8080, id="a")
        watch = Background(registry, "web")
        self.eventually(watch.has(["a"]), "first list")
        cluster.stop()
        with self.assertRaises(UnavailableError):
            Quorate(cluster.addresses[0], timeout=0.5).resolve("web")
        cluster.start()
        with registry.register("web", "10.0.0.6", 8080, id="b"):
            self.eventually(lambda: watch.lists[-1] == ["a", "b"], "change after the restart")
        registration.close()
        self.eventually(lambda: watch.lists[-1] == [], "deregistration")
        watch.close()
        self.assertNotIn([], watch.lists[:-1])

    def test_tls_and_token(self) -> None:
        cluster, _ = self.start("--tls")
        ca_file = str(cluster.data / "members/tls/ca.pem")
        address = cluster.addresses[0]
        files = {name: str(cluster.data / name) for name in ("admin", "web")}

        def quorate(*arguments: str) -> None:
            access = ["--token-file", files["admin"]] if os.path.exists(files["admin"]) else []
            command = [BINARY or "", "--endpoints", address, "--tls-ca-file", ca_file, *access, *arguments]
            subprocess.run(command, check=True, capture_output=True)

        quorate("token", "create", "--role", "admin", "--out", files["admin"])
        quorate("role", "set", "web", "register default/web", "read default/web")
        quorate("token", "create", "--role", "web", "--out", files["web"])
        quorate("access", "enforce")

        with self.assertRaises(AccessDeniedError):
            Quorate(address, ca_file=ca_file).resolve("web")
        with self.assertRaisesRegex(UnavailableError, "certificate verify failed"):
            Quorate(f"https://{address}", timeout=0.5).resolve("web")
        with self.assertRaisesRegex(QuorateError, "TLS_REQUIRED"):
            Quorate(address).resolve("web")
        registry = Quorate(address, ca_file=ca_file, token_file=files["web"])
        watch = Background(registry, "web")
        with registry.register("web", "10.0.0.5", 8080, id="a"):
            self.eventually(lambda: watch.lists[-1:] == [["a"]], "change")
            cluster.signal(address, signal.SIGKILL)
            # The client has discovered the other members, and uses TLS for them as well.
            self.assertEqual(registry.pick("web").id, "a")
            with self.assertRaises(AccessDeniedError):
                registry.register("other", "10.0.0.5", 8080)
        self.eventually(lambda: watch.lists[-1] == [], "deregistration")
        watch.close()


if __name__ == "__main__":
    unittest.main()
