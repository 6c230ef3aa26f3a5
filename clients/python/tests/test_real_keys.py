"""Keys and locks on a real cluster. The environment variable QUORATE_BINARY names the program `quorate`."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from support import BINARY, SOURCE, RealCluster, TestCase

from quorate import (
    AccessDeniedError,
    AsyncQuorate,
    ConditionFailedError,
    InvalidArgumentError,
    LockHeldError,
    Quorate,
    QuorateError,
    Transaction,
)
from quorate.connections import Connections
from quorate.errors import unknown

needs_binary = unittest.skipUnless(BINARY, "QUORATE_BINARY does not name the program `quorate`")

# A busy machine must not fail a call.
TIMEOUT = 30


def texts(entries):
    return {entry.key: entry.text for entry in entries}


@needs_binary
class Calls(TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = RealCluster()
        cls.addClassCleanup(cls.cluster.remove)

    def setUp(self):
        self.namespace = f"test-{abs(hash(self.id()))}"
        self.registry = Quorate(self.cluster.addresses[0], namespace=self.namespace, timeout=TIMEOUT)
        self.keys = self.registry.keys()

    def owners(self):
        leases = self.registry.request("GET", "/v1/leases?consistency=linearizable")["leases"]
        return [lease["owner"] for lease in leases]

    def program(self, text):
        """Starts a program in which `keys` belongs to the namespace of the test."""
        environment = {**os.environ, "QUORATE_ENDPOINTS": self.cluster.addresses[1]}
        prologue = f"import os, quorate\nkeys = quorate.Quorate(namespace={self.namespace!r}, timeout=30).keys()\n"
        command = [sys.executable, "-u", "-W", "ignore::DeprecationWarning", "-c", prologue + text]
        pipe = subprocess.PIPE
        process = subprocess.Popen(command, env=environment, cwd=SOURCE, stdin=pipe, stdout=pipe, text=True)
        self.addCleanup(process.communicate)
        self.addCleanup(process.kill)
        return process

    def test_any_key_and_value_is_stored_unchanged(self):
        names = sorted(["_", "..", "/a//b/", "a b+c%2F?d=#&", "schlüssel/🔑"])
        for name in names:
            written = self.keys.put(name, bytes(range(256)), flags=2**64 - 1, comment="ü")
            found = self.keys.get(name)
            self.assertEqual(
                (found.key, found.value, found.flags, found.revision, found.comment),
                (name, bytes(range(256)), 2**64 - 1, written.revision, "ü"),
            )
            self.assertEqual(self.keys.history(name), [found])
        self.assertEqual([entry.key for entry in self.keys.list(linearizable=False)], names)
        with self.keys.cache("") as everything, self.keys.cache("a b+c%2F?d=#") as one:
            self.assertEqual(list(everything.snapshot().values()), self.keys.list())
            self.assertEqual(list(one.snapshot()), ["a b+c%2F?d=#&"])
        self.assertIsNone(Quorate(self.cluster.addresses[0], timeout=TIMEOUT).keys().get("_"))

    def test_failed_conditions_change_nothing(self):
        keys = self.keys
        first = keys.put("a", "", if_revision=0).revision
        failing = [
            lambda: keys.put("a", "2", if_revision=0),
            lambda: keys.put("b", "2", if_exists=True),
            lambda: keys.delete("a", if_revision=first + 1),
            lambda: keys.transact(Transaction().put("b", "2").require("a", exists=False)),
            lambda: keys.transact(Transaction().put("b", "2").require("a", revision=0)),
        ]
        for index, write in enumerate(failing):
            with self.subTest(index), self.assertRaises(ConditionFailedError):
                write()
        self.assertEqual(texts(keys.list()), {"a": ""})
        self.assertEqual(keys.transact(Transaction().require("a", revision=first).delete("a").put("b", "2")).changed, 2)
        self.assertEqual((keys.delete("b").changed, keys.delete("b").changed, keys.get("b")), (1, 0, None))

    def test_preview_names_the_key_that_the_rollback_deletes(self) -> None:
        before = self.keys.put("app/a", "1").revision
        self.keys.put("app/b", "2")
        self.assertEqual(self.keys.preview_rollback(prefix="app/", revision=before).deleted_keys, ("app/b",))
        self.assertEqual(self.keys.rollback(prefix="app/", revision=before).deleted, 1)

    def test_rollback_undoes_the_deletion_of_a_prefix_until_a_purge(self):
        keys = self.keys
        before = keys.transact(Transaction().put("app/a", "1").put("app/b", "2").put("apple", "3")).revision
        self.assertEqual(keys.delete_prefix("app/").changed, 2)
        self.assertEqual(keys.get("app/a", revision=before).text, "1")
        self.assertEqual(texts(keys.list("app/", revision=before)), {"app/a": "1", "app/b": "2"})
        self.assertEqual(keys.rollback("app/a", revision=before).changed, 1)
        self.assertEqual(keys.rollback(prefix="", any_prefix=True, revision=before).changed, 1)
        self.assertEqual([version.deleted for version in keys.history("app/b")], [False, True, False])
        self.assertEqual((keys.purge("app/a").changed, keys.purge(prefix="app/").changed), (2, 2))
        with self.assertRaisesRegex(QuorateError, "NOT_FOUND"):
            keys.get("app/a", revision=before)
        self.assertEqual(keys.history("missing"), [])
        self.assertEqual(keys.delete_prefix("", any_prefix=True).changed, 3)

    def test_lists_histories_and_caches_have_all_pages(self):
        values = [bytes([number]) * 512 * 1024 for number in range(3)]
        for number, value in enumerate(values):
            self.keys.put(f"list/{number}", value)
            self.keys.put("versions", value)
        self.assertTrue([entry.value for entry in self.keys.list("list/")] == values)
        self.assertTrue([entry.value for entry in self.keys.history("versions")] == values[::-1])
        with self.keys.cache("list/") as cache:
            self.assertTrue([entry.value for entry in cache.snapshot().values()] == values)

    def test_watch_returns_its_keys_after_each_transaction(self):
        keys, name = self.keys, "app/b c+&"
        self.assertRaises(InvalidArgumentError, keys.watch)
        with keys.watch(name) as one, keys.watch(prefix="app/") as several, keys.watch(prefix="") as everything:
            self.assertEqual((next(one), next(several), next(everything)), ({}, {}, {}))
            keys.put("apple", "0")
            keys.put(name + "2", "1")
            keys.transact(Transaction().put(name, "2").put("app/a", "2"))
            keys.delete(name)
            self.assertEqual(list(next(everything)), ["apple"])
            self.assertEqual([texts(next(one).values()) for _ in range(2)], [{name: "2"}, {}])
            # A change of a result must not affect the next one.
            self.assertEqual(next(several).pop(name + "2").text, "1")
            self.assertEqual(list(next(several)), ["app/a", name, name + "2"])
            self.assertEqual(list(next(several).values()), keys.list("app/"))
        self.assertEqual(list(several), [])

    def test_asyncio_watch_misses_nothing_after_a_cancelled_step(self):
        async def run():
            keys = AsyncQuorate(self.cluster.addresses[0], namespace=self.namespace, timeout=TIMEOUT).keys()
            async with keys.watch("a") as watch:
                self.assertEqual(await watch.__anext__(), {})
                with self.assertRaises(asyncio.TimeoutError):
                    await asyncio.wait_for(watch.__anext__(), 0.01)
                await keys.put("a", "1")
                self.assertEqual(texts((await watch.__anext__()).values()), {"a": "1"})
            self.assertEqual([found async for found in watch], [])

        asyncio.run(run())

    def test_write_takes_effect_once_if_its_response_is_lost(self):
        fetch, lost = Connections.fetch, []

        def lose_first_response(connections, member, request, *rest):
            response = fetch(connections, member, request, *rest)
            if request.method == "PUT" and not lost:
                lost.append(member)
                self.keys.put("a", "later")
                raise unknown("a test")
            return response

        with mock.patch.object(Connections, "fetch", lose_first_response):
            written = self.keys.put("a", "first", if_revision=0)
        history = self.keys.history("a")
        self.assertEqual([version.text for version in history], ["later", "first"])
        self.assertEqual(written.revision, history[1].revision)

    def test_write_with_wait_reaches_every_member_and_does_not_wait_for_a_closed_cache(self):
        with self.keys.cache("app/") as cache:
            self.assertEqual(len(cache.snapshot()), 0)
            self.assertEqual(self.keys.put("app/a", "1", if_revision=0, wait=True).changed, 1)
            for address in self.cluster.addresses:
                keys = Quorate(address, namespace=self.namespace, timeout=TIMEOUT).keys()
                self.assertEqual(keys.get("app/a", linearizable=False).text, "1")
            self.eventually(lambda: "app/a" in cache.snapshot(), "change in the cache")

        self.assertEqual(self.keys.put("app/a", "2", wait=5).changed, 1)

    def test_lock_excludes_others_and_its_tokens_grow(self):
        def increase(_):
            with self.keys.lock("lock", ttl=60, owner="counter") as lock:
                self.keys.put("count", str(int(self.keys.get("count").text) + 1), comment=str(lock.token))

        self.keys.put("count", "0", comment="0")
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(increase, range(8)))
        history = self.keys.history("count")[::-1]
        self.assertEqual([int(version.text) for version in history], list(range(9)))
        tokens = [int(version.comment) for version in history]
        self.assertEqual(tokens, sorted(set(tokens)))
        self.assertNotIn("counter", self.owners())

    def test_broken_lock_is_reported_and_its_token_is_refused(self):
        keys, lost = self.keys, threading.Event()
        with keys.lock("leader", value="a", ttl=4, on_lost=lost.set) as lock:
            self.assertEqual((keys.get("leader").text, keys.get("leader").holder.token), ("a", lock.token))
            for refused in lambda: keys.lock("leader", timeout=0.05), lambda: keys.put("leader", "b"):
                self.assertRaises(LockHeldError, refused)
            keys.put("leader", "b", token=lock.token)
            keys.break_lock("leader")
            self.assertTrue(lost.wait(20))
            self.assertFalse(lock.held)
            with self.assertRaises(ConditionFailedError):
                keys.transact(Transaction().require("leader", token=lock.token).put("data", "late"))

    def test_paused_holder_knows_of_its_loss_and_does_not_release_its_successor(self):
        process = self.program("""
with keys.lock("lock", ttl=2) as lock:
    print(lock.token)
    input()
    print(lock.held)
print("released")
""")
        token = int(process.stdout.readline())
        process.send_signal(signal.SIGSTOP)
        with self.keys.lock("lock", timeout=TIMEOUT) as lock:
            self.assertGreater(lock.token, token)
            process.stdin.write("\n")
            process.stdin.flush()
            process.send_signal(signal.SIGCONT)
            self.assertEqual(process.stdout.read().split(), ["False", "released"])
            self.assertEqual(self.keys.get("lock").holder.token, lock.token)

    def test_forked_child_has_its_own_request_keys_and_not_the_lock(self):
        process = self.program("""
keys.put("a", "0")
with keys.lock("lock") as lock:
    child = os.fork()
    if child:
        os.waitpid(child, 0)
    print(lock.held, keys.get("lock").holder.token == lock.token, keys.put("a", "1").changed)
""")
        # With the request key of the child, the parent would get the outcome of the child.
        self.assertEqual(process.stdout.read().splitlines(), ["False True 1", "True True 0"])

    def test_asyncio_reads_writes_and_cancels(self):
        async def run():
            keys = AsyncQuorate(self.cluster.addresses[0], namespace=self.namespace, timeout=TIMEOUT).keys()
            await asyncio.gather(*(keys.put(f"app/{number:02}", "1") for number in range(20)))
            async with keys.cache("app/") as cache:
                self.assertEqual(list((await cache.snapshot()).values()), await keys.list("app/"))
                self.assertEqual(len(await cache.snapshot()), 20)
            async with keys.lock("lock", ttl=60) as lock:
                waiter = asyncio.create_task(keys.lock("lock", ttl=60, owner="waiter"))
                await asyncio.to_thread(self.eventually, lambda: "waiter" in self.owners(), "lease of the waiter")
                # The grant has to be acknowledged, or the waiter cannot revoke it.
                await asyncio.to_thread(self.eventually, lambda: len(renewing()) == 2, "waiting request")
                waiter.cancel()
                await asyncio.to_thread(self.eventually, lambda: "waiter" not in self.owners(), "revoked lease")
                self.assertFalse(await lock.wait_lost(0))
            self.assertIsNone(await keys.get("lock"))
            work = asyncio.create_task(asyncio.Event().wait())
            async with keys.lock("lock", ttl=3, timeout=0, on_lost=work.cancel) as lock:
                await keys.break_lock("lock")
                self.assertTrue(await lock.wait_lost(20))
                await asyncio.wait([work], timeout=20)
                self.assertTrue(work.cancelled())

        def renewing():
            return [thread for thread in threading.enumerate() if thread.name == "quorate lease" and thread not in old]

        old = threading.enumerate()
        asyncio.run(run())


@needs_binary
class Failures(TestCase):
    def test_token_with_only_key_rules_continues_after_the_leader_is_killed(self):
        cluster = RealCluster()
        self.addCleanup(cluster.remove)
        files = {name: str(cluster.data / name) for name in ("admin", "app")}

        def quorate(*arguments):
            access = ["--token-file", files["admin"]] if os.path.exists(files["admin"]) else []
            command = [BINARY, "--endpoints", cluster.addresses[0], *access, *arguments]
            finished = subprocess.run(command, capture_output=True, text=True)
            self.assertEqual(finished.returncode, 0, finished.stderr)

        quorate("token", "create", "--role", "admin", "--out", files["admin"])
        admin = Quorate(cluster.addresses, token_file=files["admin"], timeout=TIMEOUT)
        admin.request("PUT", "/v1/roles/app", {"rules": [], "keyRules": {"rules": ["key-write default/app/*"]}})
        quorate("token", "create", "--role", "app", "--out", files["app"])
        quorate("access", "enforce", "--peer-network-is-private")
        admin.keys().put("secret", "1")
        leader = self.eventually(lambda: admin.request("GET", "/v1/status")["header"]["leaderAddress"], "a leader")

        keys = Quorate(leader, token_file=files["app"], timeout=TIMEOUT).keys()
        for denied in lambda: keys.get("secret"), lambda: keys.put("secret", "2"), lambda: keys.lock("secret"):
            self.assertRaises(AccessDeniedError, denied)
        first = keys.put("app/a", "1").revision
        with keys.cache("") as cache, ThreadPoolExecutor(1) as pool:
            self.assertEqual(list(cache.snapshot()), ["app/a"])
            with keys.lock("app/lock", ttl=6) as lock:
                waiter = pool.submit(keys.lock, "app/lock", ttl=6, timeout=60)
                cluster.signal(leader, signal.SIGKILL)
                fenced = Transaction().require("app/lock", token=lock.token).require("app/a", revision=first)
                keys.transact(fenced.put("app/a", "2").put("app/b", "2"))
                expected = {"app/a": "2", "app/b": "2", "app/lock": ""}
                self.eventually(lambda: texts(cache.snapshot().values()) == expected, "change on another member")
                self.assertFalse(lock.wait_lost(6), "renewals keep the lock beyond its TTL")
                self.assertFalse(waiter.done())
            with waiter.result() as successor:
                self.assertGreater(successor.token, lock.token)
        self.assertIsNone(keys.get("app/lock"))
